//! A skip is visible, and fails in CI unless `.ci/allowed-skips` lists the test.

use std::process::Command;

use regent_chaos::cluster::processes::printed;
use regent_test_support::skip;

const TEST: &str = "skips::a_skip_is_shown_and_ci_allows_only_listed_ones";
/// Makes the test skip under this name.
const SKIP_AS: &str = "REGENT_TEST_SKIP_AS";

#[test]
fn a_skip_is_shown_and_ci_allows_only_listed_ones() {
    if let Ok(name) = std::env::var(SKIP_AS) {
        let thread = std::thread::Builder::new().name(name);
        return thread.spawn(|| skip("no reason")).unwrap().join().unwrap();
    }
    let _alone = crate::alone();
    let listed = "link::a_changed_link_starts_at_once_and_another_subscription_waits";
    let unlisted = "link::a_changed_link";
    for (name, ci, is_allowed) in [(unlisted, "", true), (unlisted, "true", false), (listed, "true", true)] {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", TEST]).env(SKIP_AS, name).env("CI", ci).env_remove("RUST_TEST_NOCAPTURE");
        let output = child.output().unwrap();
        let text = printed(&output);
        assert_eq!(output.status.success(), is_allowed, "{text}");
        assert_eq!(text.contains(&format!("skipped: {name}: no reason")), is_allowed, "{text}");
        assert_eq!(text.contains("list it in .ci/allowed-skips"), !is_allowed, "{text}");
    }
}
