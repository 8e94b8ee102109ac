//! A seeded simulation of causal reads: two proxies and three servers, with late replay, restarts and failovers that
//! lose commits. The proxies learn of everything late.

use super::topology::{NAMES, roster};
use crate::Time;
use crate::position::{Lineage, Position};
use crate::topology::{Observation, Role, Topology};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A server's WAL: the timeline of each record. The LSN is the number of records.
type Wal = Vec<u32>;

fn end(wal: &[u32]) -> Position {
    Position { timeline: wal[wal.len() - 1], lsn: wal.len() as u64 }
}

fn has(wal: &[u32], record: Position) -> bool {
    wal.get(record.lsn as usize - 1) == Some(&record.timeline)
}

struct World {
    random: StdRng,
    now: Time,
    servers: [Wal; 3],
    started: [Time; 3],
    primary: usize,
    /// How many of its records the primary shows. The others wait for confirmation.
    confirmed: usize,
    /// The WAL of each primary when it was promoted.
    promotions: Vec<Wal>,
    proxies: [Topology; 2],
    /// Every record that a client has written or read.
    exposed: Vec<Position>,
    reads: usize,
}

impl World {
    fn step(&mut self) {
        self.now += Time::from_millis(1);
        let proxy = self.random.random_range(0..2);
        let server = self.random.random_range(0..3);
        match self.random.random_range(0..100) {
            0..8 => self.write(proxy),
            8..15 => {
                let wal = &mut self.servers[self.primary];
                wal.push(end(wal).timeline);
            }
            15..45 => self.observe(proxy, server),
            66.. if server == self.primary => self.read_on_primary(proxy),
            _ if server == self.primary => {}
            45..60 => self.replay(server),
            60..62 => self.restart(server, self.servers[server].len().div_ceil(2)),
            62 => self.proxies[proxy] = roster(),
            63..66 => {
                let timeline = end(&self.servers[self.primary]).timeline + 1;
                self.servers[server].push(timeline);
                self.primary = server;
                self.confirmed = self.servers[server].len();
                self.promotions.push(self.servers[server].clone());
            }
            _ => self.read(proxy, server),
        }
    }

    fn write(&mut self, proxy: usize) {
        if self.proxies[proxy].primary().is_some_and(|name| **name == *NAMES[self.primary]) {
            let wal = &mut self.servers[self.primary];
            wal.push(end(wal).timeline);
            self.confirmed = wal.len();
            self.expose(proxy, self.primary);
        }
    }

    fn expose(&mut self, proxy: usize, server: usize) {
        let wal = &self.servers[server];
        if server == self.primary {
            self.proxies[proxy].require(end(wal));
        } else {
            self.proxies[proxy].show(end(wal));
        }
        self.exposed.extend((1..=wal.len()).map(|length| end(&wal[..length])));
        self.exposed.sort_unstable();
        self.exposed.dedup();
    }

    fn observe(&mut self, proxy: usize, server: usize) {
        let wal = &self.servers[server];
        let timeline = end(wal).timeline;
        let ends =
            (1..wal.len()).filter(|index| wal[*index] != wal[index - 1]).map(|index| end(&wal[..index]));
        let role = if server == self.primary { Role::Primary } else { Role::Standby };
        let observation = Observation {
            role,
            epoch: timeline.into(),
            is_moving: false,
            position: Some(end(wal)),
            clock: None,
            asked: self.now,
        };
        let lineage = Lineage { ends: ends.collect(), timeline };
        self.proxies[proxy].observe(&NAMES[server].into(), observation, Some(lineage), self.now);
    }

    fn replay(&mut self, server: usize) {
        let source = self.servers[self.primary].clone();
        let common = source.iter().zip(&self.servers[server]).take_while(|(one, other)| one == other).count();
        if common < self.servers[server].len() {
            return self.restart(server, common);
        }
        self.servers[server] = source[..source.len().min(common + self.random.random_range(1..8))].to_vec();
    }

    fn restart(&mut self, server: usize, length: usize) {
        self.servers[server].truncate(length);
        self.started[server] = self.now;
    }

    fn read(&mut self, proxy: usize, server: usize) {
        let topology = &self.proxies[proxy];
        let Some(known) = topology.known(&[self.proxies[1 - proxy].known(&[])]) else { return };
        if !topology.has_reached(NAMES[server], self.started[server], known.required) {
            return;
        }
        for record in &self.exposed {
            assert!(
                has(&self.servers[server], *record),
                "a read at {} lacks {record}",
                end(&self.servers[server])
            );
        }
        self.reads += 1;
        self.expose(proxy, server);
    }

    /// The gate waits for the commits up to the shown position, or else for all.
    fn read_on_primary(&mut self, proxy: usize) {
        let wal = &self.servers[self.primary];
        let shown = self.proxies[proxy].known(&[self.proxies[1 - proxy].known(&[])]).map(|known| known.shown);
        let shown = shown.unwrap_or(end(wal));
        if shown.timeline == end(wal).timeline {
            self.confirmed = self.confirmed.max(shown.lsn as usize);
        }
        for record in &self.exposed {
            assert!(has(&wal[..self.confirmed], *record), "a read on the primary lacks {record}");
        }
    }

    /// Nothing is promised about a lost record, even if another failover brings it back.
    fn forget_lost(&mut self) {
        for wal in &self.promotions {
            self.exposed.retain(|record| record.timeline >= end(wal).timeline || has(wal, *record));
        }
    }
}

#[test]
pub fn no_read_is_stale() {
    let mut reads = 0;
    for seed in 0..4000 {
        let mut world = World {
            random: StdRng::seed_from_u64(seed),
            now: Time::ZERO,
            servers: [vec![1], vec![1], vec![1]],
            started: [Time::ZERO; 3],
            primary: 0,
            confirmed: 1,
            promotions: Vec::new(),
            proxies: [roster(), roster()],
            exposed: Vec::new(),
            reads: 0,
        };
        let mut answers = Vec::new();
        for step in 0..300 {
            world.step();
            answers.extend(world.exposed.last().copied());
            world.forget_lost();
            // A slow answer reports a position long after it was read.
            if step % 20 == 0 && !answers.is_empty() {
                world.proxies[step / 20 % 2].require(answers[world.random.random_range(0..answers.len())]);
            }
        }
        reads += world.reads;
    }
    assert!(reads > 10_000, "standbys served only {reads} reads");
}
