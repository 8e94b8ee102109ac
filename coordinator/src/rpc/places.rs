//! The places of callers at this node: connections and calls. The core decides how many each may have.

use super::accept::room;
use crate::clock;
use regent_core::process::admission::{Admission, Full, Kind};
use regent_proto::lock::Lock;
use regent_proto::rights::is_between_processes;
use regent_proto::transport::{Connection, Holder, Identity, warn_rarely};
use std::sync::{Arc, Mutex};

/// Clones share the places.
#[derive(Clone, Default)]
pub struct Places(SharedAdmission);

type SharedAdmission = Arc<Mutex<Admission<Arc<Identity>>>>;

/// The place of a connection, until it is dropped.
struct ConnectionPlace(SharedAdmission, Arc<Identity>);

/// The place of a call, until it is dropped.
pub struct CallPlace(SharedAdmission, Arc<Identity>);

impl Places {
    /// Gives the connection a place for as long as it lasts. Returns whether it has one. A caller without TLS needs
    /// none: nothing tells a reader from an agent then.
    pub fn admit(&self, connection: &mut Connection) -> bool {
        let Some(holder) = connection.caller().identity.clone() else { return true };
        let admitted = self.0.locked().connect(&holder, kind(&holder), room());
        match admitted {
            Ok(()) => connection.hold(ConnectionPlace(self.0.clone(), holder)),
            Err(full) => warn_rarely(format!("a connection of {holder} is refused: {full}")),
        }
        admitted.is_ok()
    }

    /// Gives a call a place. Callers without TLS need none, and no limit keeps nodes and agents from the calls that
    /// leases and Raft need.
    pub fn begin(&self, rpc: &str, caller: Option<&Arc<Identity>>) -> Result<Option<CallPlace>, Full> {
        let needs_place = |holder: &&Arc<Identity>| !(holder.is_process() && is_between_processes(rpc));
        let Some(holder) = caller.filter(needs_place) else { return Ok(None) };
        let begun = self.0.locked().begin(holder, kind(holder), clock::now());
        begun.inspect_err(|full| warn_rarely(format!("a call of {holder} is refused: {full}")))?;
        Ok(Some(CallPlace(self.0.clone(), holder.clone())))
    }
}

impl Drop for ConnectionPlace {
    fn drop(&mut self) {
        self.0.locked().disconnect(&self.1, kind(&self.1));
    }
}

impl Drop for CallPlace {
    fn drop(&mut self) {
        self.0.locked().end(&self.1);
    }
}

fn kind(identity: &Identity) -> Kind {
    match identity.holder {
        Holder::Node { .. } | Holder::Agent { .. } => Kind::Process,
        Holder::Operator(_) | Holder::Admin(_) => Kind::Operator,
        Holder::Reader(_) => Kind::Reader,
    }
}
