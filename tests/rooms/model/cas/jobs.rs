//! The refill of a lost disk (rule 7) and the purge of a tombstone (rule 8). Each sets a fence, and then copies from or deletes at
//! all home replicas. A phase visits the nodes one at a time, in any order.

use quoral::version::cas::version::{BallotNumber, CasBallot};

use super::cluster::Cluster;
use super::owners::{NodeSet, members};
use super::setup::Rule;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// A purge waits for its read.
    Settle,
    Survey,
    Raise,
    Copy,
    Delete,
}

#[derive(Clone, Copy, Hash)]
pub struct Job {
    pub node: usize,
    /// The nodes that this phase has not visited yet.
    pub left: NodeSet,
    phase: Phase,
    epoch: usize,
    greatest: BallotNumber,
    /// `None` in a refill.
    tombstone: Option<CasBallot>,
}

impl Cluster<'_> {
    fn job(&self, node: usize, tombstone: Option<CasBallot>) -> Job {
        let epoch = self.replicas[node].epoch;
        Job { node, left: 0, phase: Phase::Settle, epoch, greatest: BallotNumber(0), tombstone }
    }

    pub fn begin_refill(&mut self, node: usize) {
        let phase = match self.setup.without {
            Some(Rule::RefillFences) => Phase::Copy,
            _ => Phase::Survey,
        };
        self.enter(self.job(node, None), phase);
    }

    fn is_confirmed(&self, job: &Job) -> bool {
        let holds = |node: usize| {
            self.replicas[node].ballot() == job.tombstone && !self.replicas[node].copy.is_refilling
        };
        members(self.context.epochs[job.epoch].homes).all(holds) || !self.setup.keeps(Rule::PurgeNeedsAll)
    }

    /// All replicas hold the tombstone, and wait for a probation (`src/tombstone/mod.rs`). The wait outlasts older copies that are on their way,
    /// the skew of the clocks, and the requests whose receipts the tombstone may have. Other rounds and all sent versions survive it.
    pub fn begin_purge(&mut self, node: usize) -> Option<()> {
        let tombstone =
            self.replicas[node].copy.version.clone().filter(|held| held.register.value().is_none())?;
        let job = Some(self.job(node, Some(tombstone.ballot))).filter(|job| self.is_confirmed(job))?;
        for at in 0..=self.position_of(tombstone.ballot) {
            let sent = &mut self.sent.edit()[at];
            sent.has_copies &= sent.version.ballot == tombstone.ballot;
            self.time_out(self.sent[at].from);
        }
        self.progress.edit().past = tombstone.register.stamp;
        if self.setup.fences_first {
            let homes = self.context.epochs[job.epoch].homes;
            let greatest = members(homes).map(|home| self.fence(home, BallotNumber(0))).max()?;
            members(homes).for_each(|home| _ = self.fence(home, greatest));
        }
        self.keep(job);
        Some(())
    }

    /// The version of `node`, if a majority has voted for it.
    pub fn voted_for(&self, node: usize) -> Option<CasBallot> {
        let ballot = self.replicas[node].ballot()?;
        let homes = self.context.epochs[self.replicas[node].epoch].homes;
        let has_voted = |home: &usize| {
            self.replicas[*home]
                .copy
                .version
                .as_ref()
                .is_some_and(|held| held.ballot == ballot && held.is_vote)
        };
        (2 * members(homes).filter(has_voted).count() > members(homes).count()).then_some(ballot)
    }

    pub fn settle_purge(&mut self, decided: Option<CasBallot>) {
        let job = self.progress.edit().jobs.pop().expect("a purge is the last job");
        let Some(tombstone) = job.tombstone.filter(|_| job.tombstone == decided) else { return };
        match self.setup.without {
            Some(Rule::PurgeRaisesMarks) => self.enter(job, Phase::Delete),
            Some(Rule::PurgeEndsAllRounds) => {
                self.enter(Job { greatest: tombstone.number, ..job }, Phase::Raise)
            }
            _ if self.setup.fences_first => {
                self.enter(Job { greatest: tombstone.number, ..job }, Phase::Raise)
            }
            _ => self.enter(Job { greatest: tombstone.number, ..job }, Phase::Survey),
        }
    }

    fn keep(&mut self, job: Job) {
        let jobs = &mut self.progress.edit().jobs;
        jobs.push(job);
        jobs.sort_by_key(|job| (job.tombstone, job.node));
    }

    fn enter(&mut self, job: Job, phase: Phase) {
        let homes = self.context.epochs[job.epoch].homes;
        let greatest = BallotNumber(0);
        match phase {
            Phase::Delete if !self.setup.counts_votes && !self.is_confirmed(&job) => {}
            Phase::Delete => self.keep(Job { phase, left: homes, greatest, ..job }),
            Phase::Copy => self.keep(Job { phase, left: homes & !(1 << job.node), greatest, ..job }),
            // The node of a fence visits itself at once.
            Phase::Settle | Phase::Survey | Phase::Raise => {
                self.visit(Job { phase, left: homes, ..job }, job.node)
            }
        }
    }

    pub fn work(&mut self, at: usize, node: usize) -> Option<()> {
        let job = self.progress.edit().jobs.remove(at);
        if job.epoch != self.replicas[job.node].epoch && job.tombstone.is_none() {
            self.begin_refill(job.node);
            return Some(());
        }
        if job.phase == Phase::Copy {
            self.learn(node, job.epoch);
            (self.replicas[node].epoch == job.epoch).then_some(())?;
        }
        self.visit(job, node);
        Some(())
    }

    fn fence(&mut self, node: usize, number: BallotNumber) -> BallotNumber {
        let greatest = self.replica(node).promises.edit().fence(number);
        self.finish_write(node);
        self.replica(node).store_bound();
        greatest
    }

    fn visit(&mut self, mut job: Job, node: usize) {
        match job.phase {
            Phase::Survey if !self.setup.keeps(Rule::FenceHasTwoSteps) => {
                let own = self.fence(node, BallotNumber(0));
                self.fence(node, own);
            }
            Phase::Survey => job.greatest = job.greatest.max(self.fence(node, BallotNumber(0))),
            Phase::Raise => _ = self.fence(node, job.greatest),
            Phase::Copy if self.setup.keeps(Rule::RefillCopies) => self.copy_from(job.node, node),
            Phase::Delete if self.replicas[node].ballot() == job.tombstone => {
                self.replica(node).copy.edit().version = None;
                self.has_news = true;
            }
            Phase::Settle | Phase::Copy | Phase::Delete => {}
        }
        job.left &= !(1 << node);
        match job.phase {
            _ if job.left != 0 => self.keep(job),
            Phase::Survey => self.enter(job, Phase::Raise),
            Phase::Raise => {
                self.enter(job, if job.tombstone.is_some() { Phase::Delete } else { Phase::Copy })
            }
            Phase::Copy => {
                self.replica(job.node).copy.edit().is_refilling = false;
                self.complete(job.node, job.epoch);
            }
            Phase::Settle | Phase::Delete => {}
        }
    }
}
