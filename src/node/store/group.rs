//! Carries out a group of jobs, one after the other, and keeps their results until they may be passed on.
//!
//! Each job reads, merges and writes before the next one begins. So two writes to one key can't overwrite each other. Votes that follow
//! each other and have nothing in common are carried out as one job (`vote_batch.rs`).

use super::attempt::{self, MustWait};
use super::job::{Done, EarlyResults, Job, copy_cause, dropped_keyspace, refuse, stamp_of};
use super::syncs::FailsOnPanic;
use super::vote_batch::VoteBatch;
use super::writer::Writer;
use crate::types::error::Cause;

/// Acknowledges a job after its sync, or reports why the sync has failed.
type Acknowledge = Box<dyn FnOnce(Result<(), Cause>) + Send>;

/// Jobs that were carried out together, and wait for their sync.
#[derive(Default)]
pub(super) struct Group {
    pub number: u64,
    pub waiting: Vec<Acknowledge>,
    /// The new versions that other nodes may have before the sync.
    pub early: EarlyResults,
}

impl Group {
    /// Makes one group of two whose early results were taken.
    pub fn followed_by(mut self, later: Group) -> Group {
        self.number = later.number;
        self.waiting.extend(later.waiting);
        self
    }

    /// Gives each job its result. Early versions that were not taken are never announced.
    pub fn acknowledge(self, synced: &Result<(), Cause>) {
        self.waiting.into_iter().for_each(|done| done(synced.clone()));
    }

    /// Keeps the result of a successful job until the sync. A failure is reported at once.
    fn add<T: Send + 'static>(&mut self, result: Result<T, Cause>, done: Done<T>) {
        match result {
            Ok(value) => self.waiting.push(Box::new(move |synced| done(synced.map(|()| value)))),
            Err(cause) => done(Err(cause)),
        }
    }
}

impl Writer {
    /// Carries out the jobs. If an attempt fails, those that remain stay in `jobs`. Returns `None` if the storage has failed before.
    pub(super) fn write_group(&self, jobs: &mut Vec<Job>) -> Option<Group> {
        if self.failure.get().is_some() {
            let cause = Cause::Storage("a sync has failed; the node must be restarted".into());
            jobs.drain(..).for_each(|job| refuse(job, cause.clone()));
            return None;
        }
        let _guard = FailsOnPanic(self);
        let mut group = Group { number: self.unsynced.lock().begin_group(), ..Group::default() };
        match attempt::whole_or_not(|| self.follow_stamps(jobs)) {
            Ok(Ok(())) => self.run_jobs(jobs, &mut group),
            Ok(Err(cause)) => jobs.drain(..).for_each(|job| refuse(job, cause.clone())),
            Err(MustWait) => {}
        }
        let clock_bound = {
            let _in_order = self.order.lock();
            self.minter.lock().clock().bound()
        };
        self.unsynced.lock().end_group(group.number, clock_bound);
        Some(group)
    }

    /// Keeps invariant 4 of the writer: sets the clock forward to the stamps of these jobs, and writes its new bound.
    fn follow_stamps(&self, jobs: &[Job]) -> Result<(), Cause> {
        let now = self.clock.mono();
        let greatest = jobs.iter().filter_map(stamp_of).max();
        let _in_order = self.order.lock();
        let is_due = self.bound.is_due(now);
        let bound = self.minter.lock().follow(greatest.into_iter(), is_due);
        if bound.writes.is_empty() {
            return Ok(());
        }
        self.write(&bound).inspect_err(|_| self.minter.lock().forget_leases())?;
        self.bound.written(now);
        Ok(())
    }

    fn run_jobs(&self, jobs: &mut Vec<Job>, group: &mut Group) {
        // The map is read after the jobs were taken, see invariant 5 of the writer.
        let map = self.map.borrow().clone();
        let mut votes = VoteBatch::for_jobs(jobs);
        let mut remaining = Vec::new();
        for job in jobs.drain(..) {
            if let Some(id) = dropped_keyspace(&job, &map) {
                refuse(job, Cause::UnknownKeyspace(format!("id {id}, dropped")));
                continue;
            }
            // The jobs keep their order, so none may pass one that must wait.
            let mut must_wait = !remaining.is_empty();
            if !must_wait && !votes.has_room_for(&job) {
                self.answer_votes(&mut votes, group);
                must_wait = !votes.is_empty();
            }
            if must_wait {
                remaining.push(job);
                continue;
            }
            let is_vote = matches!(job, Job::Offer(..) | Job::Accept(..));
            let _in_order = (!is_vote).then(|| self.order.lock());
            remaining.extend(self.run_job(job, &mut votes, group));
        }
        self.answer_votes(&mut votes, group);
        jobs.extend(votes.into_jobs().chain(remaining));
    }

    /// Gives the votes, and empties the batch. `group` keeps the answers until they may be sent, which for most is after the sync.
    /// Errors are sent at once. If an attempt fails, the votes that it has not given stay in the batch.
    pub(super) fn answer_votes(&self, batch: &mut VoteBatch, group: &mut Group) {
        if let Some(answers) = batch.decide_offers(|writes| self.vote(writes)) {
            group.add_offer_answers(answers);
        }
        for (result, done) in batch.decide_versions(|votes| self.accept(votes)).into_iter().flatten() {
            group.add(result, done);
        }
    }

    /// Carries out one job. A vote is only added to `votes`. Returns the job if its attempt has failed.
    fn run_job(&self, job: Job, votes: &mut VoteBatch, group: &mut Group) -> Option<Job> {
        match job {
            Job::Offer(write, to) => votes.add_offer(write, to),
            Job::Accept(vote, done) => votes.add_version(vote, done),
            Job::Mint(write, .., done) if write.is_outdated(self.clock.mono()) => done(Err(Cause::NotBegun)),
            Job::Mint(write, on_made, done) => {
                let Ok(minted) = attempt::job(|| self.mint(&write)) else {
                    return Some(Job::Mint(write, on_made, done));
                };
                if let Ok(minted) = &minted
                    && self.may_leave_early(&write, minted)
                {
                    let minted = minted.clone();
                    group.early.add(move || on_made(minted));
                }
                group.add(minted, done);
            }
            Job::Apply(incoming, done) => match attempt::job(|| self.apply(&incoming)) {
                Ok(applied) => group.add(applied, done),
                Err(MustWait) => return Some(Job::Apply(incoming, done)),
            },
            Job::Write(batch, done) => match attempt::job(|| self.write_own_state(&batch)) {
                Ok(written) => group.add(written, done),
                Err(MustWait) => return Some(Job::Write(batch, done)),
            },
            Job::Adopt(consents, done) => group.add(self.adopt(&consents), done),
            Job::BoundPromises(promises, done) => group.add(self.bound_promises(&promises), done),
            Job::Page(page, from, done) => group.add(self.store_page(&page, from), done),
            Job::Table(page, table, done) => group.add(self.add_table(&page, table), done),
            Job::Gap(keyspace, gap, done) => group.add(self.list_gap(keyspace, gap), done),
            Job::Build(step, done) => group.add(self.build_index(&step), done),
            Job::Purge(doomed, done) => group.add(self.purge(&doomed), done),
            Job::Shrink(entries, done) => group.add(self.shrink(&entries), done),
            Job::Forget(most, done) => group.add(self.forget_requests(most), done),
            Job::Tend(all, done) => group.add(self.tend(all), done),
            Job::SetAside(key, done) => group.add(self.set_aside(&key), done),
            Job::Restore(key, held, done) => group.add(self.restore(&key, &held), done),
            Job::Mend(mending, done) => group.add(self.mend(&mending), done),
            Job::Follow(map, batch, done) => group.add(self.follow_map(map, batch), done),
            Job::PartitionCopy(tree, event, done) => group.add(self.step_copy(tree, event), done),
            Job::If(condition, job) => {
                let checked = self.copies.lock().check(condition);
                match checked {
                    Ok(()) => {
                        return self.run_job(*job, votes, group).map(|job| Job::If(condition, Box::new(job)));
                    }
                    Err(refusal) => refuse(*job, copy_cause(refusal)),
                }
            }
        }
        None
    }
}
