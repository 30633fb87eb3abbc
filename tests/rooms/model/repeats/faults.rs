//! Clocks that jump, crashes, a lost disk with its refill (`src/replica/refill.rs`), and a change of the owners (`src/ring/transition`).

use quoral::quorum::recall::Memory;
use quoral::version::hlc::Stamp;

use super::cluster::{Cluster, Phase, Step};
use super::history::Write;
use super::replica::Replica;
use super::setup::{AB, ABD, AC, BC, D, Group, Node, Rule};

impl Cluster {
    pub fn steps_of_faults(&self, steps: &mut Vec<Step>) {
        let setup = &self.setup;
        for node in self.present() {
            if self.spent.jumps < setup.jumps {
                steps.push(Step::Jump(node));
            }
            if self.spent.crashes < setup.crashes {
                steps.push(Step::Crash(node));
            }
            if self.spent.lost_disks < setup.lost_disks {
                steps.push(Step::LoseDisk(node));
            }
            let replica = &self.replicas[node];
            for source in replica.lacks {
                if !replica.is_refilled || !self.must_wait_for_puts(source) {
                    steps.push(Step::Refill(node, source));
                }
            }
        }
        if setup.changes_owners && self.phase == Phase::Old {
            steps.push(Step::Join);
        }
        if self.phase == Phase::Joint {
            self.steps_of_joint_phase(steps);
        }
    }

    fn steps_of_joint_phase(&self, steps: &mut Vec<Step>) {
        let is_complete = |node: Node| self.replicas[node].lacks == Group::NONE;
        let mut synced = Group::NONE;
        for node in ABD {
            if self.replicas[node].is_synced {
                synced = synced.with(node);
            } else if is_complete(node) {
                let complete =
                    [AB, AC, BC].into_iter().filter(|sources| sources.into_iter().all(is_complete));
                steps.extend(complete.map(|sources| Step::Sync(node, sources)));
            }
        }
        if synced.is_majority_of(ABD) {
            steps.push(Step::Retire);
        }
    }

    /// Whether a refill must wait before it compares with `source`.
    fn must_wait_for_puts(&self, source: Node) -> bool {
        let awaits_all = self.setup.keeps(Rule::RefillAwaitsAllReplicasFirst);
        let attempts = self.attempts.iter().filter(|attempt| awaits_all || attempt.me == source);
        let mut puts = attempts.flat_map(|attempt| &attempt.running);
        self.setup.keeps(Rule::RefillAwaitsPuts) && puts.any(|put| put.is_awaited && !put.is_answered)
    }

    fn begun(&self) -> [bool; 2] {
        [Write::W, Write::X].map(|write| self.history.has_begun(write))
    }

    /// The memory of a replica that begins to keep request ids now. Clients tell the true age of their ids.
    fn new_memory(&self) -> [Memory; 2] {
        self.begun().map(|has_begun| if has_begun { Memory::Lost } else { Memory::Short })
    }

    pub fn jump(&mut self, node: Node) {
        self.spent.jumps += 1;
        let replica = self.replicas[node].edit();
        replica.clock.0 += 2;
        self.top = self.top.max(replica.clock);
    }

    /// Ends the puts of a node, and the connections to it. The offers that it has sent can still arrive.
    fn stop(&mut self, node: Node) {
        for attempt in &mut self.attempts {
            let attempt = attempt.edit();
            if attempt.me == node {
                attempt.running = None;
                attempt.repeats = None;
                if let Some(rescuing) = &mut attempt.rescuing {
                    rescuing.is_over = true;
                }
            }
            attempt.disconnect(node, true);
        }
    }

    pub fn crash(&mut self, node: Node) {
        self.spent.crashes += 1;
        self.stop(node);
        let begun = self.begun();
        self.replicas[node].edit().restart(&self.setup, begun);
    }

    pub fn lose_disk(&mut self, node: Node) {
        self.spent.lost_disks += 1;
        self.stop(node);
        for attempt in &mut self.attempts {
            if let Some(running) = &mut attempt.edit().running {
                running.is_awaited = true;
            }
        }
        if let Some(get) = &mut self.slow_get
            && self.setup.keeps(Rule::GetEndsWithLostDisk)
        {
            get.edit().abandon();
        }
        let lacks = self.owners().without(node);
        let lost_up_to = lacks.map(|other| self.replicas[other].clock).max().unwrap_or_default();
        let empty = Replica { lacks, lost_up_to, is_refilled: true, ..Replica::new(self.new_memory()) };
        *self.replicas[node].edit() = empty;
    }

    pub fn refill(&mut self, node: Node, source: Node) {
        let from = self.replicas[source].clone();
        let replica = self.replicas[node].edit();
        let rule =
            if replica.is_refilled { Rule::RefillCopiesConsents } else { Rule::NewOwnerCopiesConsents };
        replica.compare(&self.setup, &from, self.setup.keeps(rule));
        replica.lacks = replica.lacks.without(source);
        if replica.lacks == Group::NONE {
            replica.is_refilled = false;
            replica.lost_up_to = Stamp(0);
        }
    }

    pub fn join(&mut self) {
        self.phase = Phase::Joint;
        self.replicas[D].edit().memory = self.new_memory();
    }

    pub fn sync(&mut self, node: Node, sources: Group) {
        let copies_consents = self.setup.keeps(Rule::NewOwnerCopiesConsents);
        for source in sources.without(node) {
            let from = self.replicas[source].clone();
            self.replicas[node].edit().compare(&self.setup, &from, copies_consents);
        }
        self.replicas[node].edit().is_synced = true;
    }

    /// A new owner that has not compared its copy in the joint phase answers no gets until it has done so with the other two.
    pub fn retire(&mut self) {
        self.phase = Phase::New;
        for node in ABD {
            if !self.replicas[node].is_synced {
                self.replicas[node].edit().lacks = ABD.without(node);
            }
        }
    }
}
