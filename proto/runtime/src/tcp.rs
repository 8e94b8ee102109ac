//! TCP options for connections that carry many small, urgent messages.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

/// `TCP_CA_NAME_MAX` of the kernel.
const NAME_BYTES: usize = 16;
/// Linux has this option since 6.15.
const TCP_RTO_MIN_US: libc::c_int = 45;
const SHORTEST_TIMEOUT_US: libc::c_int = 40_000;

/// By default, TCP's timer repeats a lost packet 200 ms after the round trip, which can outlast a lease. Older kernels
/// keep that. Returns whether the timer is shortened.
pub fn retransmit_early(socket: &impl AsFd) -> bool {
    set_option(socket.as_fd(), TCP_RTO_MIN_US, &SHORTEST_TIMEOUT_US.to_ne_bytes())
}

/// Every 10 s, BBR allows only four packets in flight for at least 200 ms, however small they are. On a long link,
/// that delays frequent messages by most of a round trip. Any other choice of the machine stays.
pub fn avoid_bbr(socket: &impl AsFd) {
    let socket = socket.as_fd();
    if algorithm(socket).starts_with(b"bbr") && !set_algorithm(socket, "cubic") {
        set_algorithm(socket, "reno"); // by default, the only other one that needs no privilege
    }
}

/// Padded with zeros, and all zeros for anything but a TCP socket.
fn algorithm(socket: BorrowedFd<'_>) -> [u8; NAME_BYTES] {
    let mut name = [0_u8; NAME_BYTES];
    let mut length = NAME_BYTES as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes.
    unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_CONGESTION,
            name.as_mut_ptr().cast(),
            &raw mut length,
        );
    }
    name
}

fn set_algorithm(socket: BorrowedFd<'_>, name: &str) -> bool {
    set_option(socket, libc::TCP_CONGESTION, name.as_bytes())
}

fn set_option(socket: BorrowedFd<'_>, option: libc::c_int, value: &[u8]) -> bool {
    let length = value.len() as libc::socklen_t;
    // SAFETY: the kernel reads at most `length` bytes.
    unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, option, value.as_ptr().cast(), length) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_recent_kernel_shortens_the_timer() {
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
        let version: Vec<u32> = release.split('.').take(2).filter_map(|part| part.parse().ok()).collect();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(retransmit_early(&stream) || version < vec![6, 15], "{release}");
    }

    #[test]
    fn only_bbr_is_replaced() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        set_algorithm(stream.as_fd(), "bbr"); // where the kernel offers it
        avoid_bbr(&stream);
        assert!(!algorithm(stream.as_fd()).starts_with(b"bbr"));
        assert!(set_algorithm(stream.as_fd(), "reno"));
        avoid_bbr(&stream);
        assert!(algorithm(stream.as_fd()).starts_with(b"reno"));
    }
}
