//! What a node makes of the reports that it hears, and what the Raft leader proposes then. Safety rests on none of it.

mod distance;
pub mod forecast;
pub mod lapse;
pub mod life;
pub mod parameters;
pub mod plan;
pub mod stall;
pub mod succession;
pub mod view;
