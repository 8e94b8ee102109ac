//! `regent migrate` on the test [cluster](crate::cluster): `regent-chaos demo --upgrade` and `regent-chaos migrate`.
//!
//! [`stage`] has a source and a target group, and [`load`] writes to them and accounts for every row.

pub mod demo;
#[cfg(feature = "harness")]
mod faults;
#[cfg(feature = "harness")]
mod import;
pub mod load;
#[cfg(feature = "harness")]
mod regression;
pub mod stage;
#[cfg(feature = "harness")]
mod table;

#[cfg(feature = "harness")]
#[derive(clap::Subcommand)]
pub enum Step {
    /// Measures the copy, a cutover and a rollback with 200 pooled sessions. Exit code 1: a lost row or an error
    Table(table::Args),
    /// Imports a plain server as a role that is not a superuser
    Import(stage::NewVersion),
    /// Repeats migrations, cutovers and rollbacks among random crashes and switchovers
    Faults(faults::Args),
    /// Migrates the database that PostgreSQL's regression suite leaves behind, and compares the dumps
    Regression {
        /// The directory `whole` from deploy/get-regression-files
        suite: std::path::PathBuf,
    },
}

#[cfg(feature = "harness")]
pub async fn run(step: Step) -> anyhow::Result<bool> {
    match step {
        Step::Table(args) => Box::pin(table::run(args)).await?,
        Step::Import(new_version) => Box::pin(import::run(new_version)).await?,
        Step::Faults(args) => Box::pin(faults::run(args)).await?,
        Step::Regression { suite } => Box::pin(regression::run(&suite)).await?,
    }
    Ok(true)
}
