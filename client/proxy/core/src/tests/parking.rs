use super::sessions::output;
use super::topology::roster;
use crate::frame::{Frame, message, query};
use crate::parking::{Permit, Reply, Survivor};
use crate::pool::{Need, Pool};
use crate::position::{Lineage, Position};
use crate::session::{Admission, Next, Outcome, Remains, Session};
use crate::statements::Texts;
use crate::topology::Topology;
use crate::{Side, Tier, Time};

const PRIMARY: &str = "role=primary gate=open epoch=1 at=1:0/30";
const CANDIDATE: &str = "role=standby gate=closed epoch=0 clock=9000 at=1:0/20";

fn ms(count: u64) -> Time {
    Time::from_millis(count)
}

/// `a` was last heard at 1000 ms. `b` answers at `heard`, after this round trip, and it is 1350 ms now.
fn outage(primary: &str, candidate: &str, heard: u64, round_trip: u64) -> Topology {
    let mut topology = roster();
    for (name, text, asked, now) in [("a", primary, 990, 1000), ("b", candidate, heard - round_trip, heard)] {
        let text = format!("system=7 instance={name} {text}");
        let observation = topology.roster().read(name, &text, ms(asked)).unwrap();
        topology.observe(&name.into(), observation, Lineage::parse("1"), ms(now));
    }
    topology.refresh(ms(1350));
    topology
}

fn permit() -> Permit {
    outage(PRIMARY, CANDIDATE, 1340, 140).permit(None, Time::MAX, ms(1350)).unwrap()
}

#[test]
fn only_a_distant_candidate_that_has_outlived_a_silent_primary_gets_copies() {
    let permit = permit();
    assert_eq!((&*permit.server, permit.expiry), ("b", ms(2550)));
    assert!(permit.message(Some("q".to_owned())).escape_ascii().to_string().contains("parked 10150 q"));
    let moving = format!("{PRIMARY} moving=1");
    let old_gate = CANDIDATE.replace("clock=9000 ", "");
    let replayed = Position::parse("1:0/20");
    for (why, topology, last_commit, latest, is_permitted) in [
        ("it has the last commit", outage(PRIMARY, CANDIDATE, 1340, 140), replayed, 9999, true),
        ("it lacks that", outage(PRIMARY, CANDIDATE, 1340, 140), Position::parse("1:0/21"), 9999, false),
        ("`hold` is nearly over", outage(PRIMARY, CANDIDATE, 1340, 140), None, 1400, false),
        ("it is far behind", outage(&PRIMARY.replace(":0/", ":1/"), CANDIDATE, 1340, 140), None, 9999, false),
        ("it is near", outage(PRIMARY, CANDIDATE, 1340, 2), None, 9999, false),
        ("it is silent too", outage(PRIMARY, CANDIDATE, 1040, 140), None, 9999, false),
        ("its gate would not wait", outage(PRIMARY, &old_gate, 1340, 140), None, 9999, false),
        ("the change is planned", outage(&moving, CANDIDATE, 1340, 140), None, 9999, false),
    ] {
        assert_eq!(topology.permit(last_commit, ms(latest), ms(1350)).is_some(), is_permitted, "{why}");
    }
}

/// The candidate gets its lease at any time or never, and the proxy hears nothing of it. Until that time the old primary
/// answers, and has no trace of the copy.
#[test]
pub fn a_request_never_runs_beside_its_copy() {
    let permit = permit();
    let lost = ms(1400);
    // Its clock showed 9000 at the latest when the proxy heard that.
    let deadline = ms(1340 + 10150 - 9000);
    for promoted in (1350..4000).step_by(10).map(ms) {
        let has_copy_run = promoted < deadline;
        let survivor = match permit.survivor(Reply::Lost, true) {
            Survivor::AfterVerdict(earliest) => {
                let is_found = has_copy_run && promoted <= earliest.max(lost);
                let committed = Outcome::Committed(Position::default(), None);
                Survivor::by_verdict(Some(if is_found { committed } else { Outcome::Absent }))
            }
            survivor => survivor,
        };
        assert_eq!(survivor == Survivor::Copy, has_copy_run, "{promoted:?}");
    }
    assert_eq!(Survivor::by_verdict(None), Survivor::Copy, "its recovery reports the unknown outcome");
}

/// A pooled session that has sent this to its primary, or has found none.
fn waiting(bytes: &[u8], is_sent: bool) -> Session {
    let mut session = Session::new(Tier::Strong, Texts::default(), false);
    session.use_pools(1, b"");
    session.from_client.push(bytes);
    let admission = Admission { is_open: true, position: Some(Position::default()), shown: None };
    assert!(matches!(session.forward(admission), Ok(Next::Route(_))));
    if is_sent {
        session.borrow(Side::Primary, 7, Remains::default());
        session.admit();
        session.forward(admission).unwrap();
    }
    session
}

fn parked(session: &Session) -> Option<String> {
    let mut copy = session.fork(8, Remains::default(), Position::default())?;
    let mut tags = String::new();
    while let Some(frame) = Frame::of_client(&copy.to_server).unwrap() {
        tags.push(frame.tag.into());
        copy.to_server.consume(frame.bytes.len());
    }
    assert_eq!((output(&mut copy), copy.lacks_sync()), (String::new(), !tags.ends_with('S')));
    Some(tags)
}

#[test]
fn a_copy_is_one_whole_exchange() {
    let run = [message(b'B', &[&[0; 8]]), message(b'E', &[&[0; 5]])].concat();
    let synced = [run.clone(), message(b'S', &[])].concat();
    for (bytes, expected) in [
        (query("INSERT"), Some("PQ")),
        (query("INSERT").repeat(2), Some("PQ")),
        (synced.repeat(2), Some("PCBES")),
        ([run, message(b'H', &[])].concat(), None),
        ([query("COPY"), message(b'd', &[b"1\n"])].concat(), None),
        (query(&" ".repeat(40_000)), None),
    ] {
        for is_sent in [false, true] {
            assert_eq!(parked(&waiting(&bytes, is_sent)).as_deref(), expected, "{is_sent}");
        }
    }
}

#[test]
fn no_copy_follows_an_answer_or_a_pin() {
    for (tag, body) in
        [(b'E', "C23505\0\0"), (b'N', "C01000\0\0"), (b'Z', "T"), (b'S', "regent.bound\0temp\0")]
    {
        let mut session = waiting(&query("any").repeat(2), true);
        session.from_server.push(&[message(b'1', &[]), message(tag, &[body.as_bytes()])].concat());
        session.receive(true).unwrap();
        output(&mut session);
        assert_eq!(parked(&session), None, "{body}");
    }
}

#[test]
fn copies_leave_places_for_readers() {
    for (size, expected) in [(1, 0), (2, 1), (20, 17), (64, 56)] {
        let mut pool = Pool::<(), ()>::new(size);
        (0..size).for_each(|_| assert!(pool.take(1, Need::New, None).is_some()));
        (0..size).for_each(|_| pool.put(1, Some(()), None, Time::ZERO));
        assert_eq!(std::iter::from_fn(|| pool.take_spare(1)).count(), expected);
    }
}
