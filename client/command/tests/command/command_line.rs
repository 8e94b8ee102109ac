//! Wrong command lines and failed calls: each has its exit code and a message.

use super::cluster::{healthy, node_with};
use super::fake::Script;
use super::fixture::{PLAIN, regent, regent_at, regent_within};
use regent_command::Exit;
use tonic::Status;

#[tokio::test]
async fn each_kind_of_error_has_its_exit_code_and_one_line() {
    let table = [
        (Status::not_found("no group odrers: known are orders"), Exit::NotFound, "known are orders"),
        (Status::already_exists("group orders exists already"), Exit::Refused, "exists already"),
        (
            Status::invalid_argument("ttl must be between 50 and 60000 ms, got 1 ms"),
            Exit::Usage,
            "50 and 60000",
        ),
        (Status::failed_precondition("orders-eu-west lags"), Exit::Refused, "lags"),
        (Status::aborted("orders is in transition; ask again"), Exit::Open, "give it more time"),
        (Status::internal("line one\nline two"), Exit::Open, "see its log"),
        (Status::deadline_exceeded("late"), Exit::Open, "look at the status"),
        (Status::permission_denied("not for you"), Exit::Refused, "not for you"),
    ];
    for (status, exit, words) in table {
        let node = node_with(healthy()).await;
        node.inner.lock().unwrap().script.push_back(Script::Say(status.clone()));
        let ran = regent(&node, &["group", "create", "orders"]).await;
        assert_eq!((ran.exit, ran.out.as_str()), (exit, ""), "{status:?}: {}", ran.err);
        assert!(ran.err.starts_with("regent: ") && ran.err.contains(words), "{}", ran.err);
        assert_eq!(ran.err.lines().count(), 1, "{}", ran.err);
    }
    let ran = regent_within("300ms", "127.0.0.1:1", &["status"], PLAIN, "").await;
    assert_eq!(ran.exit, Exit::Unreachable);
    assert!(ran.err.contains("127.0.0.1:1 (") && ran.err.contains("check --endpoints"), "{}", ran.err);
}

#[tokio::test]
async fn endpoints_are_taken_as_people_type_them() {
    let node = node_with(healthy()).await;
    let address = node.endpoint();
    for typed in [format!("{address}, {address}"), format!(" {address},"), format!("http://{address}/")] {
        let ran = regent_at(&typed, &["group", "list"], PLAIN, "").await;
        assert_eq!(ran.exit, Exit::Ok, "{typed}: {}", ran.err);
    }
}

#[tokio::test]
async fn a_wrong_command_line_exits_with_2_and_help_lists_the_codes() {
    for bad in [
        &["frobnicate"][..],
        &["primary"],
        &["primary", "No Such Name"],
        &["status", "-o", "xml"],
        &["status", "--timeout", "0s"],
        &["switchover", "orders", "--wait", "51s"],
        &["restart", "orders-us-east", "--wait", "51s"],
        &["config", "orders", "set", "work_mem"],
        &["config", "set", "work_mem=64MB"],
        &["leader", "transfer", "east"],
        &["electorate", "orders", "1,x"],
    ] {
        let ran = regent_at("127.0.0.1:1", bad, PLAIN, "").await;
        assert_eq!((ran.exit, ran.out.as_str()), (Exit::Usage, ""), "{bad:?}");
        assert!(!ran.err.is_empty());
    }
    let ran = regent_at("no-port", &["status"], PLAIN, "").await;
    ran.expect_message(Exit::Usage, "\"no-port\" is not an address: expected host:port");
    let ran = regent_at(" , ", &["status"], PLAIN, "").await;
    ran.expect_message(Exit::Usage, "no endpoint given");
    let help = regent_at("127.0.0.1:1", &["--help"], PLAIN, "").await;
    assert_eq!(help.exit, Exit::Ok);
    for code in 0..=6 {
        assert!(help.out.contains(&format!("\n  {code}  ")), "{}", help.out);
    }
}
