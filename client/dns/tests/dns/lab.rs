//! A configuration with two regions, their entry points, and a client.

use hickory_proto::op::{Edns, Message, Query};
use hickory_proto::rr::Name;
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use regent_daemon::{Daemon, Nodes, Task, spawn};
use regent_dns::NameServer;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

pub const PATIENCE: Duration = Duration::from_secs(30);
pub const TOKEN: &str = "0123456789abcdefghij";

pub struct Lab {
    pub directory: tempfile::TempDir,
    pub text: String,
    pub entry_points: Vec<Task>,
}

impl Lab {
    pub async fn new() -> Lab {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().display();
        std::fs::write(format!("{path}/city.mmdb"), locations()).unwrap();
        std::fs::write(format!("{path}/token"), TOKEN).unwrap();
        let mut text = format!(
            "listen = '127.0.0.1:0'\nhttp_listen = '127.0.0.1:0'\nzone = 'geo.test'\nname_servers = 'ns.test'\n\
             locations = '{path}/city.mmdb'\nsamples_token_file = '{path}/token'\nstate_dir = '{path}'\n\
             check_timeout = '30s'\nregions.us = {{ latitude = 39, longitude = -77.5 }}\n\
             regions.eu = {{ latitude = 53.3, longitude = -6.3 }}\n[[names]]\nname = 'api.shop'\n"
        );
        let mut entry_points = Vec::new();
        for (region, addresses) in [("us", "192.0.2.1, 2001:db8::1"), ("eu", "192.0.2.2")] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let check = listener.local_addr().unwrap();
            text += &format!(
                "[[names.regions]]\nregion = '{region}'\naddresses = '{addresses}'\ncheck = 'http://{check}'\n"
            );
            entry_points.push(spawn("entry point", pass_checks(listener)));
        }
        Lab { directory, text, entry_points }
    }

    pub fn file(&self) -> PathBuf {
        let file = self.directory.path().join("dns.toml");
        std::fs::write(&file, &self.text).unwrap();
        file
    }

    pub fn start(&self) -> (NameServer, Client) {
        let server = NameServer::start(NameServer::load(&self.file()).unwrap(), Nodes::default()).unwrap();
        let client = Client(server.addresses()[0]);
        (server, client)
    }
}

/// Its connections outlive the listener.
async fn pass_checks(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut lines = BufReader::new(stream).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    let _ = lines.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
                }
            }
        });
    }
}

/// A MaxMind DB in which 198.51.100.0/24 and 198.51.101.128/25 are in Paris, and the rest is unknown.
fn locations() -> Vec<u8> {
    const NODES: u8 = 25;
    const PARIS: u8 = NODES + 16;
    let path = u32::from_be_bytes([198, 51, 101, 128]);
    let mut tree = Vec::new();
    for depth in 0..NODES {
        let next = if depth == 24 { PARIS } else { depth + 1 };
        let other = if depth == 23 { PARIS } else { NODES };
        let [zero, one] = if (path << depth) >> 31 == 0 { [next, other] } else { [other, next] };
        tree.extend([0, 0, zero, 0, 0, one]);
    }
    let parts: [&[u8]; 8] = [
        &tree,
        &[0; 16],
        b"\xe1\x48location\xe2\x48latitude\x68",
        &48.9_f64.to_be_bytes(),
        b"\x49longitude\x68",
        &2.4_f64.to_be_bytes(),
        b"\xab\xcd\xefMaxMind.com\xe9\x4anode_count\xc1\x19\x4brecord_size\xa1\x18\x4aip_version\xa1\x04",
        b"\x4ddatabase_type\x44City\x49languages\x00\x04\x4bdescription\xe0\x4bbuild_epoch\x01\x02\x01\
          \x5bbinary_format_major_version\xa1\x02\x5bbinary_format_minor_version\xa0",
    ];
    parts.concat()
}

/// From a name, a type and optionally a client subnet.
pub fn query(question: &str) -> Message {
    let words: Vec<_> = question.split(' ').collect();
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(words[0]).unwrap(), words[1].parse().unwrap()));
    if let Some(subnet) = words.get(2) {
        message.edns.insert(Edns::new()).options_mut().insert(EdnsOption::Subnet(subnet.parse().unwrap()));
    }
    message
}

/// The code, flags, answers with their TTLs, types of the authority section, and scope.
pub fn summary(response: &Message) -> String {
    let mut words = vec![format!("{:?}", response.metadata.response_code)];
    words.extend(response.metadata.authoritative.then(|| "aa".into()));
    words.extend(response.metadata.truncation.then(|| "tc".into()));
    words.extend(response.answers.iter().map(|record| format!("{} {}s", record.data, record.ttl)));
    words.extend(response.authorities.iter().map(|record| record.record_type().to_string()));
    if let Some(EdnsOption::Subnet(subnet)) =
        response.edns.as_ref().and_then(|edns| edns.option(EdnsCode::Subnet))
    {
        words.push(format!("/{}", subnet.scope_prefix()));
    }
    words.join(" ")
}

pub struct Client(pub SocketAddr);

impl Client {
    pub async fn udp(&self, query: &Message) -> Message {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&query.to_vec().unwrap(), self.0).await.unwrap();
        let mut packet = Vec::with_capacity(4096);
        timeout(PATIENCE, socket.recv_buf(&mut packet)).await.unwrap().unwrap();
        Message::from_vec(&packet).unwrap()
    }

    pub async fn tcp(&self, query: &Message) -> Message {
        let mut stream = TcpStream::connect(self.0).await.unwrap();
        let packet = query.to_vec().unwrap();
        stream.write_u16(packet.len() as u16).await.unwrap();
        stream.write_all(&packet).await.unwrap();
        let mut packet = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut packet).await.unwrap();
        Message::from_vec(&packet).unwrap()
    }

    pub async fn ask(&self, question: &str) -> String {
        summary(&self.udp(&query(question)).await)
    }

    pub async fn until(&self, question: &str, expected: &str) {
        let deadline = regent_daemon::now() + PATIENCE;
        while self.ask(question).await != expected {
            assert!(regent_daemon::now() < deadline, "expected {expected}, got {}", self.ask(question).await);
            sleep(Duration::from_millis(10)).await;
        }
    }
}
