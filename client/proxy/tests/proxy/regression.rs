//! PostgreSQL's own regression suite through a pool.

use crate::lab::*;
use crate::server::pg_bin;
use regent_proxy::Proxy;
use std::collections::BTreeSet;
use tokio::process::Command;

#[tokio::test]
#[ignore = "needs PostgreSQL's source: deploy/test regression"]
async fn the_regression_suite_differs_only_as_the_manual_says() {
    let source = std::env::var("REGENT_TEST_REGRESSION").unwrap();
    let mut lab = Lab::start(&[]).await;
    // One test expects that no rule has an error, as that for TLS has here.
    std::fs::write(lab.servers[0].dir.path().join("data/pg_hba.conf"), "local all all trust\n").unwrap();
    lab.proxy = Proxy::start(config("pool_size = 8", "hold = '5m'")).unwrap();
    lab.introduce(&lab.proxy).await;
    let library = Command::new(pg_bin("pg_config")).arg("--pkglibdir").output().await.unwrap().stdout;
    let output = Command::new(
        String::from_utf8(library).unwrap().trim().to_owned() + "/pgxs/src/test/regress/pg_regress",
    )
    .args(["--host=127.0.0.1", "--user=postgres", "--schedule=parallel_schedule", "--dlpath=."])
    .arg(format!("--port={}", lab.port(STRONG).port()))
    .arg(format!("--bindir={}", pg_bin("psql").parent().unwrap().display()))
    .current_dir(&source)
    .output()
    .await
    .unwrap();
    let report = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("{report}{}", std::fs::read_to_string(source + "/regression.diffs").unwrap_or_default());
    assert!(report.matches("... ok").count() > 200);

    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/pooling.md")).unwrap();
    let list = manual.lines().find(|line| line.contains("regression suite")).unwrap();
    let permitted: BTreeSet<_> = list.split('`').skip(1).step_by(2).collect();
    let failed = report.lines().filter_map(|line| line.split_once("... FAILED")?.0.split_whitespace().last());
    assert_eq!(failed.filter(|name| !permitted.contains(name)).collect::<Vec<_>>(), [""; 0]);
}
