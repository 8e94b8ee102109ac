//! One stream from a new primary to the WAL receiver of this standby.
//!
//! The receiver first requests its own timeline from the beginning of a WAL file, and then the new timeline in
//! the same way. The relay requests only what the standby has not replayed yet. It can do so before it knows
//! where the new timeline begins: in the file where that is, the new primary has the earlier WAL under both
//! numbers. What the receiver needs again comes from the standby's own files.
//!
//! The new primary gets no report about the old timeline. It would take the position for one in its own WAL.

use super::Wanted;
use super::first_segment::{FirstSegment, has_source};
use super::keeper::Pair;
use super::libpq::{Answer, Connection};
use super::process::Socket;
use super::receiver::{ENDED, Message, Receiver, wait};
use crate::postgres::{Lsn, history_name, parse_history, segment_name};
use nix::poll::{PollFd, PollFlags};
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// How long the primary may take to be promoted, and then the WAL receiver to connect. After this time the socket
/// is closed, and PostgreSQL connects directly.
const PATIENCE: Duration = Duration::from_secs(2);
/// The pause between two requests to an instance that is not promoted yet. Each one writes a line into its log.
const PAUSE: Duration = Duration::from_millis(20);
/// Bytes that may wait for the receiver. Then the relay takes no more from the primary.
const MOST_WAITING: usize = 1 << 20;
/// How long the receiver may take nothing of a WAL file. It makes the file first, which may have 1 GiB.
const STALL: Duration = Duration::from_secs(60);
/// The length of the head of a message with WAL: its kind, the position of its first byte, the end of the
/// primary's WAL, and the time.
const HEAD: usize = 25;
const DIVERGED: &str = "this standby has WAL that the new primary lacks";
/// The size of a message with WAL that is read from a file.
const CHUNK: usize = 128 << 10;

/// Waits for the promotion, and then passes on the stream until one end is closed.
pub(super) fn serve(connections: Vec<Pair>, socket: Socket, wanted: &Wanted) -> Result<(), String> {
    let until = Instant::now() + PATIENCE;
    let is_new = wanted.timeline != wanted.own_timeline;
    if is_new && !has_source(wanted) {
        return Err("the standby has not finished its last change of timeline".to_owned());
    }
    let (begun, first_segment) = std::thread::scope(|scope| {
        let preparing = is_new.then(|| scope.spawn(|| FirstSegment::prepare(wanted)));
        let begun = first(connections, wanted, until);
        // Without it, the receiver makes the file itself.
        (begun, preparing.and_then(|thread| thread.join().ok()?.ok()))
    });
    let (pair, history) = begun?;
    let Pair { mut wal, questions, system_id, .. } = pair;
    wal.set_nonblocking()?;
    let parameters = [c"server_version", c"server_encoding", c"client_encoding", c"integer_datetimes"];
    let parameters = parameters.map(|name| (name.to_str().unwrap_or_default(), wal.parameter(name)));
    let receiver = Receiver::accept(&socket.listener, &wanted.data_dir, &parameters, until + PATIENCE)?;
    drop(socket);
    let upstream = Upstream { wal, at: wanted.replayed, held: None, is_drained: false };
    let questions = Some(questions);
    let stream = Stream { receiver, upstream, questions, system_id, history, first_segment, wanted };
    match stream.run() {
        Err(why) if why == ENDED => Ok(()),
        ended => ended,
    }
}

/// Begins the stream on the first connection that can, and returns the history of its timeline. A request that
/// comes too early costs a round trip, so the connections take turns.
fn first(connections: Vec<Pair>, wanted: &Wanted, until: Instant) -> Result<(Pair, String), String> {
    let over = Arc::new(AtomicBool::new(false));
    let (tell, told) = channel();
    let count = connections.len() as u32;
    for (place, mut pair) in (0..).zip(connections) {
        let (tell, over, wanted) = (tell.clone(), over.clone(), wanted.clone());
        std::thread::spawn(move || {
            std::thread::sleep(pair.round_trip * place / count);
            let begun = begin(&mut pair, &wanted, until, &over);
            let _ = tell.send(begun.map(|history| (pair, history))); // another one may have been first
        });
    }
    drop(tell);
    let mut why = String::new();
    for begun in told {
        match begun {
            Ok(begun) => {
                over.store(true, Ordering::Relaxed);
                return Ok(begun);
            }
            Err(failed) => why = failed,
        }
    }
    Err(why)
}

/// Begins the stream, and returns the history of its timeline. Both are requested at once, again and again
/// until the instance is promoted.
fn begin(pair: &mut Pair, wanted: &Wanted, until: Instant, over: &AtomicBool) -> Result<String, String> {
    let Pair { wal, questions, .. } = pair;
    let Wanted { timeline, own_timeline, replayed, .. } = wanted;
    let ask = |connection: &mut Connection, command: String| loop {
        match connection.run(&command) {
            Err(why) if over.load(Ordering::Relaxed) || Instant::now() > until || !connection.is_open() => {
                return Err(why);
            }
            Err(_) => std::thread::sleep(PAUSE),
            answered => return answered,
        }
    };
    std::thread::scope(|scope| {
        let history = scope.spawn(|| {
            if *timeline == 1 {
                return Ok(String::new()); // the first one has no history
            }
            let Answer::Row(row) = ask(questions, format!("TIMELINE_HISTORY {timeline}"))? else {
                return Err("expected the history of a timeline".to_owned());
            };
            let history =
                row.get(1).map(|text| String::from_utf8_lossy(text).into_owned()).unwrap_or_default();
            let follows = timeline == own_timeline
                || parent(*timeline, &history)
                    .is_some_and(|(of, end)| of == *own_timeline && end >= *replayed);
            if follows {
                return Ok(history);
            }
            over.store(true, Ordering::Relaxed);
            Err(DIVERGED.to_owned())
        });
        let begun = ask(wal, format!("START_REPLICATION PHYSICAL {} TIMELINE {timeline}", Lsn(*replayed)));
        let history = history.join().map_err(|_| "the relay has a defect".to_owned())??;
        match begun? {
            Answer::Stream => Ok(history),
            Answer::Row(_) => Err("expected a stream".to_owned()),
        }
    })
}

/// The timeline before the new one, and where it ends.
fn parent(timeline: u32, history: &str) -> Option<(u32, u64)> {
    let [.., (before, _), (_, begins)] = *parse_history(timeline, history) else { return None };
    Some((before, begins.0))
}

/// The connection with the WAL of the primary.
struct Upstream {
    wal: Connection,
    /// The position after the last byte that was passed on.
    at: u64,
    /// The rest of a message that had WAL of two timelines.
    held: Option<Vec<u8>>,
    /// Whether libpq has no whole message left. It reads whatever the socket has, into a buffer without a limit.
    is_drained: bool,
}

impl Upstream {
    /// The next message, with WAL up to `end` only.
    fn next(&mut self, end: u64) -> Result<Option<Vec<u8>>, String> {
        let next = match self.held.take() {
            None => self.wal.receive()?,
            held => held,
        };
        self.is_drained = next.is_none();
        let Some(mut message) = next else { return Ok(None) };
        let Some(begins) = begin_of(&message) else { return Ok(Some(message)) };
        let length = (message.len() - HEAD) as u64;
        if begins.saturating_add(length) > end {
            let part = usize::try_from(end.saturating_sub(begins)).unwrap_or_default();
            let mut rest = message[..HEAD].to_vec();
            rest[1..9].copy_from_slice(&(begins + part as u64).to_be_bytes());
            rest.extend_from_slice(&message[HEAD + part..]);
            self.held = Some(rest);
            message.truncate(HEAD + part);
        }
        self.at = begins.saturating_add((message.len() - HEAD) as u64);
        Ok(Some(message))
    }
}

/// The position of the first byte in a message with WAL.
pub(crate) fn begin_of(message: &[u8]) -> Option<u64> {
    let is_wal = message.len() >= HEAD && message[0] == b'w';
    is_wal.then(|| u64::from_be_bytes(message[1..9].try_into().unwrap_or_default()))
}

struct Stream<'a> {
    receiver: Receiver,
    upstream: Upstream,
    /// Until the new timeline streams.
    questions: Option<Connection>,
    system_id: Vec<u8>,
    history: String,
    first_segment: Option<FirstSegment>,
    wanted: &'a Wanted,
}

impl Stream<'_> {
    /// Answers the WAL receiver until its connection ends.
    fn run(mut self) -> Result<(), String> {
        let Wanted { timeline, own_timeline, .. } = *self.wanted;
        loop {
            let Message::Command(command) = self.receiver.next(Instant::now() + PATIENCE)? else { continue };
            match parse(&command) {
                Some(Command::Identify) => {
                    let (timeline, at) = (timeline.to_string(), Lsn(self.upstream.at).to_string());
                    self.receiver.queue_row(&[
                        ("systemid", Some(&self.system_id)),
                        ("timeline", Some(timeline.as_bytes())),
                        ("xlogpos", Some(at.as_bytes())),
                        ("dbname", None),
                    ]);
                }
                Some(Command::History(of)) => {
                    let name = history_name(of);
                    let history =
                        if of == timeline { self.history.clone().into() } else { self.ask(&command)? };
                    self.receiver
                        .queue_row(&[("filename", Some(name.as_bytes())), ("content", Some(&history))]);
                }
                Some(Command::Start { from, timeline: of }) => {
                    if from > self.upstream.at {
                        return Err("the standby has replayed more WAL since".to_owned());
                    }
                    self.receiver.queue(b'W', &[&[0, 0, 0]]);
                    if of == timeline {
                        if of != own_timeline {
                            self.send_own(from)?;
                        }
                        return self.pass_new();
                    }
                    let before = parent(timeline, &self.history).filter(|(before, _)| *before == of);
                    let (_, end) = before.ok_or("the standby requests a timeline that is too old")?;
                    self.pass_old(end)?;
                    self.end(end)?;
                }
                None => return Err(format!("the relay does not know the command {command:?}")),
            }
            self.receiver.queue(b'Z', &[b"I"]);
        }
    }

    /// Asks the primary for the history of an older timeline.
    fn ask(&mut self, command: &str) -> Result<Vec<u8>, String> {
        let questions = self.questions.as_mut().ok_or("the stream has begun already")?;
        match questions.run(command)? {
            Answer::Row(row) => row.into_iter().nth(1).ok_or_else(|| "expected a history".to_owned()),
            Answer::Stream => Err("expected a history".to_owned()),
        }
    }

    /// Sends the beginning of the WAL file in which the new timeline begins. It is the same as in this standby's
    /// file of the old timeline.
    fn send_own(&mut self, from: u64) -> Result<(), String> {
        let Wanted { segment, own_timeline, .. } = *self.wanted;
        let installed = self.first_segment.take().map_or(Ok(from), |file| file.install(from));
        let from = installed
            .map_err(|error| format!("cannot flush the first WAL file of the new timeline: {error}"))?;
        let (number, to) = (from / segment, self.upstream.at);
        if from >= to {
            return Ok(());
        }
        if (to - 1) / segment != number {
            return Err("the standby needs more than one WAL file again".to_owned());
        }
        let path = self.wanted.data_dir.join("pg_wal").join(segment_name(own_timeline, Lsn(from), segment));
        let failed = |error| format!("{}: {error}", path.display());
        let file = File::open(&path).map_err(failed)?;
        let mut buffer = vec![0; CHUNK];
        let mut at = from;
        while at < to {
            let count = CHUNK.min(usize::try_from(to - at).unwrap_or(CHUNK));
            file.read_exact_at(&mut buffer[..count], at % segment).map_err(failed)?;
            let (begins, ends) = (at.to_be_bytes(), to.to_be_bytes());
            self.receiver.queue(b'd', &[b"w", &begins, &ends, &[0; 8], &buffer[..count]]);
            self.receiver.flush_down_to(MOST_WAITING, Instant::now() + STALL)?;
            self.pass_reports()?;
            at += count as u64;
        }
        Ok(())
    }

    /// Passes on the rest of the old timeline, which ends at `end`.
    fn pass_old(&mut self, end: u64) -> Result<(), String> {
        while self.upstream.at < end {
            self.pass_wal(end)?;
            while let Some(message) = self.receiver.message()? {
                match message {
                    Message::Report(report) => expect_within(&report, end)?,
                    Message::Done | Message::Command(_) => return Err(ENDED.to_owned()),
                }
            }
            if self.upstream.at < end {
                self.wait(false)?;
            }
        }
        self.receiver.flush()
    }

    /// Passes on the new timeline, and the reports about it, until one end is closed.
    fn pass_new(&mut self) -> Result<(), String> {
        self.questions = None; // the primary needs the connection for other standbys
        loop {
            self.pass_wal(u64::MAX)?;
            let unsent = self.pass_reports()?;
            self.wait(unsent)?;
        }
    }

    /// Passes on the reports about the new timeline. Returns whether some are not sent yet.
    fn pass_reports(&mut self) -> Result<bool, String> {
        while let Some(message) = self.receiver.message()? {
            match message {
                Message::Report(report) => self.upstream.wal.send(&report)?,
                Message::Done | Message::Command(_) => return Err(ENDED.to_owned()),
            }
        }
        self.upstream.wal.flush()
    }

    fn pass_wal(&mut self, end: u64) -> Result<(), String> {
        while self.upstream.at < end
            && self.receiver.waiting() < MOST_WAITING
            && let Some(message) = self.upstream.next(end)?
        {
            self.receiver.queue(b'd', &[&message]);
        }
        self.receiver.flush()
    }

    /// Waits until one of the two connections can go on.
    fn wait(&mut self, unsent: bool) -> Result<(), String> {
        let wanted = |input: bool, output: bool| {
            let input = if input { PollFlags::POLLIN } else { PollFlags::empty() };
            if output { input | PollFlags::POLLOUT } else { input }
        };
        let waiting = self.receiver.waiting();
        let has_room = waiting < MOST_WAITING;
        let needs_wal = has_room && self.upstream.is_drained;
        if needs_wal || !has_room {
            let mut both = [
                PollFd::new(self.receiver.socket.as_fd(), wanted(true, waiting > 0)),
                PollFd::new(self.upstream.wal.socket(), wanted(needs_wal, unsent)),
            ];
            // A closed connection counts as ready, also if nothing is wanted of it.
            let watched = if needs_wal || unsent { &mut both[..] } else { &mut both[..1] };
            // PostgreSQL at both ends notices a silent connection.
            let _ = wait(watched, Instant::now() + Duration::from_secs(3_600));
        }
        self.receiver.read()?;
        if needs_wal { self.upstream.wal.consume() } else { Ok(()) }
    }

    /// Tells the receiver that its timeline has ended, and which one follows.
    fn end(&mut self, end: u64) -> Result<(), String> {
        self.receiver.queue(b'c', &[]);
        loop {
            match self.receiver.next(Instant::now() + PATIENCE)? {
                Message::Report(report) => expect_within(&report, end)?,
                Message::Done => break,
                Message::Command(_) => return Err("expected the end of the stream".to_owned()),
            }
        }
        let (next, begins) = (self.wanted.timeline.to_string(), Lsn(end).to_string());
        self.receiver.queue_row(&[
            ("next_tli", Some(next.as_bytes())),
            ("next_tli_startpos", Some(begins.as_bytes())),
        ]);
        self.receiver.queue(b'C', &[b"START_REPLICATION\0"]);
        Ok(())
    }
}

/// Fails if the standby has WAL of the old timeline from beyond its end. Then it cannot follow.
pub(crate) fn expect_within(report: &[u8], end: u64) -> Result<(), String> {
    let flushed_and_replayed = report.get(9..25).filter(|_| report[0] == b'r').unwrap_or_default();
    let beyond = flushed_and_replayed.as_chunks().0.iter().any(|at| u64::from_be_bytes(*at) > end);
    if beyond { Err(DIVERGED.to_owned()) } else { Ok(()) }
}

/// A command of PostgreSQL's WAL receiver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Identify,
    History(u32),
    Start { from: u64, timeline: u32 },
}

pub(crate) fn parse(command: &str) -> Option<Command> {
    let words: Vec<&str> = command.trim_end_matches(';').split_whitespace().collect();
    match *words {
        ["IDENTIFY_SYSTEM"] => Some(Command::Identify),
        ["TIMELINE_HISTORY", of] => Some(Command::History(of.parse().ok()?)),
        ["START_REPLICATION", ref rest @ ..] => {
            let rest = rest.strip_prefix(&["PHYSICAL"]).unwrap_or(rest);
            let [from, "TIMELINE", timeline] = *rest else { return None };
            Some(Command::Start { from: from.parse::<Lsn>().ok()?.0, timeline: timeline.parse().ok()? })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_that_is_beyond_the_end_of_its_timeline_is_noticed() {
        // What it has written does not count.
        for (kind, positions, follows) in [
            (b'r', [300, 100, 100], true),
            (b'r', [300, 101, 100], false),
            (b'r', [300, 100, 101], false),
            (b'h', [300, 300, 300], true),
        ] {
            let report = [&[kind][..], positions.map(u64::to_be_bytes).as_flattened(), &[0; 9]].concat();
            assert_eq!(expect_within(&report, 100).is_ok(), follows, "{positions:?}");
        }
    }

    #[test]
    fn the_commands_of_a_wal_receiver_are_known() {
        let start = |from, timeline| Some(Command::Start { from, timeline });
        for (command, expected) in [
            ("IDENTIFY_SYSTEM", Some(Command::Identify)),
            ("TIMELINE_HISTORY 3", Some(Command::History(3))),
            ("START_REPLICATION 0/3000000 TIMELINE 2", start(0x300_0000, 2)),
            ("START_REPLICATION PHYSICAL 1/0 TIMELINE 2;", start(1 << 32, 2)),
            // The relay's own connection has no slot.
            ("START_REPLICATION SLOT \"b\" 0/3000000 TIMELINE 2", None),
            ("SHOW data_directory", None),
        ] {
            assert_eq!(parse(command), expected, "{command}");
        }
    }
}
