//! The end of a session.

use super::Relay;
use crate::upstream::Link;
use crate::wire::Failure;
use regent_proxy_core::notice::Notice;
use regent_proxy_core::session::Activity;
use regent_runtime::lock::Lock;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;
use tokio::time::timeout;

/// The time for the last bytes of a session.
const FAREWELL: Duration = Duration::from_secs(2);
/// How long a busy client may take for its next request.
const NEXT_REQUEST: Duration = Duration::from_millis(250);
/// Of sessions that are ended together, the running ones go first. Otherwise they would get the others' locks, and commit.
const HEAD_START: Duration = Duration::from_millis(300);

impl Relay {
    pub async fn run(&mut self) {
        let ended = self.listing.record.ended.clone();
        let served = tokio::select! {
            biased;
            () = ended.cancelled() => Err(Notice::terminated().into()),
            served = self.serve() => served,
        };
        Box::pin(self.end(served, ended.is_cancelled())).await;
    }

    async fn end(&mut self, served: Result<(), Failure>, is_terminated: bool) {
        let result = if is_terminated { served } else { self.confirm_absence().await.and(served) };
        self.publish();
        self.router.return_unused();
        let is_running = self.listing.record.state.locked().activity == Activity::Active;
        for link in self.router.links.iter_mut().flatten() {
            link.ends_after = is_terminated.then_some(if is_running { Duration::ZERO } else { HEAD_START });
            link.leave_streak();
        }
        if self.session.is_idle() && !is_terminated {
            self.router.links.iter_mut().filter_map(Option::take).for_each(Link::close);
        }
        self.router.links = [None, None];
        // This output may depend on a verdict that is not final, or its client does not read.
        if is_terminated && !self.session.output().is_empty() {
            tracing::info!(parent: &self.span, "session ended: {}", Notice::terminated());
            return;
        }
        match &result {
            Ok(()) => {}
            Err(Failure::Io(error)) => tracing::debug!(parent: &self.span, "the client has left: {error}"),
            Err(Failure::Refused(error)) => {
                if self.group.shared.is_draining() && !is_terminated {
                    let _ = timeout(NEXT_REQUEST, self.await_request()).await;
                } else {
                    tracing::info!(parent: &self.span, "session ended: {error}");
                }
                self.session.end(&error.clone().fatal());
            }
        }
        self.publish();
        let _ = timeout(FAREWELL, self.client.send(self.session.output())).await;
        if matches!(result, Err(Failure::Refused(_))) {
            // A socket that is closed with unread bytes is reset, and the client may then lose the error.
            let _ = timeout(NEXT_REQUEST, self.client.linger()).await;
        }
    }

    /// libpq takes an error that arrives together with `ReadyForQuery` for a notice.
    async fn await_request(&mut self) -> io::Result<()> {
        poll_fn(|cx| {
            let written = self.client.write_some(cx, self.session.output())?;
            self.session.wrote(written);
            if self.session.from_client.is_empty() {
                self.client.poll_read(cx, &mut self.session.from_client)
            } else {
                Poll::Ready(Ok(()))
            }
        })
        .await
    }
}
