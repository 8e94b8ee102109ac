//! The tables of rights are complete, and the documentation has the same ones.

use prost::Message;
use prost_types::FileDescriptorSet;
use regent_proto::rights::*;
use std::collections::BTreeSet;

/// The RPCs of a set of descriptors.
fn served(descriptors: &[u8]) -> Vec<String> {
    let files = FileDescriptorSet::decode(descriptors).unwrap().file;
    let mut all = Vec::new();
    for file in files {
        for service in &file.service {
            let name = |method: &prost_types::MethodDescriptorProto| {
                format!("{}.{}/{}", file.package(), service.name(), method.name())
            };
            all.extend(service.method.iter().map(name));
        }
    }
    all
}

#[test]
fn every_rpc_has_one_row_and_every_row_an_rpc() {
    let mut expected: BTreeSet<String> = served(regent_proto::DESCRIPTORS).into_iter().collect();
    expected.extend(served(tonic_health::pb::FILE_DESCRIPTOR_SET));
    expected.insert("grpc.reflection.v1.ServerReflection/ServerReflectionInfo".to_owned());
    let rows: BTreeSet<String> = TABLE.iter().map(|(rpc, _)| (*rpc).to_owned()).collect();
    assert_eq!(rows, expected, "rights.rs needs a row for each RPC: say which roles may use it");
    assert_eq!(rows.len(), TABLE.len(), "an RPC has two rows");
}

#[test]
fn a_refusal_can_name_the_roles_that_an_rpc_needs() {
    for (rpc, expected) in [
        ("regent.v1.Admin/CreateGroup", "admin"),
        ("regent.v1.Admin/Switchover", "operator or admin"),
        ("regent.v1.Witness/Attend", "agent"),
        ("regent.v1.Revocations/GetNewer", "node or agent or reader"),
    ] {
        assert_eq!(allowed_roles(rights(rpc).unwrap()), expected, "{rpc}");
    }
}

#[test]
fn calls_for_leases_raft_and_revocations_are_between_processes() {
    let service = |(rpc, _): &(&'static str, [Right; 5])| rpc.split('/').next().unwrap();
    let (between, others): (Vec<_>, Vec<_>) = TABLE.iter().partition(|(rpc, _)| is_between_processes(rpc));
    let between: BTreeSet<&str> = between.into_iter().map(service).collect();
    let expected = ["regent.raft.v1.Raft", "regent.v1.Revocations", "regent.v1.Witness"];
    assert_eq!(between, BTreeSet::from(expected));
    assert!(others.into_iter().map(service).all(|other| !between.contains(other)));
}

fn word(right: Right) -> &'static str {
    match right {
        Right::No => "",
        Right::Own => "own group",
        Right::All => "yes",
    }
}

#[test]
fn every_path_has_one_row() {
    let rows: BTreeSet<(Server, &str)> = PATHS.iter().map(|(server, path, _)| (*server, *path)).collect();
    assert_eq!(rows.len(), PATHS.len(), "a path has two rows");
    for (path, expected) in
        [("/", Some("/")), ("/primary/", Some("/primary")), ("/events", None), ("/Primary", None)]
    {
        assert_eq!(path_rights(Server::Agent, path).map(|(row, _)| row), expected, "{path}");
    }
}

#[test]
fn the_documentation_has_the_same_table() {
    let mut table = format!("| RPC | {} |\n|---|{}\n", ROLES.join(" | "), "---|".repeat(ROLES.len()));
    for (rpc, rights) in &TABLE {
        let words = rights.map(word);
        table += &format!("| `{rpc}` | {} |\n", words.join(" | "));
    }
    table += &format!("\n| path of HTTP | without a certificate | {} |\n", ROLES.join(" | "));
    table += &format!("|---|---|{}\n", "---|".repeat(ROLES.len()));
    for rows in PATHS.chunk_by(|one, other| (one.0, one.2) == (other.0, other.2)) {
        let (server, _, rights) = rows[0];
        let paths: Vec<String> = rows.iter().map(|(_, path, _)| format!("`{path}`")).collect();
        let program = format!("{server:?}").to_lowercase();
        let anonymous = if rights.is_none() { "yes" } else { "with a token" };
        let words = rights.unwrap_or([Right::All; 5]).map(word).join(" | ");
        table += &format!("| {program}: {} | {anonymous} | {words} |\n", paths.join(", "));
    }
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/security.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let (begin, end) = ("<!-- rights -->\n", "<!-- end of rights -->");
    let (before, rest) =
        page.split_once(begin).expect("docs/internals/security.md marks the place of the table");
    let (present, after) = rest.split_once(end).expect("and its end");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&file, format!("{before}{begin}{table}{end}{after}")).unwrap();
    } else {
        assert_eq!(present, table, "UPDATE_GOLDEN=1 writes the table anew");
    }
}
