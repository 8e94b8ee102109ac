//! The agent's own configuration: how it is read, checked, and read again.

pub(crate) mod advertised;
pub(crate) mod check;
pub(crate) mod config;
pub(crate) mod reload;
pub(crate) mod replaceable;
