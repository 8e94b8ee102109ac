//! The loop of a process, as in the shells. It handles one message, carries out the core's effects in order,
//! and does nothing after a `Persist` before it is durable. An agent renews its lease meanwhile.

use crate::clock::MS;
use crate::process::{FLUSH, Process, Work};
use crate::world::{Happening, Mail, Proc, World};
use regent_core::{agent, witness};

impl World {
    pub(crate) fn process(&mut self, proc: Proc) -> &mut Process {
        match proc {
            Proc::Node(node) => &mut self.nodes[node].process,
            Proc::Host(who) => &mut self.hosts[who].process,
        }
    }

    /// Puts a message into the inbox of a process, if the process runs.
    pub(crate) fn deliver(&mut self, proc: Proc, mail: Mail) {
        let process = self.process(proc);
        if process.up {
            process.inbox.push_back(mail);
            self.pump(proc);
        }
    }

    /// Lets a process work until it waits for a flush or has nothing to do.
    pub(crate) fn pump(&mut self, proc: Proc) {
        while self.process(proc).works() {
            let now = self.now;
            let process = self.process(proc);
            if process.to_do.front().is_some_and(needs_flush) {
                (process.flushing, process.flush_began) = (true, now);
                let life = process.life;
                self.at(self.now + FLUSH, Happening::Flushed(proc, life));
            } else if let Some(work) = process.to_do.pop_front() {
                self.carry_out(work);
            } else if let Some(mail) = process.inbox.pop_front() {
                self.handle(proc, mail);
            } else {
                return self.plan_wake(proc);
            }
        }
    }

    fn handle(&mut self, proc: Proc, mail: Mail) {
        match proc {
            Proc::Node(node) => {
                self.nodes[node].stepped = self.now;
                let effects = self.node_steps(node, mail).into_iter();
                self.process(proc).to_do.extend(effects.map(|effect| Work::Node(node, effect)));
            }
            Proc::Host(who) => {
                let effects = self.host_steps(who, mail).into_iter();
                self.process(proc).to_do.extend(effects.map(|effect| Work::Host(who, effect)));
            }
        }
    }

    fn carry_out(&mut self, work: Work) {
        match work {
            Work::Node(node, effect) => self.node_acts(node, effect),
            Work::Host(who, effect) => self.host_acts(who, effect),
        }
    }

    pub(crate) fn flushed(&mut self, proc: Proc, life: u64) {
        let process = self.process(proc);
        if process.life != life {
            return;
        }
        if process.disk_stuck {
            if let (Proc::Host(who), false) = (proc, process.frozen) {
                self.host_renews(who);
            }
            return self.at(self.now + 20 * MS, Happening::Flushed(proc, life));
        }
        process.flushing = false;
        if let Some(work) = process.to_do.pop_front() {
            self.carry_out(work);
        }
        self.pump(proc);
    }

    /// Kills a process. Its last flush may have reached the disk, but no message has followed.
    pub(crate) fn kill_process(&mut self, proc: Proc) {
        if let Some(persist) = self.process(proc).kill()
            && self.settings.unsynced
            && self.chance.once_in(2)
        {
            self.carry_out(persist);
        }
    }

    pub(crate) fn wakes(&mut self, proc: Proc, life: u64, at: u64) {
        let process = self.process(proc);
        if process.life == life && process.wake == Some(at) {
            process.wake = None;
            self.deliver(proc, Mail::Wake);
        }
    }

    fn plan_wake(&mut self, proc: Proc) {
        let (clock, due) = match proc {
            Proc::Node(node) => (self.nodes[node].clock, self.nodes[node].witness.wake_at()),
            Proc::Host(who) => (self.hosts[who].clock, Some(self.hosts[who].agent.wake_at())),
        };
        let Some(at) = due.map(|due| clock.when(due).max(self.now)) else { return };
        let process = self.process(proc);
        if process.wake.replace(at) != Some(at) {
            let life = process.life;
            self.at(at, Happening::Wake(proc, life, at));
        }
    }
}

fn needs_flush(work: &Work) -> bool {
    matches!(work, Work::Node(_, witness::Effect::Persist(_)) | Work::Host(_, agent::Effect::Persist(_)))
}
