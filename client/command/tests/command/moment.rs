//! The spellings of a time. As a unit test, this would compile the whole library a second time.

#[path = "../../src/moment.rs"]
mod source;

use source::parse;

#[test]
fn moments_in_all_spellings() {
    let now = humantime::parse_rfc3339("2026-03-01T02:30:00Z").unwrap();
    let table = [
        ("03:00", "2026-03-01T03:00:00Z"),
        ("02:30:01", "2026-03-01T02:30:01Z"),
        ("02:30", "2026-03-02T02:30:00Z"),
        ("2026-03-01T03:00:00Z", "2026-03-01T03:00:00Z"),
        ("2026-03-01T04:00:00+01:00", "2026-03-01T03:00:00Z"),
        ("2026-02-28T22:00:00-05:00", "2026-03-01T03:00:00Z"),
    ];
    for (text, utc) in table {
        assert_eq!(parse(text, now).unwrap(), humantime::parse_rfc3339(utc).unwrap(), "{text}");
    }
    for bad in ["", "3:00", "24:00", "03:60", "tomorrow", "2026-03-01", "2026-03-01T03:00:00", "é03:00"] {
        let error = parse(bad, now).unwrap_err();
        assert!(error.contains("HH:MM") && error.contains("UTC"), "{bad}: {error}");
    }
    assert!(parse("2026-03-01T02:00:00Z", now).unwrap_err().contains("is in the past"));
}

#[test]
fn a_recovery_target_needs_a_zone_and_is_sent_in_utc() {
    for text in [
        "2026-03-01T03:00:00.250Z",
        "2026-03-01 04:00:00.25+01",
        "2026-02-28 21:30:00.25-05:30",
        "2026-03-01 03:00:00.25 UTC",
    ] {
        assert_eq!(source::recovery_target(text).as_deref(), Some("2026-03-01 03:00:00.250000+00"), "{text}");
    }
    for text in ["", "noon", "2026-03-01", "2026-03-01 03:00:00", "1970-01-01 00:00:00+01"] {
        assert_eq!(source::recovery_target(text), None, "{text}");
    }
}
