//! A client that shows each message.

use crate::server::PATIENCE;
use regent_proxy_core::frame::{field, message, query, split_string};
use regent_proxy_core::startup::{CancelKey, Greeting, Startup};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub struct Raw {
    stream: BufReader<TcpStream>,
    pub key: CancelKey,
    /// The bodies of all errors, notices and parameters so far.
    pub texts: String,
}

impl Raw {
    pub async fn open(address: SocketAddr) -> Raw {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Raw { stream: BufReader::with_capacity(512, stream), key: [0; 8], texts: String::new() }
    }

    pub async fn connect(address: SocketAddr) -> Raw {
        Raw::connect_with(address, "").await
    }

    /// As a role that needs no password.
    pub async fn connect_with(address: SocketAddr, options: &str) -> Raw {
        let mut raw = Raw::open(address).await;
        assert_eq!(raw.ask(&startup(&[("options", options)])).await, "ZI", "{}", raw.texts);
        raw
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        self.try_send(bytes).await.unwrap();
    }

    pub async fn try_send(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes).await
    }

    pub async fn ask(&mut self, bytes: &[u8]) -> String {
        self.send(bytes).await;
        self.answer().await
    }

    pub async fn sql(&mut self, sql: &str) -> String {
        self.ask(&query(sql)).await
    }

    /// Up to `ReadyForQuery` or `CopyInResponse`: the first column of rows, the first word of command tags,
    /// SQLSTATEs, and the types of other messages.
    pub async fn answer(&mut self) -> String {
        let mut words = Vec::new();
        loop {
            let next = tokio::time::timeout(PATIENCE, self.receive()).await;
            let (tag, body) =
                next.unwrap_or_else(|_| panic!("no answer after {words:?}")).unwrap_or_default();
            if matches!(tag, b'E' | b'N' | b'S') {
                self.texts += &String::from_utf8_lossy(&body);
            }
            let word = match tag {
                b'R' | b'S' | b'T' => continue,
                b'K' => {
                    self.key = body.try_into().unwrap();
                    continue;
                }
                0 => b"closed".to_vec(),
                b'E' | b'N' => field(&body, b'C').to_vec(),
                b'D' => [b"=", &body[6..]].concat(),
                b'C' => split_string(&body).0.split(|byte| *byte == b' ').next().unwrap().to_vec(),
                b'Z' => vec![tag, body[0]],
                _ => vec![tag],
            };
            words.push(String::from_utf8_lossy(&word).into_owned());
            if matches!(tag, 0 | b'Z' | b'G') {
                return words.join(" ");
            }
        }
    }

    pub async fn receive(&mut self) -> Option<(u8, Vec<u8>)> {
        let tag = self.stream.read_u8().await.ok()?;
        let mut body = vec![0; self.stream.read_u32().await.ok()? as usize - 4];
        self.stream.read_exact(&mut body).await.ok()?;
        Some((tag, body))
    }
}

pub fn startup(parameters: &[(&str, &str)]) -> Vec<u8> {
    let mut startup = Startup::default();
    [("user", "raw"), ("database", "postgres")]
        .iter()
        .chain(parameters)
        .for_each(|(name, value)| startup.set(name, value));
    Greeting::Login(startup).encode()
}

pub fn parse(name: &str, sql: &str) -> Vec<u8> {
    message(b'P', &[name.as_bytes(), b"\0", sql.as_bytes(), b"\0\0\0"])
}

pub fn execute(name: &str) -> Vec<u8> {
    [message(b'B', &[b"\0", name.as_bytes(), &[0; 7]]), message(b'E', &[&[0; 5]])].concat()
}

pub fn synced(messages: &[Vec<u8>]) -> Vec<u8> {
    [messages.concat(), message(b'S', &[])].concat()
}

pub async fn cancel(address: SocketAddr, key: CancelKey) {
    assert_eq!(
        Raw::open(address).await.ask(&Greeting::Cancel { key, is_forwarded: false }.encode()).await,
        "closed"
    );
}
