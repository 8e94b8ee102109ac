use crate::frame::{Frame, field, message, query};
use crate::position::Position;
use crate::session::{Admission, Event, Next, Outcome, Refusal, Session};
use crate::statements::Texts;
use crate::{Side, Tier};

fn send(session: &mut Session, bytes: &[u8]) {
    session.from_client.push(bytes);
    let admission = Admission { is_open: true, position: Some(Position::default()) };
    while let Next::Route(_) = session.forward(admission).unwrap() {
        session.attach(Side::Primary, 1, true);
        session.admit();
    }
}

fn answer(session: &mut Session, messages: &[(u8, &str)]) -> Option<Event> {
    session.to_server.clear();
    messages.iter().for_each(|(tag, body)| session.from_server.push(&message(*tag, &[body.as_bytes()])));
    session.receive(true).unwrap()
}

/// The tags that the client gets, with SQLSTATEs for errors and the status for `ReadyForQuery`.
fn output(session: &mut Session) -> String {
    let mut words = Vec::new();
    while let Some(frame) = Frame::of_server(session.output()).unwrap() {
        let word = match frame.tag {
            b'E' => field(frame.body(), b'C').to_vec(),
            b'Z' => [b"Z", frame.body()].concat(),
            tag => vec![tag],
        };
        words.push(String::from_utf8(word).unwrap());
        session.wrote(frame.bytes.len());
    }
    words.join(" ")
}

fn session(is_in_block: bool) -> Session {
    let mut session = Session::new(Tier::Strong, Texts::default(), false);
    send(&mut session, &[message(b'P', &[b"s\0COMMIT\0\0\0"]), message(b'S', &[])].concat());
    answer(&mut session, &[(b'1', ""), (b'Z', if is_in_block { "T" } else { "I" })]);
    output(&mut session);
    session
}

fn prepared_commit() -> Vec<u8> {
    [message(b'B', &[b"\0s\0\0\0\0\0\0\0"]), message(b'E', &[&[0; 5]]), message(b'S', &[])].concat()
}

#[test]
pub fn whatever_may_commit_is_in_doubt() {
    for (is_in_block, bytes, expected) in [
        (true, query("COMMIT"), true),
        (true, prepared_commit(), true),
        (true, query("/* a /* b */ */ -- c\n ;End Work;"), true),
        (true, query("commit and chain"), true),
        (true, query("SELECT ';--'; COMMIT"), true),
        (true, [query("ROLLBACK"), query("INSERT")].concat(), true),
        (true, query("SELECT CASE WHEN a THEN 1 END"), false),
        (true, query("CALL p()"), false),
        (true, query("PREPARE TRANSACTION 'x'"), true),
        (false, query("COMMIT PREPARED 'x'"), true),
        (false, query("SELECT f()"), true),
        (false, query("BEGIN"), false),
        (false, [query("BEGIN nonsense"), query("INSERT")].concat(), true),
    ] {
        let mut session = session(is_in_block);
        send(&mut session, &bytes);
        assert_eq!(session.lose().unwrap().is_some(), expected, "{}", bytes.escape_ascii());
    }
}

#[test]
fn the_client_is_told_what_the_gate_has_found() {
    let committed = Outcome::Committed(Position::default());
    let close = [message(b'C', &[b"Sx\0"]), message(b'S', &[])].concat();
    for (is_in_block, bytes, outcome, expected) in [
        (true, prepared_commit(), committed, "2 C ZI"),
        (true, prepared_commit(), Outcome::Absent, "40001 ZI"),
        (true, [close.clone(), query("COMMIT")].concat(), committed, "3 ZT C ZI"),
        (true, [close, query("COMMIT")].concat(), Outcome::Absent, "3 ZT 40001 ZI"),
        (
            true,
            [query("UPDATE"), query("ROLLBACK TO x"), query("ROLLBACK")].concat(),
            Outcome::Absent,
            "40001 ZE 40001 ZE C ZI",
        ),
        (false, query("INSERT"), committed, "RG002 ZI"),
        (false, query("INSERT"), Outcome::Absent, ""),
        (false, query("CALL p()"), committed, "08007"),
        (false, query("INSERT").repeat(2), committed, "08007"),
    ] {
        let mut session = session(is_in_block);
        send(&mut session, &bytes);
        answer(&mut session, &[(b'C', "not an acknowledgement yet\0")]);
        session.lose().unwrap();
        match session.recover(outcome, None) {
            Ok(()) => send(&mut session, &[]),
            Err(error) => session.end(&error),
        }
        assert_eq!(output(&mut session), expected, "{}", bytes.escape_ascii());
        assert_eq!(
            *session.to_server,
            if expected.is_empty() { bytes } else { Vec::new() }[..],
            "{expected}"
        );
    }
}

#[test]
fn a_statement_whose_rows_have_reached_the_client_does_not_run_again() {
    let mut session = session(false);
    send(&mut session, &query("SELECT"));
    answer(&mut session, &[(b'D', &"x".repeat(20_000)), (b'C', "SELECT 1\0")]);
    session.lose().unwrap();
    session.recover(Outcome::Absent, None).unwrap();
    assert_eq!(output(&mut session), "D 40001 ZI");
    assert!(session.from_client.is_empty());
}

#[test]
pub fn a_refused_statement_runs_again_unless_it_has_committed_a_part() {
    let messages =
        [(b'S', "regent.commit\x001:0/10\0"), (b'E', "VERROR\0C25006\0Rrequire_lease\0\0"), (b'Z', "I")];
    for (is_in_block, messages, event, expected) in [
        (false, &messages[1..], Some(Event::Refused(Refusal::NoLease)), ""),
        (true, &messages[1..], None, "40001 ZI"),
        (false, &messages[..], None, "25006 ZI"),
    ] {
        let mut session = session(is_in_block);
        send(&mut session, &query(if is_in_block { "COMMIT" } else { "CALL p()" }));
        assert_eq!(answer(&mut session, messages), event);
        assert_eq!(output(&mut session), expected);
    }
}

#[test]
fn statement_texts_are_shared_and_bounded() {
    let texts = Texts::default();
    let text = vec![1; 1 << 20];
    assert!(std::sync::Arc::ptr_eq(&texts.keep(&text).unwrap(), &texts.keep(&text).unwrap()));
    let kept: Vec<_> = (0..70).map_while(|byte| texts.keep(&vec![byte; 1 << 20])).collect();
    assert_eq!(kept.len(), 64);
    drop(kept);
    assert!(texts.keep(&text).is_some());
}

#[test]
fn a_rejected_exchange_leaves_a_failed_block_only_if_it_began_one() {
    for (sql, expected) in [
        ("BEGIN", "57P03 ZI"),
        ("SET x = 1; BEGIN; UPDATE", "57P03 ZE"),
        ("DO $$ DECLARE x int; BEGIN x := 1; END $$", "57P03 ZI"),
        ("SELECT ';', start_date", "57P03 ZI"),
    ] {
        let mut session = session(false);
        session.from_client.push(&query(sql));
        session.reject(&crate::notice::Notice::unavailable("")).unwrap();
        assert_eq!(output(&mut session), expected, "{sql}");
    }
}

#[test]
fn a_prepared_transaction_is_never_called_rolled_back() {
    let commit = query("COMMIT PREPARED 'x'");
    let mut session = session(false);
    send(&mut session, &commit);
    session.lose().unwrap();
    session.recover(Outcome::Absent, Some(crate::notice::Notice::rolled_back())).unwrap();
    assert_eq!(*session.from_client, commit[..]);
    session.pin("a test");
    send(&mut session, &[]);
    answer(&mut session, &[(b'E', "VERROR\0C25006\0Rrequire_lease\0\0"), (b'Z', "I")]);
    assert_eq!(output(&mut session), "25006 ZI");
}
