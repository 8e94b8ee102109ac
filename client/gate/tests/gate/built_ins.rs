//! `builtins.h` says what each volatile function of PostgreSQL leaves in a pooled backend.

use super::*;
use std::collections::BTreeSet;

#[tokio::test]
async fn each_volatile_function_is_classified_once() {
    let names: Vec<&str> = include_str!("../../session/builtins.h").split('"').skip(1).step_by(2).collect();
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());

    let (_server, client) = Server::with_client("").await;
    // What initdb loads from libraries goes by the rule for extensions.
    let volatile = "SELECT DISTINCT proname::text FROM pg_proc WHERE oid < 16384 AND provolatile = 'v' AND probin IS NULL";
    let rows = client.query(volatile, &[]).await.unwrap();
    assert!(rows.len() > 150);
    let missing: Vec<&str> = rows.iter().map(|row| row.get(0)).filter(|name| !names.contains(name)).collect();
    assert_eq!(missing, [""; 0], "read their source, and add them to client/gate/session/builtins.h");
}
