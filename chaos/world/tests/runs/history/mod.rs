//! Tests the history checkers with histories that are known to be good or bad. The checker for reads is also
//! compared with an exhaustive search.

mod linearizable;
mod search;
mod text;
mod watching;
