//! The revocation lists that nodes have passed on to this process. A file keeps them for its next start.

use super::revocations::{List, newest, to_pem};
use super::{Dialer, Tls, log};
use crate::lock::Lock;
use crate::v1::GetNewerRequest;
use crate::v1::revocations_client::RevocationsClient;
use regent_runtime::file::replace;
use regent_runtime::task;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;
use tonic::transport::Channel;

/// The time between two questions to one node. A revocation needs this long from one node to all others.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct PassedOn {
    /// Without a file, the lists end with the process.
    file: OnceLock<PathBuf>,
    lists: Mutex<Vec<List>>,
    /// Held while the file is written: several nodes may pass on a list at the same time.
    writing: Mutex<()>,
}

impl PassedOn {
    /// Goes on with the lists in a file, which need not exist yet.
    pub fn keep_in(&self, file: PathBuf) {
        match std::fs::read(&file).map(|bytes| List::in_pem(&bytes)) {
            Ok(Some(lists)) => self.add(lists),
            Ok(None) => log::rarely(format!(
                "{} is damaged: it is written anew with the next revocation list from a node",
                file.display()
            )),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => log::rarely(format!("cannot read {}: {error}", file.display())),
        }
        let _ = self.file.set(file);
    }

    pub fn all(&self) -> Vec<List> {
        self.lists.locked().clone()
    }

    /// Adds lists, and forgets those that they replace.
    pub fn add(&self, lists: Vec<List>) {
        let mut present = self.lists.locked();
        *present = newest(present.drain(..).chain(lists));
    }

    pub fn write(&self) {
        let Some(file) = self.file.get() else { return };
        let _writing = self.writing.locked();
        if let Err(error) = replace(file, to_pem(&self.all()).as_bytes()) {
            log::rarely(format!(
                "cannot keep the revocation lists from other nodes in {}: {error}. They are in force until this \
                 process ends",
                file.display()
            ));
        }
    }
}

/// Asks a node again and again for newer revocation lists, until the handle is dropped. Does nothing without a
/// certificate.
pub fn follow_revocations(dialer: &Dialer, node: Channel) -> Option<AbortOnDropHandle<()>> {
    let tls = dialer.tls()?.clone();
    Some(AbortOnDropHandle::new(task::auxiliary("revocation lists", follow(tls, node))))
}

async fn follow(tls: Tls, node: Channel) {
    let mut node = RevocationsClient::new(node);
    loop {
        match node.get_newer(GetNewerRequest { known: tls.known_lists() }).await {
            Ok(answer) => {
                let (tls, lists) = (tls.clone(), answer.into_inner().lists);
                if !lists.is_empty() {
                    // On a thread of its own: a disk that hangs must not stop the process.
                    drop(tokio::task::spawn_blocking(move || tls.take_over(&lists)).await);
                }
            }
            // A node of an older release.
            Err(status) if status.code() == Code::Unimplemented => return,
            // Whatever else uses this connection says what is wrong with it.
            Err(_) => {}
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
