use crate::frame::{Frame, field, message, query};
use crate::position::Position;
use crate::session::{Admission, Event, Gate, Next, Outcome, Refusal, Session};
use crate::statements::Texts;
use crate::{Side, Tier};

pub fn send(session: &mut Session, bytes: &[u8]) {
    session.from_client.push(bytes);
    let admission = Admission { is_open: true, position: Some(Position::default()), shown: None };
    while let Next::Route(_) = session.forward(admission).unwrap() {
        session.attach(Side::Primary, 1, Gate::Reports);
        session.admit();
    }
}

pub fn answer(session: &mut Session, messages: &[(u8, &str)]) -> Option<Event> {
    session.to_server.clear();
    messages.iter().for_each(|(tag, body)| session.from_server.push(&message(*tag, &[body.as_bytes()])));
    session.receive(true).unwrap()
}

/// The tags that the client gets, with SQLSTATEs for errors and the status for `ReadyForQuery`.
pub fn output(session: &mut Session) -> String {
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
    answer(
        &mut session,
        &[(b'1', ""), (b't', "\0\0"), (b'n', ""), (b'Z', if is_in_block { "T" } else { "I" })],
    );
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
        (true, query("SELECT ';', \"a;'\", $$;'$$, $x$ $$; $x$ /* ; */; -- ;"), false),
        (true, query("SELECT E'\\''; COMMIT; --'"), true),
        (true, query("SELECT '\\'; COMMIT; --'"), true),
        (true, query("SELECT 1 a$$; COMMIT; --$$"), true),
        (true, query("SELECT $a$x$a$; COMMIT; --$a$"), true),
        (true, message(b'Q', &[b"SELECT 1 \x83|$$; COMMIT; --$$\0"]), true),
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
    let committed = Outcome::Committed(Position::default(), None);
    let copy = [
        (b'P', &b"\0COPY\0\0\0"[..]),
        (b'B', &[0; 8]),
        (b'E', &[0; 5]),
        (b'S', b""),
        (b'c', b""),
        (b'S', b""),
    ];
    let copy = copy.map(|(tag, body)| message(tag, &[body])).concat();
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
        (false, query("INSERT ';'"), committed, "RG002 ZI"),
        (
            false,
            query("INSERT").repeat(3),
            Outcome::parse("committed@1:0/1-++").unwrap(),
            "40001 ZI RG002 ZI RG002 ZI",
        ),
        (false, query("CALL p()").repeat(2), Outcome::parse("committed@1:0/1++").unwrap(), "08007"),
        (false, [copy, query("INSERT")].concat(), Outcome::parse("committed@1:0/1++").unwrap(), "08007"),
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

fn insert(name: &[u8], between: &[u8]) -> Vec<u8> {
    let parse = message(b'P', &[name, b"\0INSERT\0\0\0"]);
    let bind = message(b'B', &[b"\0", name, &[0; 7]]);
    [parse, between.to_vec(), bind, message(b'E', &[&[0; 5]]), message(b'S', &[])].concat()
}

fn settle(session: &mut Session, outcome: &str, receipts: &str) -> String {
    session.lose().unwrap();
    session.take_receipts(receipts);
    assert_eq!(output(session), "");
    match session.recover(Outcome::parse(outcome).unwrap(), None) {
        Ok(()) => send(session, &[]),
        Err(error) => session.end(&error),
    }
    output(session)
}

#[test]
pub fn an_early_answer_counts_only_if_it_is_whole_and_has_committed() {
    let tag = (b'C', "INSERT 0 2\0");
    let row = (b'D', "");
    let simple = [(b'T', "\0\0"), row, row, (b'S', "regent.answer\0,INSERT 0 2\0"), tag];
    let extended = [(b'1', ""), (b't', "\0\0"), (b'T', "\0\0"), (b'2', ""), row, row, tag];
    let suspended = [&extended[..5], &[(b's', "")]].concat();
    for (bytes, messages, needed, whole) in [
        (query("INSERT"), &simple[..], 4, "T D D C ZI"),
        (insert(b"i", &[]), &extended[..], 7, "1 2 D D C ZI"),
        (insert(b"i", &[]), &suspended[..], 6, "1 2 D s ZI"),
    ] {
        for count in 0..=messages.len() {
            let committed = if count < needed { "RG002 ZI" } else { whole };
            for (outcome, expected) in [("committed@1:0/1", committed), ("absent", "")] {
                let mut session = session(false);
                send(&mut session, &bytes);
                answer(&mut session, &messages[..count]);
                assert_eq!(settle(&mut session, outcome, ""), expected, "{count} messages");
            }
        }
    }
}

#[test]
pub fn a_receipt_stands_only_for_a_row_count() {
    let close = [message(b'C', &[b"Sx\0"]), message(b'S', &[])].concat();
    let again = [message(b'B', &[&[0; 8]]), message(b'E', &[&[0; 5]])].concat();
    for (bytes, signs, receipts, expected) in [
        (insert(b"", &again.repeat(2)), "+", "I1x2-I0,", "1 2 C 2 C 2 C ZI"),
        (insert(b"", &again), "+", "I1,", "RG002 ZI"),
        (insert(b"", &again), "+", "I1x3,", "RG002 ZI"),
        (query("INSERT"), "+", "I1,", "C ZI"),
        (query("INSERT"), "+", "I,", "RG002 ZI"),
        (query("INSERT; INSERT"), "+", "I1,", "08007"),
        (insert(b"", &[]), "+", "I1,7", "1 2 C ZI"),
        (insert(b"i", &[]), "+", "I1,", "RG002 ZI"),
        (insert(b"", &message(b'D', &[b"S\0"])), "+", "I1,", "RG002 ZI"),
        ([close, query("INSERT")].concat(), "-+", ";I1,", "3 ZI C ZI"),
        (query("INSERT").repeat(4), "+-++", "I1,;;;I2,", "C ZI 40001 ZI RG002 ZI C ZI"),
    ] {
        let mut session = session(false);
        send(&mut session, &bytes);
        let outcome = format!("committed@1:0/1{signs}");
        assert_eq!(settle(&mut session, &outcome, receipts), expected, "{}", bytes.escape_ascii());
    }
}

/// A statement has committed, and all of its answer was lost.
fn with_lost_row() -> Session {
    let mut session = session(false);
    send(&mut session, &query("INSERT"));
    session.lose().unwrap();
    session.take_receipts("R1-2-3-4,");
    session.recover(Outcome::parse("committed@1:0/1+").unwrap(), None).unwrap();
    assert!(matches!(session.forward(Admission::default()), Ok(Next::Route(_))));
    session
}

fn reread(gate: Gate, pipelined: &[u8]) -> Session {
    let mut session = with_lost_row();
    session.attach(Side::Primary, 2, gate);
    session.admit();
    send(&mut session, pipelined);
    session
}

#[test]
pub fn a_lost_row_is_read_again_and_never_written_again() {
    let close = message(b'C', &[b"S\0"]);
    let receipt = message(b'P', &[b"\0--regent.reread R1-2-3-4\0\0\0"]);
    let hidden = [(b'3', ""), (b'1', ""), (b'3', "")];
    let mut session = reread(Gate::ChecksDescriptions, &query("DELETE"));
    assert_eq!(*session.to_server, [close.clone(), receipt, close, query("INSERT")].concat());
    answer(&mut session, &hidden);
    answer(&mut session, &[(b'T', "\0\0"), (b'D', ""), (b'C', "INSERT 0 1\0"), (b'Z', "I")]);
    assert_eq!(output(&mut session), "T D C ZI");
    send(&mut session, &[]);
    assert_eq!(*session.to_server, query("DELETE"));

    for (last, event, passed) in [
        ((b'E', "VERROR\0C55000\0\0"), Some(Event::Unstarted), ""),
        ((b'D', ""), None, ""),
        ((b'N', "\0"), None, "N"),
    ] {
        let mut session = reread(Gate::ChecksDescriptions, &[]);
        answer(&mut session, &hidden);
        assert_eq!(answer(&mut session, &[last]), event);
        assert_eq!(session.doubt(), Ok(None));
        assert_eq!(output(&mut session), passed);
        assert_eq!(settle(&mut session, "absent", ""), "RG002 ZI");
        assert!(session.to_server.is_empty());
    }

    let mut session = reread(Gate::Reports, &[]);
    assert!(session.to_server.is_empty());
    assert_eq!(output(&mut session), "RG002 ZI");

    let unavailable = crate::notice::Notice::unavailable("");
    let mut session = with_lost_row();
    session.reject(&unavailable).unwrap();
    assert_eq!(output(&mut session), "RG002 ZI");
    let mut session = with_lost_row();
    session.end(&unavailable);
    assert_eq!(output(&mut session), "RG002");
}

#[test]
fn a_pinned_session_gets_its_answer_before_it_ends() {
    let mut session = session(false);
    session.pin("a test");
    send(&mut session, &query("INSERT"));
    assert_eq!(settle(&mut session, "committed@1:0/1+", "I1,"), "C ZI 57P01");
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
        ("BEGIN", "57P03 ZE"),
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

fn lose(session: &mut Session) {
    session.lose().unwrap();
    session.recover(Outcome::Absent, None).unwrap();
}

#[test]
pub fn a_lost_transaction_fails_until_it_ends() {
    let mut session = session(true);
    lose(&mut session);
    for (sql, expected) in [
        ("DEALLOCATE s", "40001 ZE"),
        ("PREPARE q AS TABLE transaction", "40001 ZE"),
        ("SELECT 1; COMMIT", "40001 ZE"),
        ("COMMIT", "40001 ZI"),
    ] {
        send(&mut session, &query(sql));
        assert_eq!(output(&mut session), expected, "{sql}");
    }
}

#[test]
fn an_error_waits_for_a_request() {
    let mut session = session(false);
    let insert = [message(b'P', &[b"\0INSERT\0\0\0"]), message(b'B', &[&[0; 8]]), message(b'E', &[&[0; 5]])];
    send(&mut session, &[insert.concat(), message(b'H', &[])].concat());
    answer(&mut session, &[(b'1', ""), (b't', "\0\0"), (b'n', ""), (b'2', ""), (b'C', "INSERT\0")]);
    lose(&mut session);
    assert_eq!(output(&mut session), "1 2 C");
    send(&mut session, &message(b'S', &[]));
    assert_eq!(output(&mut session), "40001 ZI");
}

#[test]
pub fn behind_an_older_gate_nothing_runs_before_its_description_is_compared() {
    let column = |oid| format!("\0\x01v\0{}{oid}{}", "\0".repeat(9), "\0".repeat(8));
    let run =
        [message(b'B', &[b"\0r\0\0\0\0\0\0\0"]), message(b'E', &[&[0; 5]]), message(b'S', &[])].concat();
    for (oid, before) in [('a', Vec::new()), ('b', message(b'C', &[b"Sr\0"]))] {
        let mut session = session(false);
        send(&mut session, &[message(b'P', &[b"r\0INSERT RETURNING\0\0\0"]), message(b'S', &[])].concat());
        answer(&mut session, &[(b'1', ""), (b't', "\0\0"), (b'T', &column('a')), (b'Z', "I")]);
        session.attach(Side::Primary, 2, Gate::Reports);
        send(&mut session, &run);
        assert!(session.to_server.ends_with(&message(b'H', &[])));
        answer(&mut session, &[(b'3', ""), (b'1', ""), (b't', "\0\0"), (b'T', &column(oid))]);
        send(&mut session, &[]);
        assert_eq!(*session.to_server, [&before[..], &run].concat());
        if !before.is_empty() {
            answer(&mut session, &[(b'3', ""), (b'E', "VERROR\0C26000\0\0"), (b'Z', "I")]);
            assert_eq!(output(&mut session), "1 ZI 0A000 ZI");
        }
    }
}
