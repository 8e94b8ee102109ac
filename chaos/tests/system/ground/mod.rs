//! A whole cluster on a network of its own: three regions a millisecond apart, each with clients and a disk.
//! Every fault that the cluster knows does what its name says, and ends when it is undone. The tests need
//! root. Without it, each test reports that it is skipped.

mod faults;
mod killed;
mod lost;
mod slow;
mod stage;
mod stall;

pub use stage::Stage;
