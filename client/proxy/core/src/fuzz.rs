//! Any bytes as the input of a session, for `chaos/fuzz`.

use crate::frame::Frame;
use crate::notice::Notice;
use crate::position::{Lineage, Position};
use crate::session::{Admission, Event, Gate, Next, Outcome, Session};
use crate::startup::Greeting;
use crate::statements::Texts;
use crate::{Side, Tier};

/// The byte 0xff separates events: bytes from the client (`>`) or the server (`<`), or a lost server.
///
/// # Panics
/// A reader panics, or the client is sent something that is no sequence of messages.
pub fn session(bytes: &[u8]) {
    drop(Greeting::read(bytes));
    drop(Lineage::parse(&String::from_utf8_lossy(bytes)));
    for tier in Tier::ALL {
        let mut session = Session::new(tier, Texts::default(), true);
        let mut lines = bytes.split(|byte| *byte == 0xff).zip(1..);
        if let Err(error) = lines.try_for_each(|(line, id)| play(&mut session, line, id)) {
            session.end(&error);
        }
        let mut output = session.output();
        while !output.is_empty() {
            let Ok(Some(frame)) = Frame::of_server(output) else { panic!("the client got a broken message") };
            output = output.get(frame.bytes.len() + frame.rest..).unwrap_or_default();
        }
    }
}

fn play(session: &mut Session, line: &[u8], id: u64) -> Result<(), Notice> {
    match line {
        [b'>', bytes @ ..] => session.from_client.push(bytes),
        [b'<', bytes @ ..] if session.side().is_some() => {
            session.from_server.push(bytes);
            if let Some(Event::Ended | Event::Interrupted(_)) = session.receive(true)? {
                return Err(Notice::cancelled());
            }
        }
        _ => {
            let is_committed = session.lose()?.is_some() && line.len() % 2 == 1;
            let outcome = if is_committed {
                Outcome::Committed(Position::default(), std::num::NonZero::new(id % 8))
            } else {
                Outcome::Absent
            };
            session.take_receipts(&String::from_utf8_lossy(line));
            session.recover(outcome, None)?;
        }
    }
    let admission = Admission { is_open: true, position: Some(Position::default()), shown: None };
    while let Next::Route(demand) = session.forward(admission)? {
        let gate = if id.is_multiple_of(2) { Gate::Reports } else { Gate::ChecksDescriptions };
        session.attach(if demand.tier == Tier::Strong { Side::Primary } else { Side::Reader }, id, gate);
        session.admit();
    }
    Ok(())
}
