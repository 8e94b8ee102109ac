//! What the log and the audit file get of calls: those that are refused because of the caller, and those that may
//! change something.

use super::content::Content;
use super::guard::Permit;
use crate::audit::Audit;
use crate::clock;
use regent_core::time::Time;
use regent_proto::lock::Lock;
use regent_proto::transport::{Caller, warn_rarely};
use serde_json::json;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::{Code, Status};

/// The most lines of one kind in a second. Otherwise a caller that tries again and again would fill a disk that the
/// node needs.
const LINES: u32 = 100;

/// Where calls are noted.
pub struct Records {
    audit: Audit,
    /// The refused calls in the audit file.
    refusals: Lines,
    /// The calls in the log that may change something.
    changes: Lines,
}

/// When the second began in which lines are counted, and their number.
#[derive(Default)]
struct Lines(Mutex<(Time, u32)>);

/// A call, and its caller. It is in the extensions of every request.
pub struct Call {
    pub records: Arc<Records>,
    pub rpc: String,
    pub caller: Caller,
}

/// A call that may change something. It is noted when it ends, also if the caller does not wait for the answer: the
/// change may be made all the same.
pub struct Change {
    call: Arc<Call>,
    /// The original caller, if a node passes the call on.
    caller: String,
    content: Content,
    /// Without the message, which may quote a secret value of a parameter.
    result: Code,
}

impl Records {
    pub fn new(audit: Audit) -> Records {
        Records { audit, refusals: Lines::default(), changes: Lines::default() }
    }
}

impl Lines {
    /// Counts a line. Returns whether it may be written.
    fn count(&self, now: Time) -> bool {
        let mut counted = self.0.locked();
        if now >= counted.0 + Duration::from_secs(1) {
            *counted = (now, 0);
        }
        counted.1 = counted.1.saturating_add(1);
        counted.1 <= LINES
    }
}

impl Call {
    /// The call of a request. The guard gives one to each.
    pub fn of<T>(request: &tonic::Request<T>) -> Result<Arc<Call>, Status> {
        let missing = || Status::permission_denied("this request has not been looked at");
        request.extensions().get::<Arc<Call>>().cloned().ok_or_else(missing)
    }

    /// Notes that this call is refused because of its caller. Other errors say nothing about the caller.
    pub fn note_refusal(&self, why: &Status) {
        if why.code() != Code::PermissionDenied {
            return;
        }
        let (rpc, why) = (&self.rpc, why.message());
        let name = self.caller.identity.as_ref().map(ToString::to_string);
        // Each connection has another port, and equal lines are logged only once in a while.
        let host = || self.caller.address.map(|address| address.ip().to_string());
        let caller = name.clone().or_else(host).unwrap_or_default();
        warn_rarely(format!("a call of {caller} to {rpc} is refused: {why}"));
        if self.records.refusals.count(clock::now()) {
            let fields = json!({"call": rpc, "caller": name, "address": self.address(), "why": why});
            self.records.audit.note("refused", fields);
        }
    }

    /// Notes it if a service has refused the caller. A stream that is open by then has to do that itself: its caller
    /// may never read the end.
    pub fn note_answer(&self, answer: &Response<Body>) {
        if code(answer) == Code::PermissionDenied
            && let Some(why) = Status::from_header_map(answer.headers())
        {
            self.note_refusal(&why);
        }
    }

    fn address(&self) -> Option<String> {
        self.caller.address.map(|address| address.to_string())
    }
}

impl Change {
    /// `None` if the call changes nothing. Otherwise the service finds a place for the content in the request.
    pub fn begin(call: &Arc<Call>, permit: &Permit, request: &mut Request<Body>) -> Option<Change> {
        if !changes(&call.rpc) {
            return None;
        }
        let content = Content::default();
        request.extensions_mut().insert(content.clone());
        Some(Change { call: call.clone(), caller: permit.stated(), content, result: Code::Cancelled })
    }

    pub fn end(mut self, answer: &Response<Body>) {
        self.result = code(answer);
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let Change { call, caller, content, result } = self;
        let (rpc, address, result) = (&call.rpc, call.address(), format!("{result:?}"));
        if call.records.changes.count(clock::now()) {
            let from = address.as_deref().unwrap_or_default();
            tracing::info!("{rpc} was called by {caller} from {from}: {result}");
        }
        let fields = json!({
            "call": rpc,
            "caller": caller,
            "address": address,
            "request": content.taken(),
            "result": result,
        });
        call.records.audit.note("called", fields);
    }
}

/// Whether a person can change something by this RPC.
fn changes(rpc: &str) -> bool {
    let reads = [
        "GetStatus",
        "ListGroups",
        "GetHistory",
        "PlanSwitchover",
        "PlanRestart",
        "PlanFailover",
        "PlanRejoin",
        "ReportDivergence",
        "GetVoterMove",
        "GetUnions",
        "GetUnionRoutes",
        "GetRepairs",
        "GetMigration",
        "ListBackups",
        "CompareTable",
    ];
    let call = ["regent.v1.Admin/", "regent.v1.Recovery/", "regent.v1.Unions/", "regent.v1.Repairs/"]
        .iter()
        .find_map(|service| rpc.strip_prefix(service));
    call.is_some_and(|call| !reads.contains(&call)) || rpc == "regent.v1.Proxies/EndSessions"
}

/// The headers of an answer have a code only if there is nothing else in it.
fn code(answer: &Response<Body>) -> Code {
    answer.headers().get("grpc-status").map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_has_a_limited_number_of_lines() {
        let (lines, now) = (Lines::default(), Time::ZERO + Duration::from_secs(5));
        assert_eq!((0..2 * LINES).filter(|_| lines.count(now)).count(), LINES as usize);
        assert!(lines.count(now + Duration::from_secs(1)));
    }
}
