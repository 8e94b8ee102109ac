//! A network that breaks the server connections of sessions at any byte. Control connections stay.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Only the startup packet of a session has this.
const SESSION: &[u8] = b"regent.session";
pub const READY: &[u8] = b"Z\0\0\0\x05";

#[derive(Clone, Copy, Debug)]
pub struct Cut {
    pub is_in_answer: bool,
    pub after_bytes: usize,
}

#[derive(Clone, Default)]
pub struct Cutter {
    planned: Arc<Mutex<Option<Cut>>>,
    first_lost: Arc<Mutex<Option<&'static [u8]>>>,
    cuts: watch::Sender<()>,
}

async fn answer_before(server: &mut TcpStream, first_lost: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    while !answer.windows(READY.len()).any(|window| window == READY) {
        assert!(server.read_buf(&mut answer).await? > 0);
    }
    let end = (0..answer.len()).find(|start| answer[*start..].starts_with(first_lost));
    answer.truncate(end.unwrap_or(0));
    Ok(answer)
}

impl Cutter {
    pub fn cut_now(&self) {
        self.cuts.send_replace(());
    }

    /// The server finishes the next request, and its answer arrives only up to these bytes.
    pub fn cut_answer_before(&self, bytes: &'static [u8]) {
        *self.first_lost.lock().unwrap() = Some(bytes);
    }

    /// Returns the earlier plan, unless it was carried out.
    pub fn plan(&self, cut: Option<Cut>) -> Option<Cut> {
        std::mem::replace(&mut self.planned.lock().unwrap(), cut)
    }

    pub async fn in_front_of(&self, server: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let cutter = self.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(cutter.clone().carry(client, server));
            }
        });
        address
    }

    async fn carry(self, mut client: TcpStream, server: SocketAddr) -> std::io::Result<()> {
        let mut cuts = self.cuts.subscribe();
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut request = vec![0; 4096];
        let mut answer = vec![0; 4096];
        let mut is_session = false;
        loop {
            let (is_answer, bytes) = tokio::select! {
                biased;
                _ = cuts.changed(), if is_session => return Ok(()),
                count = client.read(&mut request) => (false, &request[..count?]),
                count = server.read(&mut answer) => (true, &answer[..count?]),
            };
            let is_request = is_session && !is_answer && !bytes.is_empty() && !bytes.starts_with(b"X");
            let first_lost = self.first_lost.lock().unwrap().take_if(|_| is_request);
            if let Some(first_lost) = first_lost {
                server.write_all(bytes).await?;
                return client.write_all(&answer_before(&mut server, first_lost).await?).await;
            }
            is_session |= bytes.windows(SESSION.len()).any(|window| window == SESSION);
            let count = if is_session { self.allowance(is_answer, bytes.len()) } else { bytes.len() };
            let receiver = if is_answer { &mut client } else { &mut server };
            receiver.write_all(&bytes[..count]).await?;
            if count == 0 || count < bytes.len() {
                return Ok(());
            }
        }
    }

    fn allowance(&self, is_answer: bool, count: usize) -> usize {
        let mut planned = self.planned.lock().unwrap();
        let Some(cut) = planned.as_mut().filter(|cut| cut.is_in_answer == is_answer) else { return count };
        if count > cut.after_bytes {
            return planned.take().unwrap().after_bytes;
        }
        cut.after_bytes -= count;
        count
    }
}
