//! The authority in a directory of its own.
#![allow(clippy::unwrap_used)] // in a test, an unwrap is an assertion

use regent_pki::{Authority, Names, PkiError, State};
use regent_proto::transport::{Holder, Identity};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use time::{Duration, OffsetDateTime};

const YEAR: Duration = Duration::days(365);

fn holder(text: &str) -> Holder {
    format!("spiffe://shop/{text}").parse::<Identity>().unwrap().holder
}

fn states(authority: &Authority) -> Vec<(String, State)> {
    authority.list().unwrap().into_iter().map(|one| (one.name, one.state)).collect()
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_certificate_has_all_names_and_only_its_owner_reads_the_key() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(&dir.path().join("pki"), "shop").unwrap();
    let names =
        Names { hosts: vec!["db.east".into(), "10.1.0.20".into(), "fd00::5".into()], common_name: None };
    let made = authority.issue(holder("agent/east/orders/a"), &names, YEAR).unwrap();
    assert_eq!((made.name.as_str(), made.common_name.as_str()), ("agent.orders.a", "db.east"));
    assert_eq!(made.hosts, names.hosts);
    assert_eq!(made.identity.to_string(), "spiffe://shop/agent/east/orders/a");
    let now = OffsetDateTime::now_utc();
    assert!(made.valid_from < now - Duration::hours(23), "clocks may be slow");
    let (certificate, key) = authority.files(&made.name);
    assert_eq!((mode(&key), mode(&dir.path().join("pki/ca.key")), mode(&certificate)), (0o600, 0o600, 0o644));
    assert_eq!(mode(&dir.path().join("pki")), 0o700);
}

#[test]
fn what_was_issued_can_be_renewed_and_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("pki");
    Authority::init(&place, "shop").unwrap();
    let authority = Authority::open(&place).unwrap();
    assert_eq!(authority.cluster(), "shop");
    authority.issue(holder("node/east/1"), &Names::default(), YEAR).unwrap();
    authority.issue(holder("admin/alice"), &Names::default(), Duration::seconds(-1)).unwrap();
    assert!(matches!(
        authority.issue(holder("node/west/1"), &Names::default(), YEAR),
        Err(PkiError::Issued { .. })
    ));

    let key = std::fs::read(authority.files("node.1").1).unwrap();
    let first = authority.list().unwrap().remove(1);
    let renewed = authority.renew("node.1", YEAR, false).unwrap();
    assert_ne!(renewed.serial, first.serial);
    assert_eq!(std::fs::read(authority.files("node.1").1).unwrap(), key);
    authority.renew("node.1", YEAR, true).unwrap();
    assert_ne!(std::fs::read(authority.files("node.1").1).unwrap(), key);
    let node = |state| ("node.1".to_owned(), state);
    let admin = ("admin.alice".to_owned(), State::Expired);
    let mut now = states(&authority);
    now.sort();
    let expected = [admin.clone(), node(State::Valid), node(State::Replaced), node(State::Replaced)];
    assert_eq!(now, expected);

    assert_eq!(authority.revoke("node.1", true).unwrap(), 2);
    assert_eq!(authority.revoke("node.1", true).unwrap(), 0);
    assert_eq!(authority.revoke("node.1", false).unwrap(), 1);
    let mut now = states(&authority);
    now.sort();
    assert_eq!(now, [admin, node(State::Revoked), node(State::Revoked), node(State::Revoked)]);
    assert!(matches!(authority.renew("node.1", YEAR, false), Err(PkiError::Revoked { .. })));
    assert!(authority.issue(holder("node/east/1"), &Names::default(), YEAR).is_ok());
}

/// Otherwise `revoke --replaced` would revoke the certificate in use.
#[test]
fn a_certificate_counts_as_the_newest_when_its_files_were_moved_away() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(&dir.path().join("pki"), "shop").unwrap();
    let made = authority.issue(holder("node/east/1"), &Names::default(), YEAR).unwrap();
    let (certificate, key) = authority.files("node.1");
    std::fs::remove_file(&certificate).unwrap();
    std::fs::remove_file(&key).unwrap();
    assert_eq!(states(&authority), [("node.1".to_owned(), State::Valid)]);
    assert_eq!(authority.revoke("node.1", true).unwrap(), 0);
    assert_ne!(authority.renew("node.1", YEAR, false).unwrap().serial, made.serial);
    assert!(certificate.exists() && !key.exists(), "the key stays the same");
    assert_eq!(authority.revoke("node.1", true).unwrap(), 1);
}

#[test]
fn a_damaged_certificate_stops_nothing_and_can_be_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(dir.path(), "shop").unwrap();
    let damage = |name: &str| {
        let path = dir.path().join("issued").join(name);
        std::fs::write(&path, b"\xff").unwrap();
        path.display().to_string()
    };
    let advice = || {
        let all = authority.damaged().unwrap();
        all.iter().map(|error| error.to_string()).collect::<Vec<_>>().join("\n")
    };
    let first = authority.issue(holder("node/east/1"), &Names::default(), YEAR).unwrap();
    authority.renew("node.1", YEAR, false).unwrap();
    authority.issue(holder("node/west/2"), &Names::default(), YEAR).unwrap();

    let replaced = damage(&format!("node.1.{}.pem", first.serial));
    let said = advice();
    assert!(said.starts_with(&replaced) && said.contains("regent pki revoke node.1 --replaced"), "{said}");
    assert_eq!(authority.list().unwrap().len(), 2);
    authority.renew("node.2", YEAR, false).unwrap();
    let newest = authority.renew("node.1", YEAR, false).unwrap();
    assert_eq!(authority.revoke("node.1", true).unwrap(), 2);
    assert!(advice().is_empty());

    let used = damage(&format!("node.1.{}.pem", newest.serial));
    let certificate = authority.files("node.1").0;
    let copy = format!("copy {} over it", certificate.display());
    for expected in [copy.as_str(), "run `regent pki revoke node.1`"] {
        let said = advice();
        assert!(said.starts_with(&used) && said.ends_with(expected), "{said}");
        assert_eq!(authority.renew("node.1", YEAR, false).unwrap_err().to_string(), said);
        let again = authority.issue(holder("node/east/1"), &Names::default(), YEAR);
        assert_eq!(again.unwrap_err().to_string(), said);
        assert_eq!(authority.revoke("node.1", true).unwrap(), 0, "it may be in use");
        let _ = std::fs::remove_file(&certificate);
    }
    assert_eq!(authority.revoke("node.1", false).unwrap(), 1);
    assert!(advice().is_empty());
    authority.issue(holder("node/east/1"), &Names::default(), YEAR).unwrap();

    damage("node.1.copy.pem");
    assert!(advice().ends_with("or remove it"));
}

#[test]
fn names_are_checked_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(dir.path(), "shop").unwrap();
    let (label, name) = ("a".repeat(63), "é".repeat(64));
    let hosts = |host: &str| Names { hosts: vec!["db.east".into(), host.into()], common_name: None };
    let common = |name: &str| Names { hosts: Vec::new(), common_name: Some(name.into()) };

    let files = || std::fs::read_dir(dir.path()).unwrap().count();
    let before = files();
    for (subject, names) in [
        ("reader/a", hosts("")),
        ("reader/a", hosts("a b")),
        ("reader/a", hosts("a..b")),
        ("reader/a", hosts("db.east.")),
        ("reader/a", hosts("-db.east")),
        ("reader/a", hosts("db.*.east")),
        ("reader/a", hosts("bücher.example")),
        ("reader/a", hosts("10.1.0.300")),
        ("reader/a", hosts("10.1.0.3:5432")),
        ("reader/a", hosts(&format!("{label}a.east"))),
        ("reader/a", hosts(&[label.as_str(); 4].join("."))),
        ("reader/a", common("")),
        ("reader/a", common("a\nb")),
        ("reader/a", common(&format!("{name}é"))),
        ("reader/.", Names::default()),
        ("admin/..", Names::default()),
    ] {
        assert!(authority.issue(holder(subject), &names, YEAR).is_err(), "{subject} {names:?}");
        assert_eq!(files(), before, "{subject} {names:?}");
    }

    let good =
        ["localhost", "db_1", "*.east", "1.example", "xn--bcher-kva.example", "10.1.0.3", "fd00::5", &label];
    for (number, names) in good.map(hosts).into_iter().chain([common(&name)]).enumerate() {
        let made = authority.issue(holder(&format!("reader/{number}..")), &names, YEAR).unwrap();
        assert_eq!(made.hosts, names.hosts);
    }
}

#[test]
fn an_interrupted_init_can_be_finished() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    Authority::init(dir.path(), "shop").unwrap();
    let key = std::fs::read(path("ca.key")).unwrap();
    for lost in [&["ca.pem"][..], &["ca.pem", "revoked.pem"]] {
        lost.iter().for_each(|name| std::fs::remove_file(path(name)).unwrap());
        assert!(matches!(Authority::open(dir.path()), Err(PkiError::Interrupted { .. })), "{lost:?}");
        Authority::init(dir.path(), "shop").unwrap();
        assert_eq!(std::fs::read(path("ca.key")).unwrap(), key);
        assert!(Authority::open(dir.path()).unwrap().list().unwrap().is_empty(), "{lost:?}");
    }

    let authority = Authority::open(dir.path()).unwrap();
    authority.issue(holder("node/east/1"), &Names::default(), YEAR).unwrap();
    std::fs::remove_file(path("ca.pem")).unwrap();
    assert!(Authority::open(dir.path()).err().unwrap().to_string().contains("tls_ca"));
    assert!(matches!(Authority::init(dir.path(), "shop"), Err(PkiError::Exists { .. })));
}

#[test]
fn a_key_of_another_authority_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let [one, other] = ["one", "other"].map(|name| dir.path().join(name));
    for place in [&one, &other] {
        Authority::init(place, "shop").unwrap();
    }
    std::fs::copy(other.join("ca.key"), one.join("ca.key")).unwrap();
    assert!(matches!(Authority::open(&one), Err(PkiError::OtherKey { .. })));
}

#[test]
fn an_error_says_what_to_do() {
    let dir = tempfile::tempdir().unwrap();
    let said = |error: PkiError| error.to_string();
    assert!(said(Authority::open(dir.path()).err().unwrap()).contains("regent pki init"));
    assert!(said(Authority::init(dir.path(), "Shop").err().unwrap()).starts_with("cluster name \"Shop\""));
    let authority = Authority::init(dir.path(), "shop").unwrap();
    assert!(said(Authority::init(dir.path(), "shop").err().unwrap()).contains("exists already"));
    assert!(said(authority.revoke("node.2", false).unwrap_err()).contains("none was issued yet"));
    authority.issue(holder("node/east/1"), &Names::default(), YEAR).unwrap();
    assert!(said(authority.revoke("node.2", false).unwrap_err()).contains("known are node.1"));
    let names = Names { hosts: vec!["a b".into()], common_name: None };
    assert!(said(authority.issue(holder("node/east/2"), &names, YEAR).unwrap_err()).contains("\"a b\""));

    let no_directory = said(Authority::open(&authority.ca()).err().unwrap());
    assert!(!no_directory.contains("regent pki init"), "{no_directory}");
    for (file, problem, expected) in [
        ("ca.pem", ErrorKind::NotFound, "where it is tls_ca"),
        ("revoked.pem", ErrorKind::NotFound, "where it is tls_revoked"),
        ("ca.key", ErrorKind::NotFound, "from your backup"),
        ("ca.pem", ErrorKind::PermissionDenied, "as the owner of the directory"),
        ("ca.pem", ErrorKind::StorageFull, "run the command again"),
    ] {
        let error = said(PkiError::File { path: file.into(), source: problem.into() });
        assert!(error.starts_with(file) && error.contains(expected), "{error}");
    }
}

#[test]
fn a_certificate_is_due_in_its_last_third_and_its_renewal_lasts_as_long() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::init(dir.path(), "shop").unwrap();
    let old = authority.issue(holder("admin/alice"), &Names::default(), Duration::days(3)).unwrap();
    let due = [-25, -23, 1000].map(|hours| old.is_due(old.expires + Duration::hours(hours)));
    assert_eq!(due, [false, true, true]);
    let new = authority.renew_for(&old, Vec::new()).unwrap();
    assert_eq!(new.expires - new.valid_from, old.expires - old.valid_from);
}
