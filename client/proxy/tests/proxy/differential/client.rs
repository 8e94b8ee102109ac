//! Sends requests, and keeps everything of the answers that an application can depend on.

use super::script::{Message, Request};
use crate::raw::{Raw, startup};
use crate::server::PATIENCE;
use regent_proxy_core::frame::{field, split_string, two_strings};
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Debug, Default, PartialEq)]
pub struct Answer {
    pub messages: Vec<String>,
    /// The SQLSTATE of the last error.
    pub code: String,
    /// How many extended-protocol messages have succeeded.
    pub completed: usize,
    /// Of `ReadyForQuery`.
    pub status: Option<char>,
}

pub struct Client {
    raw: Raw,
    pub parameters: BTreeMap<String, String>,
}

impl Client {
    pub async fn connect(address: SocketAddr, database: &str) -> Client {
        Client::log_in(address, &[("database", database)]).await
    }

    pub async fn log_in(address: SocketAddr, parameters: &[(&str, &str)]) -> Client {
        let mut client = Client { raw: Raw::open(address).await, parameters: BTreeMap::new() };
        client.raw.send(&startup(parameters)).await;
        let answer = client.receive(&[]).await;
        assert_eq!(answer.status, Some('I'), "{answer:?}");
        client
    }

    pub async fn send(&mut self, requests: &[Request]) {
        self.raw.send(&requests.iter().flatten().flat_map(Message::encode).collect::<Vec<_>>()).await;
    }

    /// If the connection is closed or stuck, the next answer shows it.
    pub async fn send_bytes(&mut self, bytes: &[u8]) {
        drop(tokio::time::timeout(PATIENCE, self.raw.try_send(bytes)).await);
    }

    pub async fn ask(&mut self, request: &[Message]) -> Answer {
        self.send(&[request.to_vec()]).await;
        self.receive(request).await
    }

    pub async fn receive(&mut self, request: &[Message]) -> Answer {
        let is_flushed = request.last() == Some(&Message::Flush);
        let mut answer = Answer::default();
        while answer.status.is_none() && !(is_flushed && answer.completed == request.len() - 1) {
            let Ok(Some((tag, body))) = tokio::time::timeout(PATIENCE, self.raw.receive()).await else {
                answer.messages.push("closed or silent".to_owned());
                break;
            };
            let content = match tag {
                b'S' => {
                    let (name, value) = two_strings(&body);
                    self.parameters.insert(text(name), text(value));
                    continue;
                }
                // These have times and process ids, and differ between two direct connections too.
                b'N' if matches!(field(&body, b'V'), b"DEBUG" | b"LOG") => continue,
                // Drivers look at the routine of this error only.
                b'E' if field(&body, b'C') == b"0A000" => format!("0A000 {}", text(field(&body, b'R'))),
                b'E' | b'N' => b"CMD".map(|code| text(field(&body, code))).join(" "),
                b'T' => columns(&body[2..]),
                _ => text(&body),
            };
            answer.messages.push(format!("{} {content}", tag as char));
            answer.completed += usize::from(b"123TnCIs".contains(&tag));
            if tag == b'Z' {
                answer.status = Some(body[0] as char);
            }
            if tag == b'E' {
                answer.code = text(field(&body, b'C'));
                if is_flushed && field(&body, b'V') == b"ERROR" {
                    self.raw.send(&Message::Sync.encode()).await;
                }
            }
        }
        answer
    }
}

fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Without the OIDs of tables, which differ between the two databases.
fn columns(mut body: &[u8]) -> String {
    let mut all = String::new();
    while !body.is_empty() {
        let (name, rest) = split_string(body);
        all += &format!("{}{:?}", text(name), &rest[4..18]);
        body = &rest[18..];
    }
    all
}
