//! The version, which all programs of one build share.

/// For example `0.2.0`.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The commit of a release build, `unknown` outside of a repository, and `dev` in a development build. Setting
/// `REGENT_BUILD_COMMIT` for the build overrides all three.
pub const COMMIT: &str = env!("BUILD_COMMIT");

/// For `--version`: `0.2.0 (a3fe8344)`.
pub const FULL: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BUILD_COMMIT"), ")");
