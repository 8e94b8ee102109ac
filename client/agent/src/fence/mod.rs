//! The kernel fence: while the local PostgreSQL is a primary, its port is open only as long as the lease
//! lasts.
//!
//! The fence supplements the gate and replaces nothing. No guarantee rests on it, and an agent that cannot
//! arm it says so and goes on. It helps when the gate is not what it should be (another library, a patched
//! server). A primary without a lease then not only acknowledges nothing: no client hears anything from it.
//!
//! The kernel closes the port by itself, also when the agent is stopped, hangs or was killed. Established
//! connections fall silent as well. When there is a lease again, TCP's own retransmission brings them back.
//!
//! ```text
//! table inet regent.CLUSTER.GROUP.INSTANCE    from when PostgreSQL is a primary until it is a standby
//!   set guarded         the port
//!   set open            the port, with the rest of the lease as its timeout
//!   inbound, outbound   drop a packet of the port if the port is guarded and not open
//! ```
//!
//! The kernel takes a duration, not a point in time, and counts it in its own ticks, which it rounds down. So
//! `MARGIN` is subtracted. If more than `MARGIN` passes between reading the clock and the kernel's answer,
//! the agent reads the clock and sets the timeout again. An agent that is stopped in between opens nothing
//! while it is stopped, and corrects the timeout as soon as it goes on. The kernel does not count time in
//! suspension; the gate does.
//!
//! The deadline is the end of the lease, not that of the gate. While a switchover holds commits, the gate is
//! opened no further, but the standbys must still receive the last of the WAL.
//!
//! An agent that ends, in whatever way, leaves behind what its PostgreSQL needs. Beside a primary this is the
//! table, which closes the port when the lease ends, like the gate. Beside a standby it is nothing. The next
//! agent takes over the table as it is.
//!
//! A thread of its own does the work, and follows the latest order only. So the loop that writes the lease
//! for the gate never waits for the kernel's tables, which other processes may hold.

mod netlink;

use super::now;
use netlink::{Change, Netlink};
use nix::errno::Errno;
use regent_core::agent::Event;
use regent_core::message::{KernelFence, Role};
use regent_core::time::Time;
use regent_proto::lock::Lock;
use std::io::{self, Write};
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How much earlier than the end of the lease the kernel closes the port, so that it is never later.
const MARGIN: Duration = Duration::from_millis(10);
/// The time between a failed attempt to make the table and the next.
const AGAIN: Duration = Duration::from_secs(5);
/// How long `nft` may take: other processes may hold the kernel's tables.
const NFT_PATIENCE: Duration = Duration::from_secs(5);
/// The time between looks whether `nft` has ended.
const LOOK: Duration = Duration::from_millis(2);

/// The guarded port, and the table that guards it.
#[derive(Clone, Debug)]
pub struct Place {
    pub table: String,
    /// The address that PostgreSQL listens on; `None` for all addresses, or for a host name.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// What the kernel should let through.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Wanted {
    guarded: bool,
    /// Until when a guarded port is open. `None` while this agent has had no lease: then the timeout that an
    /// earlier agent has set still counts, as it does for the gate.
    open_until: Option<Time>,
}

/// The agent's side of the fence. It gives orders to the thread that talks to the kernel.
#[derive(Debug)]
pub struct Fence {
    /// `None` until PostgreSQL's role is known: what was guarded stays guarded.
    wanted: Option<Wanted>,
    /// Whether this agent has had a lease.
    led: bool,
    orders: Option<mpsc::Sender<Wanted>>,
    standing: Arc<Mutex<KernelFence>>,
    thread: Option<JoinHandle<()>>,
}

impl Fence {
    /// Makes the table, or takes over the one that an earlier agent left.
    pub fn new(place: Place) -> Fence {
        let (orders, inbox) = mpsc::channel();
        let standing = Arc::new(Mutex::new(KernelFence::Off));
        let table = TableThread { place, netlink: None, failed: None, standing: standing.clone() };
        let thread = std::thread::spawn(move || table.run(&inbox));
        Fence { wanted: None, led: false, orders: Some(orders), standing, thread: Some(thread) }
    }

    /// Follows the lease, and PostgreSQL's role as just observed.
    ///
    /// The port becomes guarded when PostgreSQL is observed as a primary, or when there is a lease. It is no
    /// longer guarded when PostgreSQL is observed as a standby and there is no lease. In between, while
    /// PostgreSQL starts, stops or hangs, nothing changes.
    pub fn follow(&mut self, seen: Option<Role>, leased_until: Option<Time>) {
        self.led |= leased_until.is_some();
        let guarded = match (leased_until, seen) {
            (Some(_), _) | (None, Some(Role::Primary)) => true,
            (None, Some(Role::Standby)) => false,
            (None, _) => match self.wanted {
                Some(wanted) => wanted.guarded,
                None => return,
            },
        };
        let wanted = Wanted { guarded, open_until: leased_until.or(self.led.then_some(Time::ZERO)) };
        // Every observation repeats the order, because another program may have removed all tables.
        if Some(wanted) != self.wanted || seen.is_some() {
            self.wanted = Some(wanted);
            if let Some(orders) = &self.orders {
                let _ = orders.send(wanted); // the thread listens until this sender is dropped
            }
        }
    }

    /// The role that an event reports, if it is an observation.
    pub fn seen_in(event: &Event) -> Option<Role> {
        match event {
            Event::Observed(observation) => Some(observation.role),
            _ => None,
        }
    }

    pub fn standing(&self) -> KernelFence {
        self.standing.locked().clone()
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        self.orders = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // a thread that panicked has left the table, which closes by itself
        }
    }
}

/// Removes the table that an agent left, for an instance that no longer has a kernel fence: its port would
/// stay closed for ever. Returns whether there was a table.
///
/// # Errors
/// The kernel's, above all without CAP_NET_ADMIN.
pub fn remove_left(place: &Place) -> io::Result<bool> {
    let mut netlink = Netlink::open(&place.table, place.port)?;
    match netlink.change(&[Change::Remove]) {
        Ok(()) => Ok(true),
        Err(error) if error.raw_os_error() == Some(Errno::ENOENT as i32) => Ok(false),
        Err(error) => Err(error),
    }
}

/// The thread that talks to the kernel.
struct TableThread {
    place: Place,
    /// Present while the table is.
    netlink: Option<Netlink>,
    /// When the last attempt to make the table failed, if it did.
    failed: Option<Time>,
    standing: Arc<Mutex<KernelFence>>,
}

impl TableThread {
    fn run(mut self, inbox: &mpsc::Receiver<Wanted>) {
        self.make();
        let (mut last, mut done) = (None, false);
        while let Ok(first) = inbox.recv() {
            let wanted = inbox.try_iter().last().unwrap_or(first);
            if wanted.guarded || !done || last != Some(wanted) {
                done = self.apply(wanted);
                last = Some(wanted);
            }
        }
        self.leave(last);
    }

    /// Returns whether the kernel now does what is wanted.
    fn apply(&mut self, wanted: Wanted) -> bool {
        if self.netlink.is_none() && self.may_try(wanted.guarded) {
            self.make();
        }
        if !wanted.guarded {
            return self.remove();
        }
        let Some(netlink) = &mut self.netlink else { return false };
        let result = guard(netlink, wanted.open_until);
        if result.is_err() {
            // Another program may have removed all tables. A later order makes the table again.
            self.netlink = None;
        }
        let done = result.is_ok();
        if !done && self.failed.is_some() {
            return false; // the reason why it could not be made is already reported
        }
        self.stands(result.map(|()| KernelFence::Armed).map_err(|error| error.to_string()));
        done
    }

    /// If the last attempt succeeded, a table that is needed is made again at once. If it failed, the next
    /// attempt comes after [`AGAIN`], even if the table is not needed.
    fn may_try(&self, needed: bool) -> bool {
        self.failed.map_or(needed, |failed| failed + AGAIN <= now())
    }

    fn make(&mut self) {
        let made = nft(&script(&self.place)).and_then(|()| {
            Netlink::open(&self.place.table, self.place.port).map_err(|error| error.to_string())
        });
        self.failed = made.is_err().then(now);
        match made {
            Ok(netlink) => {
                self.netlink = Some(netlink);
                self.stands(Ok(KernelFence::Ready));
            }
            Err(why) => {
                self.stands(Err(why));
                // A table that an earlier agent left must not stay closed because it cannot be made anew.
                self.netlink = Netlink::open(&self.place.table, self.place.port).ok();
            }
        }
    }

    /// This uses a socket of its own, because the table may exist although the last change of it failed.
    /// Returns whether no other attempt is needed.
    fn remove(&mut self) -> bool {
        let removed = remove_left(&self.place);
        if removed.is_ok() {
            self.netlink = None;
        }
        if self.failed.is_some() {
            return false; // the reason why it cannot be armed is already reported
        }
        let done = removed.is_ok();
        let stands = removed.map(|_| KernelFence::Ready);
        self.stands(stands.map_err(|error| format!("its table could not be removed: {error}")));
        done
    }

    /// Runs when the agent ends.
    fn leave(&mut self, last: Option<Wanted>) {
        match last {
            Some(Wanted { guarded: false, .. }) => {
                self.remove();
            }
            Some(_) if self.netlink.is_some() => {
                let table = &self.place.table;
                tracing::info!(
                    "the kernel fence stays: it closes the primary's port when the lease ends, and the agent \
                     opens it again after its next start. To open the port without the agent, run `nft \
                     delete table inet {table}`"
                );
            }
            _ => {}
        }
    }

    fn stands(&self, result: Result<KernelFence, String>) {
        let fence = result.unwrap_or_else(KernelFence::NotArmed);
        let mut standing = self.standing.locked();
        if *standing != fence {
            match &fence {
                KernelFence::NotArmed(why) => tracing::warn!("the kernel fence is not armed: {why}"),
                KernelFence::Armed => tracing::info!(table = self.place.table, "the kernel fence is armed"),
                KernelFence::Off | KernelFence::Ready => {
                    tracing::info!("the kernel fence is ready for a primary")
                }
            }
            *standing = fence;
        }
    }
}

/// Keeps the port open until the lease ends, and no longer.
fn guard(netlink: &mut Netlink, open_until: Option<Time>) -> io::Result<()> {
    let Some(open_until) = open_until else { return netlink.change(&[Change::Forget, Change::Guard]) };
    loop {
        let looked = now();
        netlink.change(&changes(open_until, looked))?;
        if now().since(looked) < MARGIN || open_until <= looked {
            return Ok(());
        }
    }
}

/// Clears the set of guarded ports first: a table that was left may guard a port that is no longer this
/// instance's.
fn changes(open_until: Time, now: Time) -> Vec<Change> {
    let left = now.until(open_until).saturating_sub(MARGIN);
    let mut changes = vec![Change::Forget, Change::Guard, Change::Close];
    let ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
    changes.extend((ms > 0).then_some(Change::OpenFor { ms }));
    changes
}

/// Makes what is missing. The sets keep their contents.
fn script(Place { table, address, port: _ }: &Place) -> String {
    let at = |direction: &str| match address {
        Some(IpAddr::V4(address)) => format!("ip {direction} {address} "),
        Some(IpAddr::V6(address)) => format!("ip6 {direction} {address} "),
        None => String::new(),
    };
    let chain = |name, hook, address: String, port| {
        format!(
            "add chain inet {table} {name} {{ type filter hook {hook} priority -10; policy accept; }}\n\
             flush chain inet {table} {name}\n\
             add rule inet {table} {name} {address}tcp {port} @guarded tcp {port} != @open drop\n"
        )
    };
    format!(
        "add table inet {table}\n\
         add set inet {table} guarded {{ type inet_service; }}\n\
         add set inet {table} open {{ type inet_service; flags timeout; }}\n\
         {}{}",
        chain("inbound", "input", at("daddr"), "dport"),
        chain("outbound", "output", at("saddr"), "sport"),
    )
}

/// Lets `nft` carry out a script, all of it or nothing.
fn nft(script: &str) -> Result<(), String> {
    let cannot = |error: io::Error| {
        let hint = "the package nftables has it; a service's PATH may lack /usr/sbin";
        format!("cannot run nft: {error} ({hint})")
    };
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let mut child = Command::new("nft")
        .args(["-f", "-"])
        .env("PATH", path)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(cannot)?;
    if let Some(mut input) = child.stdin.take() {
        let _ = input.write_all(script.as_bytes()); // if `nft` has ended, its output below says why
    }
    let deadline = Instant::now() + NFT_PATIENCE;
    while child.try_wait().map_err(cannot)?.is_none() {
        if Instant::now() > deadline {
            let _ = child.kill().and_then(|()| child.wait()); // `nft` may end at this moment
            return Err(format!("nft did not end within {NFT_PATIENCE:?} and was killed"));
        }
        std::thread::sleep(LOOK);
    }
    let output = child.wait_with_output().map_err(cannot)?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let first = said.lines().next().unwrap_or_default().trim();
    let hint = if first.contains("not permitted") { " (it needs CAP_NET_ADMIN)" } else { "" };
    Err(format!("nft: {first}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_names_the_address_only_where_there_is_one() {
        let place = |address: Option<&str>| Place {
            table: "regent.demo.orders.a".into(),
            address: address.map(|address| address.parse().unwrap()),
            port: 5432,
        };
        for (address, expected) in [
            (
                Some("10.0.1.5"),
                "add rule inet regent.demo.orders.a inbound ip daddr 10.0.1.5 tcp dport @guarded",
            ),
            (
                Some("fd00::5"),
                "add rule inet regent.demo.orders.a outbound ip6 saddr fd00::5 tcp sport @guarded",
            ),
            (None, "add rule inet regent.demo.orders.a inbound tcp dport @guarded tcp dport != @open drop"),
        ] {
            let script = script(&place(address));
            assert!(script.contains(expected), "{expected:?} is not in {script}");
        }
    }

    #[test]
    fn what_is_left_of_a_lease_is_rounded_down() {
        let now = Time(5_000_000_000);
        let closed = [Change::Forget, Change::Guard, Change::Close];
        for (until_ns, open_for_ms) in [
            (4_000_000_000, None),
            (5_000_000_000, None),
            (5_010_999_999, None),
            (5_011_000_000, Some(1)),
            (5_251_999_999, Some(241)),
        ] {
            let open = open_for_ms.map(|ms| Change::OpenFor { ms });
            let expected: Vec<Change> = closed.into_iter().chain(open).collect();
            assert_eq!(changes(Time(until_ns), now), expected, "{until_ns}");
        }
    }
}
