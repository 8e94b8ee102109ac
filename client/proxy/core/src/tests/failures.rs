use super::sessions::{answer, output, send};
use crate::frame::{message, query};
use crate::notice::Notice;
use crate::position::Position;
use crate::session::{Admission, Gate, Next, Outcome, Session};
use crate::statements::Texts;
use crate::{Side, Tier};

const OPEN: Admission = Admission { is_open: true, position: None, shown: None };

fn session() -> Session {
    Session::new(Tier::Strong, Texts::default(), false)
}

fn parse(sql: &str) -> Vec<u8> {
    message(b'P', &[b"\0", sql.as_bytes(), b"\0\0\0"])
}

fn extended(sql: &str) -> Vec<u8> {
    [parse(sql), message(b'B', &[&[0; 8]]), message(b'E', &[&[0; 5]])].concat()
}

fn synced(messages: &[Vec<u8>]) -> Vec<u8> {
    [messages.concat(), message(b'S', &[])].concat()
}

/// Returns whether these bytes have asked for a server, which they do not get.
fn time_out(session: &mut Session, bytes: &[u8]) -> bool {
    session.from_client.push(bytes);
    let is_routed = matches!(session.forward(OPEN), Ok(Next::Route(_)));
    if is_routed {
        session.reject(&Notice::unavailable("")).unwrap();
    }
    is_routed
}

#[test]
pub fn nothing_commits_behind_a_failed_begin_however_it_is_split() {
    for begin in [
        query("BEGIN"),
        query("/* ; */ start transaction isolation level serializable;"),
        query("SET x = 1; BEGIN WORK"),
        synced(&[extended("begin")]),
        synced(&[parse("begin")]),
        synced(&[extended("SET x = 1"), message(b'H', &[]), extended("begin")]),
    ] {
        let bytes = [begin, query("INSERT"), synced(&[extended("INSERT")]), query("COMMIT")].concat();
        for split in 0..=bytes.len() {
            let mut session = session();
            let (first, rest) = bytes.split_at(split);
            if time_out(&mut session, first) {
                send(&mut session, rest);
            } else {
                time_out(&mut session, rest);
                send(&mut session, &[]);
            }
            assert_eq!(
                output(&mut session),
                "57P03 ZE 40001 ZE 40001 ZE 40001 ZI",
                "{}",
                first.escape_ascii()
            );
            assert!(session.to_server.is_empty());
        }
    }
}

#[test]
fn a_failed_begin_lasts_until_the_client_ends_or_repeats_it() {
    for (bytes, expected, is_sent) in [
        (query("ROLLBACK"), "C ZI", false),
        (query("END"), "40001 ZI", false),
        (query("COMMIT AND CHAIN"), "40001 ZE", false),
        (query("INSERT; BEGIN"), "40001 ZE", false),
        (synced(&[parse("BEGIN")]), "1 ZE", false),
        (query("BEGIN"), "", true),
        (query("BEGIN; INSERT"), "", true),
        (synced(&[extended("BEGIN"), extended("INSERT")]), "", true),
    ] {
        let mut session = session();
        time_out(&mut session, &query("BEGIN"));
        output(&mut session);
        send(&mut session, &bytes);
        assert_eq!((&*output(&mut session), !session.to_server.is_empty()), (expected, is_sent));
    }
}

#[test]
pub fn nothing_that_is_pipelined_behind_a_failed_setting_runs() {
    let insert = query("INSERT");
    for first in ["SET ROLE a", "SELECT choose_tenant(1)"] {
        let mut session = session();
        time_out(&mut session, &[&query(first), &insert, &insert[..7]].concat());
        send(&mut session, &[]);
        send(&mut session, &insert[7..]);
        assert_eq!(output(&mut session), "57P03 ZI 57P03 ZI 57P03 ZI");
        send(&mut session, &insert);
        assert_eq!(*session.to_server, insert[..]);
    }
    for (first, is_fatal) in
        [("SET ROLE a", true), ("SELECT set_config('a.b', '', false)", true), ("INSERT", false)]
    {
        let mut session = session();
        time_out(&mut session, &[query(first), insert.repeat(1000)].concat());
        assert_eq!(session.forward(OPEN).is_err(), is_fatal, "{first}");
        assert!(session.to_server.is_empty());
    }

    let mut session = session();
    session.from_client.push(&query("SET ROLE a"));
    session.attach(Side::Primary, 1, Gate::Reports);
    session.admit();
    session.forward(Admission { position: Some(Position::default()), ..OPEN }).unwrap();
    session.from_client.push(&insert);
    session.lose().unwrap();
    session.recover(Outcome::Absent, Some(Notice::rolled_back())).unwrap();
    send(&mut session, &[]);
    assert_eq!(output(&mut session), "40001 ZI 40001 ZI");
}

#[test]
fn a_write_waits_for_a_begin_that_the_gate_can_still_prevent() {
    let mut session = session();
    let first = query("SELECT 1; BEGIN");
    send(&mut session, &[first.clone(), query("INSERT")].concat());
    assert_eq!(*session.to_server, first[..]);
    answer(&mut session, &[(b'E', "VERROR\0C25006\0Rrequire_lease\0\0")]);
    session.pin("a test");
    answer(&mut session, &[(b'Z', "I")]);
    send(&mut session, &[]);
    assert_eq!(output(&mut session), "40001 ZE 40001 ZE");
}
