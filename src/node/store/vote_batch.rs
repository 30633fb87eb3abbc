//! Collects the votes of a group that are decided together, and whose writes become one batch of the storage. They are votes on the
//! offers of `lww` puts (`offer_votes.rs`), and on the versions of `cas` keys (`votes.rs`).
//!
//! A vote reads what is stored for its key, and an offer also for its request id. The votes of a batch differ in both, so none needs the
//! writes of another, and the result is that of voting on them one after the other.
//!
//! Invariant: a vote never fails because another one is refused. A refused batch leaves no trace, so its votes are then tried one by one.

use std::slice;

use super::attempt;
use super::job::{Done, Job, OfferedWrite, Vote, VoteTo};
use crate::quorum::cas::messages::Response;
use crate::replica::request_packs::PACK_ENTRIES;
use crate::types::error::Cause;

/// The outcomes of a batch fit into one pack. With so few votes, a search for an equal key needs no index.
const VOTES_MAX: usize = PACK_ENTRIES as usize;
/// While the flush of the commit log is behind, each write moves at most 128 KiB to the engine. A batch must be much smaller.
const BYTES_MAX: usize = 32 << 10;

/// Votes with different keys and request ids, in the order of their jobs. Each has a receiver for its answer, at the same position.
#[derive(Default)]
pub(super) struct VoteBatch {
    offers: Vec<OfferedWrite>,
    offer_receivers: Vec<VoteTo>,
    versions: Vec<Vote>,
    version_receivers: Vec<Done<Response>>,
    bytes: usize,
}

impl VoteBatch {
    /// An empty batch for a group with these jobs.
    pub fn for_jobs(jobs: &[Job]) -> VoteBatch {
        let room = jobs.iter().take(VOTES_MAX).filter(|job| matches!(job, Job::Offer(..))).count();
        VoteBatch {
            offers: Vec::with_capacity(room),
            offer_receivers: Vec::with_capacity(room),
            ..VoteBatch::default()
        }
    }

    /// Whether all votes were given.
    pub fn is_empty(&self) -> bool {
        self.offers.is_empty() && self.versions.is_empty()
    }

    /// The votes that were not given, as jobs again.
    pub fn into_jobs(self) -> impl Iterator<Item = Job> {
        let offers =
            self.offers.into_iter().zip(self.offer_receivers).map(|(write, to)| Job::Offer(write, to));
        offers.chain(
            self.versions.into_iter().zip(self.version_receivers).map(|(vote, done)| Job::Accept(vote, done)),
        )
    }

    /// Whether the job may be added. If not, the batch must be voted on first.
    pub fn has_room_for(&self, job: &Job) -> bool {
        let (bytes, is_apart) = match job {
            Job::Offer(write, _) => {
                let is_related =
                    |other: &OfferedWrite| other.id == write.id || other.storage_key == write.storage_key;
                // A firm offer begins a new batch, because its check for room must see all earlier firm consents.
                (bytes_of(write), !write.offer.kind.is_firm() && !self.offers.iter().any(is_related))
            }
            Job::Accept(vote, _) => {
                (vote.bytes.len(), self.versions.iter().all(|other| other.storage_key != vote.storage_key))
            }
            _ => return false,
        };
        is_apart && self.offers.len() + self.versions.len() < VOTES_MAX && self.bytes + bytes <= BYTES_MAX
    }

    /// An empty batch takes any offer.
    pub fn add_offer(&mut self, write: OfferedWrite, to: VoteTo) {
        self.bytes += bytes_of(&write);
        self.offers.push(write);
        self.offer_receivers.push(to);
    }

    /// An empty batch takes any version.
    pub fn add_version(&mut self, vote: Vote, done: Done<Response>) {
        self.bytes += vote.bytes.len();
        self.versions.push(vote);
        self.version_receivers.push(done);
    }

    /// Votes on the offers, and takes them out. If an attempt fails, they stay, and there are no answers.
    pub fn decide_offers<V>(
        &mut self,
        vote: impl Fn(&[OfferedWrite]) -> Result<Vec<V>, Cause>,
    ) -> Option<impl Iterator<Item = (Result<V, Cause>, VoteTo)>> {
        let results = together_or_alone(&mut self.offers, vote)?;
        self.bytes = 0;
        Some(results.each().zip(self.offer_receivers.drain(..)))
    }

    /// The same for the versions.
    pub fn decide_versions(
        &mut self,
        vote: impl Fn(&[Vote]) -> Result<Vec<Response>, Cause>,
    ) -> Option<impl Iterator<Item = (Result<Response, Cause>, Done<Response>)>> {
        let results = together_or_alone(&mut self.versions, vote)?;
        self.bytes = 0;
        Some(results.each().zip(self.version_receivers.drain(..)))
    }
}

fn bytes_of(write: &OfferedWrite) -> usize {
    write.storage_key.len() + write.version.as_ref().map_or(0, |version| version.value.len())
}

/// Decides on all of `asked`, and empties it. `vote` must succeed for all that it gets, or for none. If an attempt fails, `asked` stays
/// as it is, and there are no results.
fn together_or_alone<A, V>(
    asked: &mut Vec<A>,
    vote: impl Fn(&[A]) -> Result<Vec<V>, Cause>,
) -> Option<Results<V>> {
    if asked.is_empty() {
        return None;
    }
    let results = match attempt::whole_or_not(|| vote(asked)).ok()? {
        Ok(votes) => Results::Together(votes),
        Err(cause) if asked.len() == 1 || matches!(cause, Cause::InDoubt(_)) => {
            Results::Alone(asked.iter().map(|_| Err(cause.clone())).collect())
        }
        Err(_) if attempt::needs_commit_thread().is_err() => return None,
        Err(_) => Results::Alone(asked.iter().map(|one| Ok(vote(slice::from_ref(one))?.remove(0))).collect()),
    };
    asked.clear();
    Some(results)
}

/// The usual case needs no second list.
enum Results<V> {
    Together(Vec<V>),
    Alone(Vec<Result<V, Cause>>),
}

impl<V> Results<V> {
    fn each(self) -> impl Iterator<Item = Result<V, Cause>> {
        let (together, alone) = match self {
            Results::Together(votes) => (votes, Vec::new()),
            Results::Alone(results) => (Vec::new(), results),
        };
        together.into_iter().map(Ok).chain(alone)
    }
}
