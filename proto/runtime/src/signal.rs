//! The signals by which an operator or a service manager controls a daemon.

use std::future::poll_fn;
use std::task::Poll;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals with one meaning. From its creation, which needs a Tokio runtime, they no longer kill the process, and one
/// that arrives between two calls of [`Signals::recv`] is kept.
#[derive(Debug)]
pub struct Signals(Vec<Signal>);

impl Signals {
    /// SIGTERM and SIGINT.
    pub fn stop() -> Signals {
        Signals::listen(&[(SignalKind::terminate(), "SIGTERM"), (SignalKind::interrupt(), "SIGINT")])
    }

    /// SIGHUP.
    pub fn reload() -> Signals {
        Signals::listen(&[(SignalKind::hangup(), "SIGHUP")])
    }

    fn listen(kinds: &[(SignalKind, &str)]) -> Signals {
        let mut streams = Vec::new();
        for (kind, name) in kinds {
            match signal(*kind) {
                Ok(stream) => streams.push(stream),
                Err(error) => tracing::warn!("cannot handle {name}, so it will kill this process: {error}"),
            }
        }
        Signals(streams)
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn recv(&mut self) {
        poll_fn(|context| {
            let has_arrived =
                self.0.iter_mut().any(|stream| stream.poll_recv(context) == Poll::Ready(Some(())));
            if has_arrived { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_signal_before_the_wait_is_kept_and_delivered_once() {
        let mut reload = Signals::reload();
        // SAFETY: `raise` takes no pointer, and the signal has a handler.
        unsafe { libc::raise(libc::SIGHUP) };
        timeout(Duration::from_secs(30), reload.recv()).await.unwrap();
        assert!(timeout(Duration::ZERO, reload.recv()).await.is_err());
    }
}
