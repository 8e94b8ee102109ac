//! A region: a network namespace with its own block of addresses. It can run programs, threads and runtimes.

use std::ffi::OsStr;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{fs, thread};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Gid, Pid, Uid, getppid, setgid, setgroups, setuid};
use tokio::runtime::{Builder, Runtime};

use super::namespace::{self, Names, Namespace};
use super::tun::{self, DEVICE, Tun};

/// The network of all regions' addresses.
pub const NETWORKS: &str = "10.77.0.0/16";
/// Its first two bytes. The third byte of an address is the region, from 1.
const NETWORK: [u8; 2] = [10, 77];
const CONGESTION_CONTROL: &str = "/proc/sys/net/ipv4/tcp_congestion_control";

/// Why a region cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("cannot make the network namespace {name}")]
    Namespace {
        /// As `ip netns` shows it.
        name: String,
        source: io::Error,
    },
    #[error(
        "cannot make a TUN device: expected {DEVICE}, for this user to read and write (the kernel's module tun)"
    )]
    Tun { source: io::Error },
    #[error("cannot give region {region} its addresses")]
    Addresses { region: String, source: io::Error },
}

/// A region of a [`super::Wan`]. It ends with the network, and so does every process in it.
pub struct Region {
    name: String,
    address: Ipv4Addr,
    namespace: Namespace,
}

impl Region {
    pub(super) fn make(
        name: &str,
        place: usize,
        run: &str,
        names: Option<&Names>,
    ) -> Result<(Region, Tun), Refused> {
        // The thread stays in the namespace that it makes, so it must be a thread of its own.
        in_own_thread(|| {
            let of_run = namespace::name(run, name);
            let namespace = Namespace::enter_new(&of_run, names)
                .map_err(|source| Refused::Namespace { name: of_run, source })?;
            let tun = Tun::open().map_err(|source| Refused::Tun { source })?;
            let address = address(place);
            tun::configure(address)
                .map_err(|source| Refused::Addresses { region: name.to_owned(), source })?;
            // Most servers use this. Where the kernel does not let a namespace choose, the choice of this
            // machine stays.
            let _ = fs::write(CONGESTION_CONTROL, "cubic");
            Ok((Region { name: name.to_owned(), address, namespace }, tun))
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The region's first address. All 256 addresses that differ only in the last part are in this region. So
    /// each process can have its own.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// The words before a command that run it in this region.
    pub fn entry(&self) -> String {
        self.namespace.entry()
    }

    /// A program that will run in this region. It ends by SIGKILL when *the thread that starts it* ends.
    /// Processes that it starts end with the region.
    pub fn command(&self, program: impl AsRef<OsStr>) -> io::Result<Command> {
        self.command_of(program, None, true)
    }

    /// The same as another user. `Command::uid` would drop the right to enter the region before it is used.
    pub fn command_as(&self, program: impl AsRef<OsStr>, user: u32, group: u32) -> io::Result<Command> {
        self.command_of(program, Some((user, group)), true)
    }

    /// A program that will run in this region, as `user` if there is one. It ends with the region, and not
    /// with the thread that starts it. If this process is killed, the program stays, and the caller must
    /// provide for that.
    pub fn daemon(&self, program: impl AsRef<OsStr>, user: Option<(u32, u32)>) -> io::Result<Command> {
        self.command_of(program, user, false)
    }

    /// Runs `act` on a thread in the region. A socket that it makes stays in the region.
    pub fn inside<T: Send>(&self, act: impl FnOnce() -> T + Send) -> io::Result<T> {
        in_own_thread(|| self.namespace.enter().map(|()| act()))
    }

    /// A runtime with `workers` workers. All its threads are in this region, so its tasks connect and listen
    /// here. `block_on` is different: it runs its future on the calling thread.
    pub fn runtime(&self, workers: usize) -> io::Result<Runtime> {
        let namespace = self.namespace.handle()?;
        let enter =
            move || namespace::enter(&namespace).expect("a process may enter a namespace that it made");
        let name = format!("in-{}", self.name);
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(workers).thread_name(name).on_thread_start(enter).enable_all().build()
    }

    fn command_of(
        &self,
        program: impl AsRef<OsStr>,
        user: Option<(u32, u32)>,
        ends_with_thread: bool,
    ) -> io::Result<Command> {
        let user = user.map(|(user, group)| (Uid::from_raw(user), Gid::from_raw(group)));
        let namespace = self.namespace.handle()?;
        let parent = Pid::this();
        let mut command = Command::new(program);
        let prepare = move || {
            namespace::enter(&namespace)?;
            if let Some((user, group)) = user {
                setgroups(&[group])?;
                setgid(group)?;
                setuid(user)?;
            }
            if !ends_with_thread {
                return Ok(());
            }
            // This must come after the change of the user, which would undo it.
            set_pdeathsig(Signal::SIGKILL)?;
            // If the parent ended before that call, there will be no signal.
            if getppid() == parent { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
        };
        // SAFETY: runs between fork and exec, where only system calls are allowed. It makes no other calls,
        // and allocates nothing.
        unsafe { command.pre_exec(prepare) };
        Ok(command)
    }
}

/// Makes a program run outside of all regions, where this process began, even if the calling thread is in a
/// region.
pub fn outside(command: &mut Command) -> io::Result<()> {
    let namespace = namespace::of_process()?;
    // SAFETY: runs between fork and exec. It is a plain system call, which allocates nothing.
    unsafe { command.pre_exec(move || namespace::enter(&namespace)) };
    Ok(())
}

/// The position of the region to which a packet goes. `None` if no region has its address.
pub(super) fn place_of(packet: &[u8]) -> Option<usize> {
    let version = packet.first()? >> 4;
    let [a, b, region, _] = *packet.get(16..20)?.first_chunk()?;
    let known = version == 4 && [a, b] == NETWORK;
    usize::from(region).checked_sub(1).filter(|_| known)
}

fn address(place: usize) -> Ipv4Addr {
    let [a, b] = NETWORK;
    // A topology has at most 64 regions.
    Ipv4Addr::new(a, b, place as u8 + 1, 1)
}

fn in_own_thread<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    let done = thread::scope(|scope| scope.spawn(act).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_goes_where_its_address_says() {
        let to = |first: u8, address: [u8; 4]| {
            let mut packet = [0; 20];
            packet[0] = first;
            packet[16..].copy_from_slice(&address);
            place_of(&packet)
        };
        assert_eq!(to(0x45, [10, 77, 1, 1]), Some(0));
        assert_eq!(to(0x46, [10, 77, 64, 200]), Some(63));
        assert_eq!(to(0x45, [10, 77, 0, 1]), None);
        assert_eq!(to(0x45, [10, 78, 1, 1]), None);
        assert_eq!(to(0x60, [10, 77, 1, 1]), None, "IPv6");
        assert_eq!(place_of(&[0x45; 19]), None, "not even a header");
        assert_eq!(place_of(&[]), None);
    }
}
