//! Linearizable reads of an assignment, as a node answers them. It asks every witness for its standing, and
//! judges the answers with the core's own `read::decide`.

use crate::clock::MS;
use crate::history::linearizable_assignment::Operation;
use crate::world::{Happening, Mail, NodeIndex, Proc, World};
use regent_core::ids::Epoch;
use regent_core::majority::read::{Outcome, decide};
use regent_core::message::Standing;

/// How often a client reads a group's assignment.
const EVERY: u64 = 200 * MS;
/// How long one round of questions may take before they are sent again.
const ROUND: u64 = 400 * MS;
/// How often the questions are sent again before the read is given up.
const ROUNDS: u32 = 4;

pub struct Round {
    group: usize,
    reader: NodeIndex,
    /// The life of the reader's process in which the read began.
    life: u64,
    /// When the read began, in its first round.
    begun: u64,
    /// The lowest epoch that the read may return.
    least: Epoch,
    answers: Vec<Standing>,
    left: u32,
}

impl World {
    /// A client sends a read to a random node, if that node works.
    pub(crate) fn read_begins(&mut self, group: usize) {
        self.at(self.now + EVERY, Happening::ReadBegins(group));
        let reader = self.chance.index(self.nodes.len());
        if !self.nodes[reader].process.works() {
            return;
        }
        let least = self.invariants.groups[group].reads.begins();
        let life = self.nodes[reader].process.life;
        let begun = self.now;
        self.ask(Round { group, reader, life, begun, least, answers: Vec::new(), left: ROUNDS });
    }

    fn ask(&mut self, round: Round) {
        self.asked += 1;
        let (number, reader) = (self.asked, round.reader);
        self.rounds.insert(number, round);
        for at in 0..self.nodes.len() {
            self.send_to_node(reader, at, Mail::Ask(number, reader));
        }
        self.at(self.now + ROUND, Happening::ReadAgain(number));
    }

    /// A witness is asked. It handles a message only when all that it sent before is durable, so its answer
    /// holds.
    pub(crate) fn read_asked(&mut self, at: NodeIndex, number: u64, reader: NodeIndex) {
        let Some(round) = self.rounds.get(&number) else { return };
        let Some(standing) = self.nodes[at].witness.standing(&self.groups[round.group], self.local(at))
        else {
            return;
        };
        self.send_to_node(at, reader, Mail::Answer(number, Box::new(standing)));
    }

    fn send_to_node(&mut self, from: NodeIndex, to: NodeIndex, mail: Mail) {
        if from == to {
            self.at(self.now, Happening::Mail(Proc::Node(to), Box::new(mail)));
        } else {
            self.send(Proc::Node(from), Proc::Node(to), mail);
        }
    }

    pub(crate) fn read_answered(&mut self, number: u64, standing: Standing) {
        let Some(round) = self.rounds.get_mut(&number) else { return };
        let reader = &self.nodes[round.reader];
        if reader.process.life != round.life || round.answers.iter().any(|a| a.witness == standing.witness) {
            return;
        }
        round.answers.push(standing);
        let known = reader.witness.decided(&self.groups[round.group]);
        if let Outcome::Decided(epoch, primary) = decide(&round.answers, known) {
            let (least, begun, group) = (round.least, round.begun, round.group);
            self.rounds.remove(&number);
            let who = self.host_index(&primary);
            let (judged, found) = self.invariants.of(group);
            judged.epochs.owned(epoch, who, found);
            judged.reads.answers(least, epoch, found);
            judged.told.push(Operation::Read { begun, at: found.now, answer: Some((epoch, primary)) });
        }
    }

    /// Begins the next round of a read that is still open.
    pub(crate) fn read_again(&mut self, number: u64) {
        let Some(round) = self.rounds.remove(&number) else { return };
        let process = &self.nodes[round.reader].process;
        if round.left > 0 && process.works() && process.life == round.life {
            self.ask(Round { answers: Vec::new(), left: round.left - 1, ..round });
        }
    }
}
