//! `regent plan`: the examples of its page, its files, and a cluster that runs.

use super::cluster::{healthy, node_with, troubled};
use super::fixture::{golden, regent};
use regent_command::Exit;
use regent_proto::v1;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

/// Runs the program itself among the example files. It has no endpoints.
fn run<S: AsRef<std::ffi::OsStr>>(args: impl IntoIterator<Item = S>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_regent"));
    command.args(args).env_clear().current_dir(docs().join("planning")).output().unwrap()
}

#[test]
fn the_examples_of_the_documentation_are_what_the_command_prints() {
    const BEGINS: &str = "```console\n$ ";
    let path = docs().join("planning.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let mut parts = page.split(BEGINS);
    let mut made = parts.next().unwrap().to_owned();
    for part in parts {
        let (line, rest) = (part.lines().next().unwrap(), &part[part.find("```").unwrap()..]);
        let words = shlex::split(line).unwrap();
        let printed = match words[0].as_str() {
            "cat" => std::fs::read_to_string(docs().join("planning").join(&words[1])).unwrap(),
            _ => {
                let output = run(&words[1..]);
                assert!(
                    matches!(output.status.code(), Some(0 | 1)) && output.stderr.is_empty(),
                    "{line}: {output:?}"
                );
                String::from_utf8(output.stdout).unwrap()
            }
        };
        // A comment below an example names the section before which it ends.
        let end = rest.split_once("<!-- until ").filter(|(before, _)| before.trim() == "```");
        let end = end
            .map(|(_, title)| printed.find(&format!("\n{}", title.split(" -->").next().unwrap())).unwrap());
        let shown = end.map_or(printed.clone(), |end| format!("{}...\n", &printed[..end]));
        made += &format!("{BEGINS}{line}\n{shown}{rest}");
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &made).unwrap();
    } else {
        assert_eq!(made, page, "docs/planning.md differs; UPDATE_GOLDEN=1 writes it anew");
    }
    assert!(made.matches(BEGINS).count() >= 6);
}

#[test]
fn each_use_ends_with_its_code() {
    let dir = tempfile::tempdir().unwrap();
    let [page, wrong, prices] =
        ["plan.html", "wrong.toml", "ours.csv"].map(|name| dir.path().join(name).display().to_string());
    std::fs::write(&wrong, "clod = \"aws\"\n[[group]]\nname = \"g\"\ncpus = \"many\"\n").unwrap();
    std::fs::write(&prices, "cloud,region,item,usd\naws,us-east-1,instance-4cpu-16gb,1000\n").unwrap();
    let table: [(&[&str], i32, &str); 18] = [
        (&["phase-b.toml", "--html", &page], 0, "rto 1 s"),
        (&["phase-b.toml", "--prices", &prices], 1, "missed"),
        (&["phase-b.toml", "-o", "yaml"], 0, "gap_most_ms: 554.15"),
        (&["phase-a.toml", "-o", "json"], 1, "\"stop\": \"no_majority\""),
        (&["phase-a.toml", "phase-b.toml"], 1, "Designs"),
        (&["--example"], 0, "[[group]]"),
        (&["--example", "phase-b"], 0, "mode = \"union\""),
        (&["--example", "phase-d"], 2, "phase-a, phase-b, phase-c"),
        (&["--data", "sources"], 0, "public domain"),
        (&["phase-b.toml", "--what-if", "mode union", "--all"], 0, "regent union create orders"),
        (&["--data", "rtt"], 0, "aws,us-east-1,us-west-2,"),
        (&[], 2, "FILE"),
        (&["nowhere.toml"], 2, "cannot read nowhere.toml"),
        (&[&wrong], 2, "did you mean cloud?"),
        (&[&wrong], 2, "\nregent: "),
        (&[&wrong, "--html", &wrong], 2, "give the page another name"),
        (&["phase-a.toml", "phase-b.toml", "--compare"], 2, "take one file"),
        (&["--from-cluster"], 2, "use --endpoints"),
    ];
    for (args, code, words) in table {
        let output = run(["plan"].iter().chain(args));
        let text = String::from_utf8_lossy(if code == 2 { &output.stderr } else { &output.stdout });
        assert!(output.status.code() == Some(code) && text.contains(words), "{args:?}: {output:?}");
    }
    assert!(std::fs::read_to_string(page).unwrap().contains("data-lose=\"us-east-1\""));
}

/// With round trips of 60, 80 and 140 ms.
fn measured(mut status: v1::Status) -> v1::Status {
    let table = [
        ("us-east", [300, 60_000, 80_000]),
        ("us-west", [60_000, 300, 140_000]),
        ("eu-west", [80_000, 140_000, 300]),
    ];
    let trips = table.into_iter().flat_map(|(region, trips)| {
        (1..).zip(trips).map(move |(witness, rtt_us)| v1::RoundTrip {
            instance: format!("orders-{region}"),
            witness,
            rtt_us,
        })
    });
    status.groups[0].round_trips = Some(v1::RoundTrips { round_trips: trips.collect() });
    status
}

#[tokio::test]
async fn a_cluster_is_planned_as_it_is_now() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("prices.toml").display().to_string();
    let places = ["us-east", "us-west", "eu-west"]
        .map(|name| format!("[[region]]\nname = \"{name}\"\ninstance = 100\n"));
    std::fs::write(
        &file,
        format!(
            "[aims]\nrto = \"1s\"\n[[group]]\nname = \"orders\"\nwrites = \"2MB/s\"\n{}",
            places.concat()
        ),
    )
    .unwrap();
    let (well, ill, old) =
        tokio::join!(node_with(measured(healthy())), node_with(measured(troubled())), node_with(healthy()));
    let (with_file, write) = (["plan", "--from-cluster", &file], ["plan", "--from-cluster", "--write"]);
    let (planned, written, stopped, refused) = tokio::join!(
        regent(&well, &with_file),
        regent(&well, &write),
        regent(&ill, &with_file),
        regent(&old, &write)
    );
    assert_eq!(
        [planned.exit, written.exit, stopped.exit, refused.exit],
        [Exit::Ok, Exit::Ok, Exit::Unwell, Exit::Refused]
    );
    golden("plan-cluster.txt", &planned.out);
    golden("plan-cluster.toml", &written.out);
    assert!(stopped.out.contains("writes are stopped: there is no primary with a lease"), "{}", stopped.out);
    assert!(refused.err.contains("node 1 is of an earlier release"), "{}", refused.err);
}

#[tokio::test]
async fn what_does_not_hold_now_is_not_promised() {
    type Change = fn(&mut v1::GroupStatus);
    let table: [(Change, &str); 4] = [
        (|status| status.instances[1].why_not = "lags".into(), "no limit"),
        (
            |status| status.instances[1..].iter_mut().for_each(|standby| standby.streaming = false),
            "everything",
        ),
        (|status| status.group.as_mut().unwrap().terms.as_mut().unwrap().mode = "sync 1".into(), "32 MiB"),
        (
            |status| status.problems = Some(v1::Problems { problems: vec![commits_wait()] }),
            "writes are stopped: no standby confirms",
        ),
    ];
    let runs = table.map(async |(change, expected)| {
        let mut status = measured(healthy());
        change(&mut status.groups[0]);
        let ran = regent(&node_with(status).await, &["plan", "--from-cluster"]).await;
        assert!(ran.out.contains(expected), "{expected}: {}{}", ran.out, ran.err);
    });
    futures::future::join_all(runs).await;
}

#[tokio::test]
async fn the_node_says_whether_a_standby_outside_the_succession_counts() {
    let runs = [true, false].map(async |spare| {
        let mut status = measured(healthy());
        let orders = &mut status.groups[0];
        orders.group.as_mut().unwrap().terms.as_mut().unwrap().mode = "sync 1".into();
        orders.instances[2].spare = spare;
        let plan = regent(&node_with(status).await, &["plan", "--from-cluster"]).await.out;
        assert!(
            plan.contains("us-west") && plan.contains("none: no standby confirms commits") != spare,
            "{plan}"
        );
    });
    futures::future::join_all(runs).await;
}

fn commits_wait() -> v1::Problem {
    v1::Problem { kind: "commits_wait".into(), text: "commits wait".into(), ..Default::default() }
}
