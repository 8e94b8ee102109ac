//! Accepts connections. Small packets are sent at once, dead connections are noticed, and the node keeps
//! enough file descriptors for itself.

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit};
use socket2::SockRef;
use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::Stream;

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The shortest time between two warnings about that.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// A connection whose packets are not acknowledged for this long is dead.
const UNACKNOWLEDGED: Duration = Duration::from_secs(3);
/// File descriptors that connections cannot take: the node needs them for files, and for calls to the other
/// nodes.
const OWN_FILES: u64 = 64;

/// The connections of a listener, with the socket options set. If the process has no descriptor left for a
/// connection, this pauses and tries again. tonic would try again without a pause.
pub fn connections(listener: TcpListener) -> impl Stream<Item = io::Result<TcpStream>> {
    async_stream::stream! {
        let mut said: Option<Instant> = None;
        loop {
            let error = match listener.accept().await {
                Ok((stream, _)) if leaves_files(&stream) => {
                    yield set_up(stream);
                    continue;
                }
                Ok(_) => io::Error::from(Errno::EMFILE),
                // The client disconnected while it waited.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                Err(error) => error,
            };
            if said.is_none_or(|said| said.elapsed() > WARNING_INTERVAL) {
                said = Some(Instant::now());
                tracing::warn!("no connection can be accepted: {error}; open connections are not affected");
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// Whether the node can still open its own files when it keeps this connection. Without them it would have to
/// end. The kernel always assigns the lowest free descriptor, so all lower numbers are in use.
fn leaves_files(stream: &TcpStream) -> bool {
    (stream.as_raw_fd() as usize) < room()
}

/// The number of connections that the node can have at all.
pub fn room() -> usize {
    let most = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(most, _)| most);
    usize::try_from(most.saturating_sub(OWN_FILES)).unwrap_or(usize::MAX)
}

fn set_up(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    regent_runtime::tcp::avoid_bbr(&stream);
    regent_runtime::tcp::retransmit_early(&stream);
    SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    Ok(stream)
}
