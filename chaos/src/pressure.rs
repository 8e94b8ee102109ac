//! Measures when this machine has too few processors for everything that runs on it. All regions share them, which
//! the regions of a real cluster do not.

use std::fs;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::clock::now_ns;
use crate::flushes::Slow;
use crate::repeating::Repeating;
use regent_proto::lock::Lock;

const EVERY: Duration = Duration::from_millis(200);
/// The machine is busy while a process waits for a processor for more than this share of the time.
const BUSY: f64 = 0.8;

/// A thread that looks repeatedly until this is dropped.
pub struct Pressure {
    busy: Arc<Mutex<Vec<Slow>>>,
    _thread: Repeating,
}

impl Pressure {
    /// Without the kernel's pressure stall information, the machine never counts as busy.
    pub fn start() -> std::io::Result<Pressure> {
        let busy = Arc::new(Mutex::new(Vec::new()));
        let found = busy.clone();
        let (mut from_ns, mut before) = (now_ns(), waited_us());
        let thread = Repeating::start("pressure", move || {
            thread::sleep(EVERY);
            let (to_ns, now) = (now_ns(), waited_us());
            if let (Some(before), Some(now)) = (before, now)
                && now.saturating_sub(before) as f64 * 1e3 > (to_ns - from_ns) as f64 * BUSY
            {
                found.locked().push(Slow { from_ns, to_ns });
            }
            (from_ns, before) = (to_ns, now);
        })?;
        Ok(Pressure { busy, _thread: thread })
    }

    /// The times in which the machine was busy.
    pub fn busy(&self) -> Vec<Slow> {
        self.busy.locked().clone()
    }
}

/// How long processes have waited for a processor since the start of the machine, in microseconds.
fn waited_us() -> Option<u64> {
    total(&fs::read_to_string("/proc/pressure/cpu").ok()?)
}

fn total(text: &str) -> Option<u64> {
    let some = text.lines().find(|line| line.starts_with("some"))?;
    some.split_whitespace().find_map(|field| field.strip_prefix("total="))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_total_is_read() {
        let text = "some avg10=16.41 avg60=44.07 avg300=56.06 total=6222852757\nfull avg10=0.00 total=0\n";
        assert_eq!(total(text), Some(6_222_852_757));
        assert_eq!(total(""), None);
    }
}
