//! SCRAM-SHA-256 verifiers, which PostgreSQL stores in place of passwords (RFC 5802). Agent and proxy make them
//! themselves, so that no statement has a password in it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

const KIND: &str = "SCRAM-SHA-256$";
/// PostgreSQL's default.
pub const ITERATIONS: u32 = 4096;

pub type Key = [u8; 32];

#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Key,
    pub server_key: Key,
}

impl Verifier {
    /// `None` for a verifier of another kind, such as MD5.
    pub fn parse(stored: &str) -> Option<Verifier> {
        let mut parts = stored.strip_prefix(KIND)?.split([':', '$']);
        Some(Verifier {
            iterations: parts.next()?.parse().ok()?,
            salt: STANDARD.decode(parts.next()?).ok()?,
            stored_key: STANDARD.decode(parts.next()?).ok()?.try_into().ok()?,
            server_key: STANDARD.decode(parts.next()?).ok()?.try_into().ok()?,
        })
    }

    /// The verifier of a password, and the client key that satisfies it.
    pub fn derive(password: &str, salt: &[u8], iterations: u32) -> (Verifier, Key) {
        // As PostgreSQL does: a password with characters that SASLprep prohibits is taken as it is.
        let prepared = stringprep::saslprep(password).unwrap_or(password.into());
        let mut block = mac(prepared.as_bytes(), &[salt, &[0, 0, 0, 1]]);
        let mut salted = block;
        for _ in 1..iterations {
            block = mac(prepared.as_bytes(), &[&block]);
            salted.iter_mut().zip(block).for_each(|(all, one)| *all ^= one);
        }
        let client_key = mac(&salted, &[b"Client Key"]);
        let stored_key = Sha256::digest(client_key).into();
        let server_key = mac(&salted, &[b"Server Key"]);
        (Verifier { iterations, salt: salt.to_vec(), stored_key, server_key }, client_key)
    }
}

/// A new verifier of this password. It needs no escaping in a statement.
pub fn verifier(password: &str) -> String {
    let (new, _) = Verifier::derive(password, &rand::random::<[u8; 16]>(), ITERATIONS);
    let [salt, stored_key, server_key] =
        [&new.salt[..], &new.stored_key, &new.server_key].map(|part| STANDARD.encode(part));
    format!("{KIND}{ITERATIONS}:{salt}${stored_key}:{server_key}")
}

/// Whether a stored verifier is that of this password. False for one of another kind, such as MD5.
pub fn verifies(stored: &str, password: &str) -> bool {
    Verifier::parse(stored)
        .is_some_and(|stored| Verifier::derive(password, &stored.salt, stored.iterations).0 == stored)
}

pub fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().into()
}
