//! Where `deploy/monitoring/haproxy.cfg` sends sessions, and when it ends them, with mock servers and agents.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The number of the server whose agent passes `/primary`. With 0, no agent answers.
static PRIMARY: AtomicU8 = AtomicU8::new(2);

struct HaProxy(Child);

impl Drop for HaProxy {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

fn serve(number: u8, handler: fn(u8, TcpStream) -> io::Result<()>) -> SocketAddr {
    let listener = listen();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || handler(number, stream));
        }
    });
    address
}

/// Answers each byte with its number.
fn server(number: u8, mut stream: TcpStream) -> io::Result<()> {
    loop {
        stream.read_exact(&mut [0])?;
        stream.write_all(&[number])?;
    }
}

/// No standby passes `/replica`.
fn agent(number: u8, mut stream: TcpStream) -> io::Result<()> {
    let mut request = [0; 512];
    let length = stream.read(&mut request)?;
    match PRIMARY.load(Ordering::SeqCst) {
        0 => stream.read_to_end(&mut Vec::new()).map(drop),
        primary if primary == number && request[..length].starts_with(b"GET /primary") => {
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n")
        }
        _ => stream.write_all(b"HTTP/1.0 503 Unavailable\r\n\r\n"),
    }
}

fn server_of(mut session: &TcpStream) -> Option<u8> {
    let mut number = [0];
    session.set_read_timeout(Some(TIMEOUT)).unwrap();
    session.write_all(&number).and_then(|()| session.read_exact(&mut number)).ok()?;
    Some(number[0])
}

fn server_behind(address: SocketAddr) -> Option<u8> {
    server_of(&TcpStream::connect(address).ok()?)
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the addresses for writes and for reads.
fn start() -> (HaProxy, SocketAddr, SocketAddr) {
    let mut config = include_str!("../../../../deploy/monitoring/haproxy.cfg").to_owned();
    for number in 1..=3 {
        let example = format!("192.0.2.{number}5:5432");
        let check = format!("{example} check port {}", serve(number, agent).port());
        config = config.replace(&format!("{example} check port 8008"), &check);
        config = config.replace(&example, &serve(number, server).to_string());
    }
    let addresses = [listen(), listen(), listen()].map(|listener| listener.local_addr().unwrap());
    for (port, address) in (5431..).zip(addresses) {
        config = config.replace(&format!("127.0.0.1:{port}\n"), &format!("{address}\n"));
    }
    let mut haproxy = HaProxy(
        Command::new("haproxy").args(["-db", "-f", "/dev/stdin"]).stdin(Stdio::piped()).spawn().unwrap(),
    );
    haproxy.0.stdin.take().unwrap().write_all(config.as_bytes()).unwrap();
    (haproxy, addresses[1], addresses[2])
}

#[test]
#[ignore = "needs HAProxy: deploy/test --long monitoring"]
fn sessions_reach_only_the_primary_and_end_only_when_there_is_another() {
    let _alone = crate::alone();
    let (_haproxy, writes, reads) = start();
    for _ in 0..3 {
        until("the first sessions", || {
            server_behind(writes).inspect(|number| assert_eq!(*number, 2, "a standby")).is_some()
        });
    }
    let session = TcpStream::connect(writes).unwrap();
    assert_eq!(server_of(&session), Some(2));

    for primary in [0, 2, 0] {
        PRIMARY.store(primary, Ordering::SeqCst);
        until("HAProxy follows the checks", || server_behind(writes).unwrap_or(0) == primary);
        assert_eq!(server_of(&session), Some(2), "failed checks alone end no session");
    }

    PRIMARY.store(3, Ordering::SeqCst);
    until("the session at the old primary ends", || server_of(&session).is_none());
    until("writes reach the new primary", || server_behind(writes) == Some(3));
    until("without a standby, reads go to the primary", || (0..3).all(|_| server_behind(reads) == Some(3)));
}
