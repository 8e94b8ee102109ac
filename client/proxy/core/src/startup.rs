//! The first packet of a connection, which has no tag.

use crate::frame::{message, split_string};
use crate::notice::Notice;

/// PostgreSQL's `MAX_STARTUP_PACKET_LENGTH`, and the length itself.
const LONGEST: usize = 10_004;
/// PostgreSQL cuts the names of roles and databases, and `application_name`, to this length.
pub const LONGEST_NAME: usize = 63;
const VERSION: u32 = 3 << 16;
const CANCEL: u32 = 80_877_102;
const TLS: u32 = 80_877_103;
const GSS: u32 = 80_877_104;
/// Follows the key in a cancel request from another proxy, so that it is not forwarded again.
const FORWARDED: &[u8] = b"peer";
const PROTOCOL_OPTION: &[u8] = b"_pq_.";

/// Process id and secret, as in `BackendKeyData`.
pub type CancelKey = [u8; 8];

#[derive(Debug, PartialEq, Eq)]
pub enum Greeting {
    Tls,
    Gss,
    Cancel { key: CancelKey, is_forwarded: bool },
    Login(Startup),
}

/// Names and values are bytes: a client may use any encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Startup {
    minor_version: u16,
    parameters: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Greeting {
    /// The packet and its length, or `None` if more bytes are needed.
    pub fn read(bytes: &[u8]) -> Result<Option<(Greeting, usize)>, Notice> {
        let Some(length) = bytes.first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if !(8..=LONGEST).contains(&length) {
            let why =
                format!("invalid length of startup packet: expected 8 to {LONGEST} bytes, got {length}");
            return Err(Notice::violation(why));
        }
        let Some((code, body)) = bytes.get(4..length).and_then(<[u8]>::split_first_chunk) else {
            return Ok(None);
        };
        let greeting = match (u32::from_be_bytes(*code), body.split_first_chunk()) {
            (TLS, _) => Greeting::Tls,
            (GSS, _) => Greeting::Gss,
            (CANCEL, Some((key, rest))) => Greeting::Cancel { key: *key, is_forwarded: !rest.is_empty() },
            (code, _) if code >> 16 == 3 => Greeting::Login(Startup::read(code as u16, body)?),
            (code, _) => {
                let why = format!("unsupported frontend protocol {}.{}", code >> 16, code as u16);
                return Err(Notice::violation(why));
            }
        };
        Ok(Some((greeting, length)))
    }

    pub fn encode(&self) -> Vec<u8> {
        let (code, body) = match self {
            Greeting::Tls => (TLS, Vec::new()),
            Greeting::Gss => (GSS, Vec::new()),
            Greeting::Cancel { key, is_forwarded: true } => (CANCEL, [key, FORWARDED].concat()),
            Greeting::Cancel { key, is_forwarded: false } => (CANCEL, key.to_vec()),
            Greeting::Login(startup) => {
                let pairs = startup.parameters.iter().map(|(name, value)| [name, &b"\0"[..], value, b"\0"]);
                (VERSION, pairs.flat_map(|pair| pair.concat()).chain([0]).collect())
            }
        };
        message(0, &[&code.to_be_bytes(), &body]).split_off(1)
    }
}

impl Startup {
    fn read(minor_version: u16, mut body: &[u8]) -> Result<Startup, Notice> {
        let mut startup = Startup { minor_version, parameters: Vec::new() };
        while body != b"\0" {
            let (name, rest) = split_string(body);
            let (value, rest) = split_string(rest);
            if name.is_empty() || rest.is_empty() {
                return Err(Notice::violation(
                    "invalid startup packet layout: expected terminator as last byte",
                ));
            }
            // With a name twice, proxy and server could otherwise disagree about the user.
            startup.set(name, value);
            body = rest;
        }
        if startup.get("user").is_empty() {
            return Err(
                Notice::error("28000", "no PostgreSQL user name specified in startup packet", "").fatal()
            );
        }
        Ok(startup)
    }

    /// Empty if the parameter is missing.
    pub fn get(&self, name: &str) -> &[u8] {
        self.parameters.iter().find(|(key, _)| key == name.as_bytes()).map_or(&[], |(_, value)| value)
    }

    /// As much of a parameter as PostgreSQL keeps of a name.
    pub fn name(&self, parameter: &str) -> &[u8] {
        let value = self.get(parameter);
        &value[..value.len().min(LONGEST_NAME)]
    }

    /// The role that PostgreSQL will look up.
    pub fn user(&self) -> &[u8] {
        self.name("user")
    }

    /// The database that PostgreSQL will look up.
    pub fn database(&self) -> &[u8] {
        if self.get("database").is_empty() { self.user() } else { self.name("database") }
    }

    /// Only the user and the database.
    pub fn identity(&self) -> Startup {
        let mut identity = Startup::default();
        identity.set("user", self.user());
        identity.set("database", self.database());
        identity
    }

    /// The bytes for a server. It would answer too many by hanging up, which looks like a crash.
    pub fn packet(self) -> Result<Vec<u8>, Notice> {
        let packet = Greeting::Login(self).encode();
        if packet.len() <= LONGEST {
            return Ok(packet);
        }
        let message = format!(
            "the startup packet is too long: with Regent's own parameters it has {} bytes, and PostgreSQL accepts {LONGEST}",
            packet.len()
        );
        Err(Notice::error("54000", message, "Shorten `options`, and use SET or ALTER ROLE for the rest."))
    }

    /// Sets the parameter last, so that it overrides `options` and other spellings.
    pub fn set(&mut self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.parameters.retain(|(key, _)| key != name.as_ref());
        self.parameters.push((name.as_ref().to_vec(), value.as_ref().to_vec()));
    }

    /// Two spellings of one name keep their order, because the last one wins.
    pub fn sort(&mut self) {
        self.parameters.sort_by_cached_key(|(name, _)| name.to_ascii_lowercase());
    }

    /// Whether the client sets this parameter, directly or in `options`.
    pub fn mentions(&self, name: &str) -> bool {
        !self.get(name).is_empty() || crate::sql::contains(self.get("options"), name)
    }

    pub fn is_replication(&self) -> bool {
        !matches!(&self.get("replication").to_ascii_lowercase()[..], b"" | b"0" | b"false" | b"off" | b"no")
    }

    /// Removes what protocol 3.0 lacks. Returns the `NegotiateProtocolVersion` that says so, if one is needed.
    pub fn negotiate(&mut self) -> Option<Vec<u8>> {
        let options = self.parameters.extract_if(.., |(name, _)| name.starts_with(PROTOCOL_OPTION));
        let names: Vec<Vec<u8>> = options.map(|(name, _)| [name, vec![0]].concat()).collect();
        let count = (names.len() as u32).to_be_bytes();
        (self.minor_version > 0 || !names.is_empty())
            .then(|| message(b'v', &[&VERSION.to_be_bytes(), &count, &names.concat()]))
    }
}
