//! Keeps a daemon's code in memory.
//!
//! Linux evicts code that has not run for a while, and that of a failover or a switchover has rarely run. Reading it
//! back from a busy disk can block the thread that renews leases for longer than a lease lasts.

use std::ffi::{c_int, c_void};
use std::io;

/// Locks the program and its libraries in memory. The heap and the stacks stay unlocked, so the limit for locked memory
/// cannot make a later allocation fail. Child processes inherit no lock.
pub fn lock_code() {
    // SAFETY: the callback does not unwind, and ignores the null pointer.
    let errno = unsafe { libc::dl_iterate_phdr(Some(lock_object), std::ptr::null_mut()) };
    if errno != 0 {
        tracing::info!(
            "cannot lock the program in memory: {}. A busy disk can delay lease renewal; to prevent that, set \
             LimitMEMLOCK=64M in its systemd unit, or for a container in that of the container runtime",
            io::Error::from_raw_os_error(errno)
        );
    }
}

/// Returns an error number, which ends the iteration, or 0.
unsafe extern "C" fn lock_object(object: *mut libc::dl_phdr_info, _size: usize, _data: *mut c_void) -> c_int {
    // SAFETY: the dynamic linker passes a loaded object with that many program headers.
    let (base, headers) = unsafe {
        let object = &*object;
        (object.dlpi_addr as usize, std::slice::from_raw_parts(object.dlpi_phdr, object.dlpi_phnum.into()))
    };
    for segment in headers.iter().filter(|header| header.p_type == libc::PT_LOAD) {
        let start = base.wrapping_add(segment.p_vaddr as usize);
        // SAFETY: changes no contents. Linux rounds the range to whole pages.
        if unsafe { libc::mlock(start as *const c_void, segment.p_filesz as usize) } != 0 {
            return io::Error::last_os_error().raw_os_error().unwrap_or(libc::ENOMEM);
        }
    }
    0
}
