//! Follows the primary of a group, and prints the group's problems at each change:
//!
//! ```text
//! cargo run -p regent-client --example watch -- orders 127.0.0.1:7400
//! ```

use futures::StreamExt;
use regent_client::{Assignment, Client, Degree, Event, GroupName};
use std::error::Error;
use std::process::ExitCode;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = watch().await else { return ExitCode::SUCCESS };
    eprintln!("watch: {error}");
    ExitCode::FAILURE
}

async fn watch() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let group: GroupName = arguments.next().ok_or("usage: watch GROUP HOST:PORT...")?.parse()?;
    let client = Client::new(arguments)?;
    let mut events = client.watch_writable([group]);
    while let Some(event) = events.next().await {
        match event? {
            Event::Present(assignment) | Event::Changed { assignment, .. } => show(&client, assignment).await,
            // The watch reconnects by itself, and then delivers the missed changes.
            Event::Lost { tried } => tried.iter().for_each(|node| eprintln!("cannot reach {node}")),
            _ => {}
        }
    }
    Ok(())
}

async fn show(client: &Client, assignment: Assignment) {
    match assignment.primary {
        Some(primary) => println!("epoch {}: {} at {}", assignment.epoch, primary.instance, primary.address),
        None => println!("no primary yet"),
    }
    let status = match client.status(&[assignment.group]).await {
        Ok(status) => status,
        Err(error) => return eprintln!("no status: {error}"),
    };
    let problems = status.groups.iter().flat_map(|group| &group.problems);
    for problem in problems.filter(|problem| problem.degree == Degree::Problem) {
        println!("  {}: {}", problem.kind, problem.in_words());
    }
}
