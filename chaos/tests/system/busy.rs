//! One small trial of `bench busy`. It needs root.

use std::process::Command;

use regent_chaos::cluster::emulated_network::EmulatedNetwork;
use regent_chaos::cluster::processes::printed;
use regent_chaos::cluster::topology::RoundTrips;
use regent_test_support::skip;

#[test]
fn a_failover_under_load_is_measured() {
    let _alone = crate::alone();
    if let Err(why) = EmulatedNetwork::start(RoundTrips::USUAL, 0) {
        assert!(why.is_not_allowed(), "{why}");
        return skip(&why.to_string());
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    // TCP BBR remembers the setup's short links for 10 s. Until then, the lag can exceed the WAL buffer.
    let args = "bench busy --case behind --trials 1 --sessions 4 --pool-size 4 --scale 1 --warm-up 12 --json";
    let mut command = Command::new(env!("CARGO_BIN_EXE_regent-chaos"));
    let output = command.args(args.split(' ')).arg(file.path()).output().unwrap();
    let text = printed(&output);
    assert!(output.status.success(), "{text}");
    for step in ["majority", "new timeline", "gate open", "proxy us-west", "slowest session eu-west"] {
        assert!(text.contains(step), "{step}: {text}");
    }
    let json: serde_json::Value = serde_json::from_reader(file).unwrap();
    let trial = &json["figures"][0]["trials"][0];
    // No failover is faster than the lease.
    for figure in ["first_commit_ms", "median_session_ms", "slowest_session_ms"] {
        assert!(trial[figure].as_f64().unwrap() > 250.0, "{figure}: {text}");
    }
    assert!(trial["behind_bytes"].as_u64().unwrap() > 0, "{text}");
    assert_eq!(trial["discarded_commits"], 0, "{text}");
    assert!(trial["in_doubt"].as_u64().unwrap() > 0, "{text}");
}
