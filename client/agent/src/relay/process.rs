//! The process of the relay. It reads requests from its standard input, one a line, and answers each with a
//! line.

use super::keeper::Keeper;
use super::libpq::Library;
use super::readers::Readers;
use super::{Answer, Reply, Request, Wanted, stream};
use crate::postgres::hostaddr;
use regent_core::ids::InstanceName;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, Write, stdin, stdout};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

/// Serves the agent until that ends, and then the streams that are left. `libraries` is PostgreSQL's directory
/// for extensions.
pub fn run(libraries: Option<&Path>) {
    let mut relay = Process {
        library: Library::find(libraries),
        keepers: BTreeMap::new(),
        readers: None,
        streams: Arc::default(),
    };
    for line in stdin().lock().lines().map_while(Result::ok) {
        let request = serde_json::from_str(&line);
        let answer = request.map_err(|error| error.to_string()).and_then(|request| relay.answer(request));
        if send(&answer).is_err() {
            break;
        }
    }
    let streams = relay.streams.clone();
    drop(relay);
    // Each stream holds this for reading.
    drop(streams.write().unwrap_or_else(PoisonError::into_inner));
}

fn send(answer: &Answer<Reply>) -> std::io::Result<()> {
    let mut message = serde_json::to_vec(answer).unwrap_or_default();
    message.push(b'\n');
    if let Ok(Reply::Wal(pieces)) = answer {
        for (piece, _) in pieces {
            message.extend_from_slice(&piece.bytes);
        }
    }
    stdout().write_all(&message)?;
    stdout().flush()
}

struct Process {
    library: Result<Library, String>,
    keepers: BTreeMap<InstanceName, Keeper>,
    readers: Option<Readers>,
    /// Held by each stream while it lasts.
    streams: Arc<RwLock<()>>,
}

impl Process {
    fn answer(&mut self, request: Request) -> Answer<Reply> {
        let library = self.library.clone()?;
        match request {
            Request::Keep { to, pairs } => {
                self.keepers
                    .retain(|name, keeper| to.get(name) == Some(&keeper.conninfo) && keeper.pairs == pairs);
                for (name, conninfo) in to {
                    let start = || Keeper::start(library.clone(), conninfo, pairs);
                    self.keepers.entry(name).or_insert_with(start);
                }
                let ready = self.keepers.iter().filter(|(_, keeper)| keeper.is_ready());
                Ok(Reply::Instances(ready.map(|(name, _)| name.clone()).collect()))
            }
            Request::Prepare { from, conninfo, stream } => {
                let keeper =
                    self.keepers.get(&from).filter(|keeper| hostaddr::remove(&keeper.conninfo) == conninfo);
                prepare(keeper, stream, &self.streams)?;
                Ok(Reply::Instances(vec![from]))
            }
            Request::Read { from, range } => {
                self.readers.take_if(|readers| readers.sources != from);
                let pieces = self.readers.get_or_insert_with(|| Readers::start(&library, from)).read(range);
                let with_lengths = pieces.into_iter().map(|piece| {
                    let length = piece.bytes.len() as u16;
                    (piece, length)
                });
                Ok(Reply::Wal(with_lengths.collect()))
            }
        }
    }
}

fn prepare(keeper: Option<&Keeper>, wanted: Wanted, streams: &Arc<RwLock<()>>) -> Result<(), String> {
    let connections = keeper.map(Keeper::take).unwrap_or_default();
    if connections.is_empty() {
        return Err("no connection to it is ready".to_owned());
    }
    let socket = Socket::make(&wanted.directory, wanted.port)?;
    let (streams, (held, begun)) = (streams.clone(), std::sync::mpsc::channel());
    std::thread::spawn(move || {
        let _lasts = streams.read().unwrap_or_else(PoisonError::into_inner);
        let _ = held.send(()); // the other end waits
        if let Err(why) = stream::serve(connections, socket, &wanted) {
            tracing::info!("the relay has ended a stream: {why}");
        }
    });
    let _ = begun.recv(); // it fails only if the thread has ended already
    Ok(())
}

/// The socket for one connection of the WAL receiver. It is removed when this is dropped.
pub(super) struct Socket {
    pub(super) listener: UnixListener,
    path: PathBuf,
}

impl Socket {
    fn make(directory: &Path, port: u16) -> Result<Socket, String> {
        let path = directory.join(format!(".s.PGSQL.{port}"));
        let failed = |error| format!("{}: {error}", path.display());
        let _ = fs::remove_file(&path); // left by a relay that was killed
        let listener = UnixListener::bind(&path).map_err(failed)?;
        // The directory already keeps other users away.
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).map_err(failed)?;
        Ok(Socket { listener, path })
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path); // the next relay would remove it
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_user_can_open_the_socket() {
        let directory = tempfile::tempdir().unwrap();
        let socket = Socket::make(directory.path(), 1).unwrap();
        let mode = fs::metadata(&socket.path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode, 0o600, "{mode:o}");
    }
}
