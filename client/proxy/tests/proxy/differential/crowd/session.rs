//! A pooled session and its twin on a direct connection. The twin gets every request that the proxy has not refused.

use super::super::client::{Answer, Client};
use super::super::script::Message;
use super::pool::{HOLD, Pool, soon};
use super::steps::{BEGIN, Exit, Kind, Outage, Statement, Turn, extended};
use super::{DIRECT, Failure, POOLED, Transcript};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The timeout itself, and the errors for what depends on a request that has timed out.
const REFUSALS: [&str; 3] = ["57P03", "40001", "25P02"];
/// With this much behind a refused `SET`, the proxy cannot tell where the pipeline ends, and ends the session.
const LONG_PIPELINE: usize = 4 << 10;
/// Lets the proxy read a packet by itself.
const GAP: Duration = Duration::from_millis(1);

/// What the earlier requests of a pipeline mean for the next.
#[derive(Clone, Copy, PartialEq)]
enum Behind {
    Success,
    Refusal,
    /// A refused change of a setting. The proxy had the whole pipeline by then.
    RefusedSet,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Idle,
    /// The last request has ended with `Flush`.
    Unsynced,
    InBlock,
    /// The client is in a transaction whose `BEGIN` was refused.
    Unbegun,
    /// By `exit_on_error`, or a long pipeline.
    Ended,
}

pub struct Session {
    pub number: usize,
    pub may_pin: bool,
    proxied: Client,
    direct: Client,
    state: State,
    transcript: Transcript,
}

impl Session {
    pub async fn log_in(number: usize, port: usize, pool: &Pool, transcript: Transcript) -> Session {
        let mut proxied = Client::connect(pool.lab.port(port), POOLED).await;
        let mut direct = Client::connect(pool.lab.networks[0].address, DIRECT).await;
        for client in [&mut proxied, &mut direct] {
            assert_eq!(
                client.ask(&[Message::Parse(BEGIN, "BEGIN".to_owned()), Message::Sync]).await.code,
                ""
            );
        }
        Session { number, may_pin: false, proxied, direct, state: State::Idle, transcript }
    }

    /// Returns the session, unless it is over.
    pub async fn play(mut self, turn: &Turn, pool: &mut Pool) -> Result<Option<Session>, Failure> {
        if self.state == State::Unsynced {
            self.exchange(&[Statement::new(Kind::Other, vec![Message::Sync])], None, pool).await?;
        }
        let mut outage = turn.outage;
        for pipeline in turn.statements.chunk_by(|_, next| next.is_pipelined) {
            self.exchange(pipeline, outage.take(), pool).await?;
        }
        if matches!(self.state, State::InBlock | State::Unbegun) {
            self.exchange(&[Statement::simple(Kind::Rollback, "ROLLBACK")], None, pool).await?;
        }
        match turn.exit {
            _ if self.state == State::Ended => Ok(None),
            Some(exit) if self.state == State::Idle => self.vanish(exit, pool).await.map(|()| None),
            _ => Ok(Some(self)),
        }
    }

    async fn exchange(
        &mut self,
        pipeline: &[Statement],
        outage: Option<Outage>,
        pool: &mut Pool,
    ) -> Result<(), Failure> {
        if self.state == State::Ended {
            return Ok(());
        }
        if let Some(outage) = outage {
            self.transcript.add(format!("-- the pool is dry for one {outage:?}"));
            pool.drain().await;
            pool.set_hold(HOLD);
        }
        let is_timely = self.send(pipeline, outage, pool).await;
        let mut behind = Behind::Success;
        let mut has_run = false;
        let mut has_refused_set = false;
        let is_long = packets(&pipeline[1..]).concat().len() >= LONG_PIPELINE;
        for (index, statement) in pipeline.iter().enumerate() {
            let answer = self.proxied.receive(&statement.request).await;
            if index == 0 && outage == Some(Outage::Answer) {
                pool.refill().await;
            }
            self.transcript.add_exchange(self.number, index > 0, statement, &answer);
            self.may_pin |= statement.may_pin;
            pool.timeouts += usize::from(answer.code == "57P03");
            if is_long && has_refused_set && behind != Behind::Success && answer.code == "57P01" {
                self.state = State::Ended;
                break;
            }
            has_run = self.judge(statement, answer, outage.is_some(), behind).await?;
            has_refused_set |= !has_run && statement.kind == Kind::Set;
            behind = match behind {
                _ if self.state == State::Ended => break,
                Behind::RefusedSet => behind,
                _ if has_run => Behind::Success,
                _ if statement.kind == Kind::Set && is_timely && self.state == State::Idle => {
                    Behind::RefusedSet
                }
                _ => Behind::Refusal,
            };
            has_run &= statement.executes();
        }
        if outage.is_some() {
            pool.refill().await;
        }
        if has_run && self.state != State::Ended {
            let [proxied, direct] = [&self.proxied, &self.direct]
                .map(|client| client.parameters.iter().map(|pair| format!("{pair:?}")).collect::<Vec<_>>());
            Failure::unless_equal("the reported parameters differ", &proxied, &direct)?;
        }
        Ok(())
    }

    /// Returns whether all was sent before anything could time out.
    async fn send(&mut self, pipeline: &[Statement], outage: Option<Outage>, pool: &mut Pool) -> bool {
        let start = Instant::now();
        for (index, packet) in packets(pipeline).iter().enumerate() {
            if index == 1 && outage == Some(Outage::Packet) {
                sleep(HOLD + 5 * GAP).await;
                pool.refill().await;
            } else if index > 0 {
                sleep(GAP).await;
            }
            self.proxied.send_bytes(packet).await;
        }
        start.elapsed() + 5 * GAP < HOLD
    }

    /// Returns whether the request has run.
    async fn judge(
        &mut self,
        statement: &Statement,
        answer: Answer,
        is_dry: bool,
        behind: Behind,
    ) -> Result<bool, Failure> {
        let is_unbegun = self.state == State::Unbegun;
        let is_end = matches!(statement.kind, Kind::Commit | Kind::Rollback);
        let may_refuse = is_unbegun || behind != Behind::Success || is_dry && answer.code == "57P03";
        let is_refused = REFUSALS.contains(&answer.code.as_str()) && answer.status.is_some();
        if is_refused && may_refuse && self.state != State::InBlock {
            if statement.kind == Kind::Begin || is_unbegun && !is_end {
                self.state = State::Unbegun;
            } else if answer.status == Some('I') {
                self.state = State::Idle;
            } else if !is_unbegun || behind == Behind::Success {
                return Err(Failure::new("a refusal has left the session in a transaction", String::new()));
            }
            return Ok(false);
        }
        if is_unbegun && is_end {
            self.state = State::Idle;
            let outcome = answer.messages.iter().filter(|message| message.starts_with(['C', 'E', 'Z']));
            let outcome: Vec<_> = outcome.cloned().collect();
            let expected = [r"C ROLLBACK\x00".to_owned(), "Z I".to_owned()];
            Failure::unless_equal(
                "a transaction without its BEGIN has not rolled back",
                &outcome,
                &expected,
            )?;
            return Ok(false);
        }
        if is_unbegun && statement.kind != Kind::Begin {
            return Err(Failure::new("a statement has run without its BEGIN", String::new()));
        }
        if behind == Behind::RefusedSet && statement.executes() {
            return Err(Failure::new("a statement has run behind a refused SET", String::new()));
        }
        let direct = self.direct.ask(&statement.request).await;
        self.state = match direct.status {
            Some('I') => State::Idle,
            Some(_) => State::InBlock,
            None if direct.code.is_empty() => State::Unsynced,
            None => State::Ended,
        };
        let text = Transcript::text(statement).replace(char::is_numeric, "");
        let rule = format!("the answers to {text:.36} differ");
        Failure::unless_equal(&rule, &comparable(answer), &comparable(direct)).map(|()| true)
    }

    /// None of these inserts may commit, so the twin only leaves.
    async fn vanish(mut self, exit: Exit, pool: &mut Pool) -> Result<(), Failure> {
        const INSERT: &str = "INSERT INTO public.log VALUES (-1)";
        self.transcript.add(format!("-- {} vanishes in a {exit:?}", self.number));
        match exit {
            Exit::Transaction => {
                let begin = Statement::simple(Kind::Begin, &format!("BEGIN; {INSERT}"));
                self.exchange(&[begin], None, pool).await?;
            }
            Exit::Request(missing) => {
                let bytes: Vec<_> = extended("", INSERT).iter().flat_map(Message::encode).collect();
                self.proxied.send_bytes(&bytes[..bytes.len() - missing]).await;
                sleep(GAP).await;
            }
            Exit::Queue => {
                if pool.drain().await {
                    self.proxied.send(&[extended("", INSERT)]).await;
                    soon("a session does not wait for a dry pool", async || pool.count("waiting") == 1)
                        .await?;
                    drop(self);
                    soon("a client that has left still waits", async || pool.count("waiting") == 0).await?;
                }
                pool.refill().await;
            }
            Exit::LockWait => {
                let request = extended("", "INSERT INTO public.log SELECT -1 FROM pg_advisory_xact_lock(1)");
                // The session's settings may forbid the statement.
                tokio::select! {
                    _ = self.proxied.ask(&request) => {}
                    () = pool.lab.until_waiting(0, "advisory", 1) => {}
                }
                drop(self);
                let waiters = "SELECT count(*) FROM pg_locks WHERE NOT granted";
                soon("a statement has outlived its client", async || pool.lab.admin(0, waiters).await == "0")
                    .await?;
            }
        }
        Ok(())
    }
}

fn packets(pipeline: &[Statement]) -> Vec<Vec<u8>> {
    let mut packets = vec![Vec::new()];
    for statement in pipeline {
        let bytes: Vec<_> = statement.request.iter().flat_map(Message::encode).collect();
        let mut start = 0;
        for split in &statement.splits {
            let end = (split * bytes.len() as f64) as usize;
            packets.last_mut().unwrap().extend(&bytes[start..end]);
            packets.push(Vec::new());
            start = end;
        }
        packets.last_mut().unwrap().extend(&bytes[start..]);
    }
    packets.retain(|packet| !packet.is_empty());
    packets
}

/// The parser warns of a backslash whenever it runs, and a pooled connection parses at other times.
fn comparable(answer: Answer) -> Vec<String> {
    answer.messages.into_iter().filter(|message| !message.starts_with("N 22P06")).collect()
}
