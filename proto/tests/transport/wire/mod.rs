//! The messages that connections carry.

mod answers;
mod earlier;
mod malformed;
mod round_trip;
mod samples;
