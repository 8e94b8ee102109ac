use super::sessions::output;
use crate::frame::{Frame, message, query};
use crate::passwords::{Credential, Streak};
use crate::pool::{Grant, Need, Pool, Waiter, ramp};
use crate::position::Position;
use crate::session::{Admission, Event, Next, Remains, Session};
use crate::statements::Texts;
use crate::{Side, Tier, Time};

fn session() -> Session {
    let mut session = Session::new(Tier::Strong, Texts::default(), false);
    session.use_pools(1, b"");
    session
}

/// Returns the tags of the messages to the server.
fn send(session: &mut Session, remains: Remains, bytes: &[u8]) -> String {
    let admission = Admission { is_open: true, position: Some(Position::default()), shown: None };
    session.from_client.push(bytes);
    assert!(matches!(session.forward(admission), Ok(Next::Route(_))));
    session.borrow(Side::Primary, 7, remains);
    session.admit();
    session.forward(admission).unwrap();
    let mut tags = String::new();
    while let Some(frame) = Frame::of_client(&session.to_server).unwrap() {
        tags.push(frame.tag.into());
        session.to_server.consume(frame.bytes.len());
    }
    tags
}

fn answer(session: &mut Session, messages: &[(u8, &str)]) -> Option<Event> {
    messages.iter().for_each(|(tag, body)| session.from_server.push(&message(*tag, &[body.as_bytes()])));
    session.receive(true).unwrap()
}

#[test]
pub fn a_doubt_covers_no_commit_of_a_former_client() {
    let [mut first, mut second] = [session(), session()];
    assert_eq!(send(&mut first, Remains::default(), &query("INSERT")), "PQ");
    assert!(first.give_back().is_none());
    answer(&mut first, &[(b'1', ""), (b'C', "INSERT\0"), (b'Z', "I")]);
    send(&mut second, first.give_back().unwrap(), &query("INSERT"));
    assert_eq!(second.doubt().unwrap().unwrap().answers, 1);
    // Nothing runs behind a handover that has failed.
    assert_eq!(answer(&mut second, &[(b'E', "C57014\0\0")]), Some(Event::Unstarted));
    assert_eq!(second.lose(), Ok(None));
}

#[test]
fn a_request_that_cannot_be_kept_waits_for_its_handover() {
    let admission = Admission { is_open: true, position: Some(Position::default()), shown: None };
    let long = query(&"x".repeat(crate::frame::LONGEST_KEPT));
    let [mut accepted, mut refused] = [session(), session()];
    assert_eq!(send(&mut accepted, Remains::default(), &long), "PH");
    assert_eq!((accepted.forward(admission), accepted.to_server.len()), (Ok(Next::Wait), 0));
    answer(&mut accepted, &[(b'1', "")]);
    accepted.forward(admission).unwrap();
    assert_eq!(accepted.to_server[..], long);

    send(&mut refused, Remains::default(), &long);
    assert_eq!(answer(&mut refused, &[(b'E', "C57P01\0\0")]), Some(Event::Unstarted));
    assert_eq!(refused.lose(), Ok(None));
    assert_eq!(refused.from_client[..], long);
    assert_eq!(output(&mut refused), "");
}

#[test]
pub fn a_connection_with_state_stays() {
    for (report, status) in [("regent.bound\0temp\0", "I"), ("regent.held\0on\0", "I"), ("a\0b\0", "T")] {
        let mut session = session();
        send(&mut session, Remains::default(), &query("any"));
        answer(&mut session, &[(b'1', ""), (b'S', report), (b'Z', status)]);
        assert!(session.give_back().is_none(), "{report}");
    }
}

#[test]
pub fn only_an_equal_statement_is_shared() {
    let prepare = |text: &str, types: &str| {
        let mut session = session();
        let parse = message(b'P', &[b"s\0", text.as_bytes(), b"\0\0\0"]);
        send(&mut session, Remains::default(), &[parse, message(b'S', &[])].concat());
        answer(&mut session, &[(b'1', ""), (b'3', ""), (b'1', ""), (b't', types), (b'n', ""), (b'Z', "I")]);
        (session.give_back().unwrap(), session)
    };
    for (former, own, types, expected) in [
        ("DELETE a", "DELETE a", "\0\0", "PCB"),
        ("DELETE a", "DELETE b", "\0\0", "PCCCPB"),
        ("DELETE a", "DELETE a", "\0\x01\0\0\0\x17", "PCCCPB"),
        ("DELETE '\\n'", "DELETE '\\n'", "\0\0", "PCCCPB"),
    ] {
        let bind = message(b'B', &[b"\0s\0\0\0\0\0\0\0"]);
        assert_eq!(send(&mut prepare(own, types).1, prepare(former, "\0\0").0, &bind), expected, "{own}");
    }
}

#[test]
fn the_queue_is_bounded_and_starves_no_class() {
    let mut pool = Pool::new(1);
    assert_eq!(pool.take(1, Need::Any, None), Some(Grant::Open(None)));
    for (session, key, ms) in [("gone", 1, 0), ("other", 2, 0), ("early", 1, 100), ("late", 1, 101)] {
        assert_eq!(pool.take(key, Need::Any, None), None);
        pool.wait(Waiter { key, need: Need::Any, client: None, since: Time::from_millis(ms), session });
    }
    for (key, next, grant) in
        [(1, "early", Grant::Use(1)), (1, "other", Grant::Open(Some(1))), (2, "late", Grant::Open(Some(2)))]
    {
        assert!(pool.serve(|_| false).is_none());
        pool.put(key, Some(key), None, Time::ZERO);
        let (waiter, granted) = pool.serve(|session| *session == "gone").unwrap();
        assert_eq!((waiter.session, granted, pool.open()), (next, grant, 1));
    }
}

#[test]
fn spares_come_into_use_as_their_transactions_came() {
    let starts = [0, 9000, 9000, 9004].map(Time::from_millis);
    let far = Time::from_millis(140);
    assert_eq!(ramp(&starts, far, false), [16, 16, 20].map(Time::from_millis));
    assert_eq!(ramp(&starts, far, true), [5280, 5280, 6600].map(Time::from_micros));
    assert_eq!(ramp(&starts, Time::ZERO, true), [48, 48, 60].map(Time::from_millis));
    assert_eq!(ramp(&(0..999).map(Time::from_secs).collect::<Vec<_>>(), far, false).len(), 31);

    let mut pool = Pool::new(2);
    for spare in ["second", "first"] {
        pool.take(1, Need::New, None);
        pool.put(1, Some(spare), None, Time::ZERO);
    }
    pool.most_lent = Some(1);
    assert_eq!(pool.take(1, Need::Any, None), Some(Grant::Use("first")));
    for session in 0..2 {
        assert_eq!(pool.take(1, Need::Any, None), None);
        pool.wait(Waiter { key: 1, need: Need::Any, client: None, since: Time::ZERO, session });
    }
    pool.put(1, Some("first"), None, Time::ZERO);
    for (most, expected) in
        [(1, Some((0, Grant::Use("first")))), (1, None), (2, Some((1, Grant::Use("second"))))]
    {
        pool.most_lent = Some(most);
        assert_eq!(pool.serve(|_| false).map(|(waiter, grant)| (waiter.session, grant)), expected);
    }
}

/// Runs a query whose answer has these reports. Returns what the client gets, and what the connection keeps.
fn run(session: &mut Session, remains: Remains, reports: &[&str]) -> (String, Remains) {
    send(session, remains, &query("any"));
    answer(session, &[(b'1', "")]);
    for report in reports {
        answer(session, &[(b'S', report)]);
    }
    answer(session, &[(b'Z', "I")]);
    (output(session), session.give_back().unwrap())
}

#[test]
pub fn a_client_is_told_the_parameters_of_its_connection() {
    let [mut first, mut second] = [session(), session()];
    second.take_parameter(b"DateStyle\0SQL, MDY\0");
    let (_, mut remains) = run(&mut first, Remains::default(), &["DateStyle\0SQL, DMY\0"]);
    for expected in ["S ZI", "ZI"] {
        let told;
        (told, remains) = run(&mut second, remains, &[]);
        assert_eq!(told, expected);
    }
}

#[test]
pub fn a_handover_is_left_out_only_where_nothing_differs() {
    const PLAIN: &str = "regent.held\0off plain\0";
    const SETTING: &str = "regent.settings\0role=a\0";
    for (former, own, application, expected) in [
        (&[PLAIN][..], &[][..], "", "CQ"),
        (&[PLAIN, SETTING], &[SETTING], "", "CQ"),
        (&[], &[], "", "PQ"),
        (&[PLAIN, "regent.held\0off\0"], &[], "", "PQ"),
        (&[PLAIN, SETTING], &[], "", "PQ"),
        (&[PLAIN], &[SETTING], "", "PQ"),
        (&[PLAIN], &["regent.lastval\x007\0"], "", "PQ"),
        (&[PLAIN], &[], "psql", "PQ"),
    ] {
        let mut next = session();
        next.use_pools(9, application.as_bytes());
        run(&mut next, Remains::default(), own);
        let remains = run(&mut session(), Remains::default(), former).1;
        assert_eq!(send(&mut next, remains, &query("any")), expected, "{former:?} {own:?}");
        // In both cases an error before the first answer proves that nothing has run.
        assert_eq!(answer(&mut next, &[(b'E', "C57P01\0\0")]), Some(Event::Unstarted));
    }
}

#[test]
fn a_pinned_session_stays_the_client_of_its_connection() {
    let mut session = session();
    let (_, remains) = run(&mut session, Remains::default(), &["regent.held\0off plain\0"]);
    assert!(!session.handover().contains(&b'='), "the next connection may be any");
    send(&mut session, remains, &query("any"));
    answer(&mut session, &[(b'3', ""), (b'S', "regent.bound\0temp\0"), (b'Z', "I")]);
    assert!(session.handover().contains(&b'='));
}

#[test]
fn long_settings_arrive_in_parts() {
    let mut session = session();
    let parts = ["regent.settings_part\0a=\0", "regent.settings_part\0b\0", "regent.settings\0c\0"];
    assert_eq!(run(&mut session, Remains::default(), &parts).0, "ZI");
    assert_eq!(session.reports().settings, "a=bc");
}

#[test]
fn a_private_connection_serves_only_its_client_and_ends_with_it() {
    let mut session = session();
    let (_, remains) = run(&mut session, Remains::default(), &["regent.held\0private dblink\0"]);
    let (_, remains) = run(&mut session, remains, &[]);
    let owner = Some(session.client());
    assert_eq!((remains.owner(), remains.is_orphaned()), (owner, false));
    drop(session);
    assert!(remains.is_orphaned());

    let mut pool = Pool::<_, ()>::new(2);
    for (connection, owner) in [("private", owner), ("shared", None)] {
        pool.take(1, Need::New, None);
        pool.put(1, Some(connection), owner, Time::ZERO);
    }
    assert_eq!(pool.take(1, Need::Any, owner), Some(Grant::Use("private")));
    pool.put(1, Some("private"), owner, Time::ZERO);
    assert_eq!(pool.take(1, Need::Any, Some(9)), Some(Grant::Use("shared")));
    assert_eq!(pool.take(1, Need::Any, Some(9)), Some(Grant::Open(Some("private"))));

    pool.size = 5;
    pool.wait(Waiter { key: 1, need: Need::NoFurther, client: Some(9), since: Time::ZERO, session: () });
    assert!(pool.serve(|()| false).is_none());
    pool.put(1, Some("private"), owner, Time::ZERO);
    assert_eq!(pool.serve(|()| false).map(|(_, grant)| grant), Some(Grant::Open(Some("private"))));
}

#[test]
pub fn an_old_password_counts_until_a_backend_is_ended() {
    let [old, new] = [Some([1; 32]), Some([2; 32])];
    let streak = Streak::new(new, Time::from_secs(5));
    let covers = |password, second: Option<u64>| {
        streak.covers(Credential { password, valid_at: second.map(Time::from_secs) })
    };
    assert!(covers(new, None) && covers(old, Some(6)));
    assert!(!covers(old, Some(4)) && !covers(old, None));
    streak.interrupt();
    assert!(!covers(old, Some(6)));
}

#[test]
fn idle_statements_leave_a_connection_that_changes_hands() {
    let prepare = |remains| {
        let mut session = session();
        send(&mut session, remains, &[message(b'P', &[b"s\0DELETE\0\0\0"]), message(b'S', &[])].concat());
        answer(&mut session, &[(b'1', ""), (b'3', ""), (b'1', ""), (b't', "\0\0"), (b'n', ""), (b'Z', "I")]);
        (session.give_back().unwrap(), session)
    };
    for (loans, expected) in [(10, "PQ"), (3000, "PCQ")] {
        let (_, mut other) = prepare(Remains::default());
        let (mut remains, mut session) = prepare(Remains::default());
        for _ in 0..loans {
            remains = run(&mut session, remains, &[]).1;
        }
        assert_eq!(send(&mut other, remains, &query("any")), expected);
        let closed = &[(b'3', "")][..expected.len() - 2];
        answer(&mut other, &[&[(b'1', "")], closed, &[(b'Z', "I")]].concat());
        assert_eq!(send(&mut session, other.give_back().unwrap(), &query("any")), "PQ");
    }
}

#[test]
fn each_role_has_the_same_share_of_a_full_server() {
    let cases = [(9, 0, 0, true), (5, 3, 0, true), (4, 3, 0, false), (1, 3, 2, true)];
    for (holder, claimant, seconds, expected) in cases {
        assert_eq!(crate::pool::must_yield(holder, claimant, Time::from_secs(seconds)), expected);
    }
}
