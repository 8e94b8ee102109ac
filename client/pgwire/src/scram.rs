//! Both ends of SCRAM-SHA-256 (RFC 5802), with channel binding.
//!
//! A client's proof reveals its client key to whoever has the verifier. With that key the proxy logs in for the client
//! at any instance, because physical replicas have the same verifier. It never sees the password.

use crate::wire::{Failure, Wire};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regent_proto::scram::{ITERATIONS, Key, Verifier, mac};
use regent_proxy_core::frame::{message, split_string};
use regent_proxy_core::notice::Notice;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The kinds of the message `Authentication`.
pub const OK: u8 = 0;
const SASL: u8 = 10;
const CONTINUE: u8 = 11;
const FINAL: u8 = 12;

const PLAIN: &[u8] = b"SCRAM-SHA-256";
const PLUS: &[u8] = b"SCRAM-SHA-256-PLUS";
const BOUND_HEADER: &str = "p=tls-server-end-point,,";
/// A server that asks for more could keep a CPU busy for minutes.
const MOST_ITERATIONS: u32 = 10_000_000;

/// What logs a role in.
#[derive(Clone)]
pub enum Secret {
    Password(String),
    Keys(Verifier, Key),
}

pub fn request(kind: u8, data: &[u8]) -> Vec<u8> {
    message(b'R', &[&[0, 0, 0, kind], data])
}

/// Whether this body of an `Authentication` message asks for SCRAM. OAuth uses SASL too.
pub(crate) fn is_requested(body: &[u8]) -> bool {
    body.strip_prefix(&[0, 0, 0, SASL])
        .is_some_and(|names| names.split(|byte| *byte == 0).any(|name| name == PLAIN))
}

/// A verifier that no password satisfies. Its salt is constant for a role, so it does not reveal that none exists.
pub fn decoy(user: &[u8], seed: &Key) -> Verifier {
    let salt = mac(seed, &[user])[..16].to_vec();
    Verifier { iterations: ITERATIONS, salt, stored_key: rand::random(), server_key: rand::random() }
}

/// Authenticates a client, up to but without `AuthenticationOk`. `None` if its password is wrong.
pub async fn accept(client: &mut Wire, verifier: Verifier) -> Result<Option<Secret>, Failure> {
    let plus = if client.binding.is_some() { [PLUS, b"\0"].concat() } else { Vec::new() };
    client.send(&request(SASL, &[&plus, PLAIN, b"\0\0"].concat())).await?;
    let first = response(client).await?;
    let (mechanism, rest) = split_string(&first);
    let first = text(rest.get(4..).unwrap_or_default())?;
    let (header, bare) = first.split_at(first.find(",,").ok_or_else(malformed)? + 2);
    let channel = match (mechanism, header, &client.binding) {
        (PLUS, BOUND_HEADER, Some(binding)) => [header.as_bytes(), binding].concat(),
        // With "y" the client says that it was offered no binding. If it was, someone has removed the offer.
        (PLAIN, "n,,", _) | (PLAIN, "y,,", None) => header.as_bytes().to_vec(),
        _ => return Err(Notice::error("28000", "SCRAM channel binding negotiation error", "").into()),
    };
    let nonce = format!("{}{}", attribute(bare, "r=")?, new_nonce());
    let challenge = format!("r={nonce},s={},i={}", STANDARD.encode(&verifier.salt), verifier.iterations);
    client.send(&request(CONTINUE, challenge.as_bytes())).await?;

    let last = response(client).await?;
    let (last, proof) = text(&last)?.rsplit_once(",p=").ok_or_else(malformed)?;
    if decode(attribute(last, "c=")?)? != channel || attribute(last, "r=")? != nonce {
        return Err(Notice::error("28000", "SCRAM channel binding or nonce check failed", "").into());
    }
    let transcript = format!("{bare},{challenge},{last}");
    let client_key = mask(decode(proof)?.try_into().map_err(|_| malformed())?, &verifier, &transcript);
    if !bool::from(Sha256::digest(client_key)[..].ct_eq(&verifier.stored_key)) {
        return Ok(None);
    }
    client.send(&request(FINAL, signature(&verifier, &transcript).as_bytes())).await?;
    Ok(Some(Secret::Keys(verifier, client_key)))
}

/// The proxy's exchange with a server.
pub(crate) struct Attempt {
    header: &'static str,
    binding: Vec<u8>,
    nonce: String,
}

impl Attempt {
    /// Also returns the first message. PostgreSQL offers channel binding on every TLS connection.
    pub fn start(server: &Wire) -> (Attempt, Vec<u8>) {
        let (mechanism, header) =
            if server.binding.is_some() { (PLUS, BOUND_HEADER) } else { (PLAIN, "n,,") };
        let nonce = new_nonce();
        let first = format!("{header}n=,r={nonce}");
        let first = message(b'p', &[mechanism, b"\0", &(first.len() as u32).to_be_bytes(), first.as_bytes()]);
        (Attempt { header, binding: server.binding.clone().unwrap_or_default(), nonce }, first)
    }

    /// Succeeds only if the server proves that it has the verifier.
    pub async fn finish(self, server: &mut Wire, secret: &Secret) -> Result<(), Failure> {
        let challenge = expect(server, CONTINUE).await?;
        let nonce = attribute(&challenge, "r=")?;
        let salt = decode(attribute(&challenge, "s=")?)?;
        let iterations = attribute(&challenge, "i=")?.parse().map_err(|_| malformed())?;
        if !nonce.starts_with(&self.nonce) || iterations > MOST_ITERATIONS {
            return Err(malformed().into());
        }
        let (verifier, client_key) = match secret.clone() {
            Secret::Keys(verifier, client_key) => (verifier, client_key),
            Secret::Password(password) => {
                let keys =
                    tokio::task::spawn_blocking(move || Verifier::derive(&password, &salt, iterations));
                keys.await.map_err(std::io::Error::other)?
            }
        };
        let last =
            format!("c={},r={nonce}", STANDARD.encode([self.header.as_bytes(), &self.binding].concat()));
        let transcript = format!("n=,r={},{challenge},{last}", self.nonce);
        let proof = STANDARD.encode(mask(client_key, &verifier, &transcript));
        server.send(&message(b'p', &[format!("{last},p={proof}").as_bytes()])).await?;
        let answer = expect(server, FINAL).await?;
        if !bool::from(answer.as_bytes().ct_eq(signature(&verifier, &transcript).as_bytes())) {
            return Err(std::io::Error::other("the server's SCRAM signature is wrong").into());
        }
        Ok(())
    }
}

/// Turns a client key into its proof, and back.
fn mask(key: Key, verifier: &Verifier, transcript: &str) -> Key {
    let signature = mac(&verifier.stored_key, &[transcript.as_bytes()]);
    std::array::from_fn(|index| key[index] ^ signature[index])
}

fn signature(verifier: &Verifier, transcript: &str) -> String {
    format!("v={}", STANDARD.encode(mac(&verifier.server_key, &[transcript.as_bytes()])))
}

pub(crate) async fn response(client: &mut Wire) -> Result<Vec<u8>, Failure> {
    match client.receive().await? {
        (b'p', body) => Ok(body),
        (tag, _) => {
            Err(Notice::violation(format!("expected a password response, got message type {tag}")).into())
        }
    }
}

async fn expect(server: &mut Wire, kind: u8) -> Result<String, Failure> {
    match server.receive().await? {
        (b'R', body) if body.starts_with(&[0, 0, 0, kind]) => Ok(text(&body[4..])?.to_owned()),
        (b'E', body) => Err(Notice::decode(&body).into()),
        _ => Err(malformed().into()),
    }
}

fn new_nonce() -> String {
    STANDARD.encode(rand::random::<[u8; 18]>())
}

fn attribute<'a>(message: &'a str, prefix: &str) -> Result<&'a str, Notice> {
    message.split(',').find_map(|part| part.strip_prefix(prefix)).ok_or_else(malformed)
}

fn text(bytes: &[u8]) -> Result<&str, Notice> {
    str::from_utf8(bytes).map_err(|_| malformed())
}

fn decode(text: &str) -> Result<Vec<u8>, Notice> {
    STANDARD.decode(text).map_err(|_| malformed())
}

fn malformed() -> Notice {
    Notice::violation("malformed SCRAM message")
}
