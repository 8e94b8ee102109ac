//! Distances without any privilege: relays on loopback that delay data, and can hold it back.
//!
//! Each [`LinkSpec`] is one ordered pair: processes of region `from` reach one server of region `to`. The
//! link listens on a port of its own, and forwards to the server. Each direction has half the round trip as
//! delay. A chunk is stamped when it is read, and written no earlier than stamp + half. Order is kept, and
//! chunks are neither merged nor split on purpose. Buffers are bounded, so a slow reader slows its writer
//! down.
//!
//! There are differences to a real link:
//! - A client's `connect` returns at once, because the kernel accepts for the relay. The time of the
//!   handshake is added to the data after it. The server sees the connection 1.5 round trips after the client
//!   connects, and with it the client's first bytes. This is exactly as over a real link. A refused
//!   connection is a reset at that time. (A real refusal takes one round trip.)
//! - A cut link holds data that is on its way, and delivers it on heal. TCP has the same effect, because it
//!   sends again, but it waits for a retransmission timer. After [`Relays::restore`] (the region had lost its
//!   power), such data is not delivered. Old connections are reset, like by a host that has rebooted.
//! - A connection that is opened while the link is cut is accepted and never answered. It is reset on heal.
//!
//! The relays run on one OS thread. It has real-time priority where that is allowed, because a real network
//! takes no processor time from its hosts. The relays measure their own lateness: see [`Lateness`].

mod connection;
mod relay;
#[cfg(test)]
mod tests;
mod timer;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc as reply;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::mpsc;

use super::lateness::{Lateness, LatenessReport};
use relay::Command;

/// One ordered pair: processes in `from` reach the server `target` in region `to`.
#[derive(Clone, Debug)]
pub struct LinkSpec {
    /// Region of the processes that use this link.
    pub from: String,
    /// Region of the server.
    pub to: String,
    /// The loopback address on which the link listens. The port is chosen.
    pub listen: IpAddr,
    pub target: SocketAddr,
    pub round_trip: Duration,
}

/// The handle of the relay thread. Dropping it closes every link.
pub struct Relays {
    commands: mpsc::UnboundedSender<Command>,
    lateness: Arc<Lateness>,
    tick: Arc<OnceLock<Duration>>,
    thread: Option<JoinHandle<()>>,
}

impl Relays {
    /// Starts the relay thread, without links.
    pub fn start() -> io::Result<Relays> {
        let (commands, inbox) = mpsc::unbounded_channel();
        let lateness = Arc::new(Lateness::default());
        let tick = Arc::new(OnceLock::new());
        let pause = tick.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_park(move || {
                if let Some(pause) = pause.get() {
                    std::thread::sleep(*pause);
                }
            })
            .build()?;
        let measured = lateness.clone();
        let thread = std::thread::Builder::new()
            .name("relays".into())
            .spawn(move || runtime.block_on(relay::run(inbox, measured)))?;
        Ok(Relays { commands, lateness, tick, thread: Some(thread) })
    }

    /// From now on, the thread wakes at most once in each tick. That saves CPU time, and delays data by up to two ticks
    /// more. Only the first call counts.
    pub fn set_tick(&self, tick: Duration) {
        self.tick.get_or_init(|| tick);
    }

    /// Opens a link, and returns the address on which it listens.
    pub fn link(&self, spec: LinkSpec) -> io::Result<SocketAddr> {
        self.ask(|reply| Command::Link { spec, reply })
    }

    /// Cuts every link to and from `region`. When this returns, no byte, close or reset passes any more.
    pub fn cut(&self, region: &str) {
        self.ask(|reply| Command::Cut { region: region.into(), reply });
    }

    /// Undoes [`Relays::cut`]. Data that was on its way arrives now.
    pub fn heal(&self, region: &str) {
        self.ask(|reply| Command::Heal { region: region.into(), power_lost: false, reply });
    }

    /// Cuts one link, given by the address on which it listens.
    pub fn cut_link(&self, listen: SocketAddr) {
        self.ask(|reply| Command::CutLink { listen, cut: true, reply });
    }

    /// Undoes [`Relays::cut_link`]. Data that was on its way arrives now.
    pub fn heal_link(&self, listen: SocketAddr) {
        self.ask(|reply| Command::CutLink { listen, cut: false, reply });
    }

    /// Undoes [`Relays::cut`] for a region after all its processes were killed. Connections from before are
    /// reset, and the data that they held is not delivered.
    pub fn restore(&self, region: &str) {
        self.ask(|reply| Command::Heal { region: region.into(), power_lost: true, reply });
    }

    /// How late the relays were since the start or the last [`Relays::forget_lateness`].
    pub fn lateness(&self) -> LatenessReport {
        self.lateness.report()
    }

    /// Starts this measurement again.
    pub fn forget_lateness(&self) {
        self.lateness.forget();
    }

    fn ask<T>(&self, command: impl FnOnce(reply::Sender<T>) -> Command) -> T {
        let (sender, receiver) = reply::channel();
        self.commands.send(command(sender)).expect("the relay thread lives as long as its handle");
        receiver.recv().expect("the relay thread answers every command")
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        // This only fails if the thread has already ended, which is intended.
        let _ = self.commands.send(Command::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
