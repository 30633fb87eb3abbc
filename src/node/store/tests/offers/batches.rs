//! Offers that are voted on together.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::effort::ci_effort;
use crate::node::store::vote_batch::VoteBatch;
use crate::storage::{KeyValue, StorageError};
use crate::types::time::Mono;

impl Node {
    /// Makes an offer for the test key with this number. All test keys are in one partition.
    fn offered_for(&self, key: u8, id: u8, kind: Kind, stamp: u64, has_version: bool) -> OfferedWrite {
        let write = self.offered(RequestId(id.into()), kind, self.stamp(stamp), has_version);
        let storage_key = [&write.storage_key[..], &[key]].concat();
        let record = self.version(write.id, write.offer.stamp);
        OfferedWrite {
            fingerprint: Fingerprint::of(&storage_key, &self.write.payload),
            version: has_version.then(|| self.committer.seal(&storage_key, &record)),
            storage_key: storage_key.into(),
            ..write
        }
    }

    /// Carries out the offers as one group, first in an attempt, and returns their answers.
    fn answer_all(&self, writes: Vec<OfferedWrite>) -> Vec<Result<Answer, Cause>> {
        let mut jobs = Vec::new();
        let mut answers = Vec::new();
        for write in writes {
            let (send, answer) = std::sync::mpsc::channel();
            jobs.push(Job::Offer(write, VoteTo::Function(Box::new(move |done| drop(send.send(done))))));
            answers.push(answer);
        }
        let writer = self.committer.writer();
        let attempted = attempt::run(|| writer.write_group(&mut jobs));
        for group in [attempted, writer.write_group(&mut jobs)] {
            let mut group = group.expect("not failed");
            std::mem::take(&mut group.early).announce();
            writer.sync_and_acknowledge(group);
        }
        answers.iter().map(|answer| answer.try_recv().expect("answered")).collect()
    }

    fn records(&self) -> Vec<KeyValue> {
        let keys = (0..KEYS).map(|key| [&self.write.storage_key[..], &[key]].concat());
        keys.filter_map(|key| Some((key.clone(), self.storage.get(&key).expect("readable")?))).collect()
    }
}

const KEYS: u8 = 12;

/// A vote without the clock, which has seen all stamps of its group.
fn timeless(answer: Result<Answer, Cause>) -> Result<Answer, Cause> {
    match answer {
        Ok(Answer::Vote(vote)) => Ok(Answer::Vote(Vote { clock: Stamp::default(), ..vote })),
        other => other,
    }
}

fn is_stored(answer: Result<Answer, Cause>) -> bool {
    matches!(answer, Ok(Answer::Vote(Vote { has_stored: true, .. })))
}

fn any_offer() -> impl Strategy<Value = (u8, u8, Kind, u64, bool)> {
    let kind = prop_oneof![
        6 => Just((Kind::Quick, true)),
        1 => Just((Kind::Quick, false)),
        1 => Just((Kind::Firm, false)),
        1 => Just((Kind::Count, true)),
        1 => Just((Kind::Withdraw, false)),
    ];
    // Now and then a request id is used for a second key.
    let other_key = prop::option::weighted(0.1, 0..KEYS);
    (0..2 * KEYS, other_key, kind, 1..6_u64).prop_map(|(id, other_key, (kind, has_version), stamp)| {
        (other_key.unwrap_or(id % KEYS), id, kind, 100 * stamp + u64::from(id), has_version)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: ci_effort(16, 64), ..ProptestConfig::default() })]

    #[test]
    fn a_group_has_the_result_of_its_offers_one_by_one(
        offers in prop::collection::vec(any_offer(), 1..60),
        busy_every in 1..200_u64,
    ) {
        let storage = Arc::new(MemoryStorage::default());
        storage.set_busy_every(busy_every);
        let together = Node::on(Arc::new(Prefetched::new(storage)), None);
        let alone = Node::on(Arc::new(MemoryStorage::default()), Some(together.zero));
        let writes = |node: &Node| -> Vec<OfferedWrite> {
            let offered = |&(key, id, kind, stamp, has_version)| node.offered_for(key, id, kind, stamp, has_version);
            offers.iter().map(offered).collect()
        };
        // The second round shows that both nodes remember the same.
        for _ in 0..2 {
            let answers: Vec<_> = together.answer_all(writes(&together)).into_iter().map(timeless).collect();
            let one_by_one = writes(&alone).into_iter().flat_map(|write| alone.answer_all(vec![write]));
            prop_assert_eq!(answers, one_by_one.map(timeless).collect::<Vec<_>>());
            prop_assert_eq!(together.records(), alone.records());
            let sum = |node: &Node| node.committer.with_forest(Forest::total);
            prop_assert_eq!(sum(&together), sum(&alone));
            let consents = |node: &Node| node.committer.firm_consents(&[node.tree]);
            prop_assert_eq!(consents(&together), consents(&alone));
        }
    }
}

#[test]
fn the_versions_of_a_group_are_one_batch_of_the_storage() {
    let storage = Arc::new(MemoryStorage::default());
    let node = Node::on(storage.clone(), None);
    let writes: Vec<_> = (0..KEYS).map(|key| node.offered_for(key, key, Kind::Quick, 5, true)).collect();
    let mut jobs =
        writes.into_iter().map(|write| Job::Offer(write, VoteTo::Function(Box::new(drop)))).collect();
    let _unsynced = node.committer.writer().write_group(&mut jobs);
    assert_eq!(node.records().len(), usize::from(KEYS));
    assert_eq!(storage.unsynced(), 2, "the other batch has the bound of the clock");
}

#[test]
fn an_offer_for_a_damaged_record_fails_alone() {
    let node = Node::new();
    let writes: Vec<_> = (0..3).map(|key| node.offered_for(key, key, Kind::Quick, 5, true)).collect();
    let mut damage = Batch::new();
    damage.put(writes[1].storage_key.clone(), "no record");
    node.storage.write(&damage).expect("written");
    let answers: Vec<_> = node.answer_all(writes).into_iter().map(is_stored).collect();
    assert_eq!(answers, [true, false, true]);
}

/// Lets the storage fail the batch of many offers, and returns their answers.
fn answers_after(error: StorageError) -> (Node, Vec<Result<Answer, Cause>>) {
    let storage = Arc::new(MemoryStorage::default());
    let node = Node::on(storage.clone(), None);
    let writes: Vec<_> = (0..KEYS).map(|key| node.offered_for(key, key, Kind::Quick, 5, true)).collect();
    let (send, answers) = std::sync::mpsc::channel();
    let mut offers = VoteBatch::default();
    for write in writes {
        let send = send.clone();
        offers.add_offer(write, VoteTo::Function(Box::new(move |answer| drop(send.send(answer)))));
    }
    let mut group = node.committer.writer().write_group(&mut Vec::new()).expect("not failed");
    storage.fail_next_write(error);
    node.committer.writer().answer_votes(&mut offers, &mut group);
    node.committer.writer().sync_and_acknowledge(group);
    (node, answers.try_iter().collect())
}

#[test]
fn the_offers_of_a_refused_batch_are_stored_one_by_one() {
    let (node, answers) = answers_after(StorageError::Full);
    assert_eq!(answers.into_iter().map(is_stored).collect::<Vec<_>>(), [true; KEYS as usize]);
    assert_eq!(node.records().len(), usize::from(KEYS));
    assert_eq!(node.committer.writer().forest.lock().health().items, u64::from(KEYS));
    assert_eq!(node.committer.writer().read_requests().count(), u64::from(KEYS));
    assert_eq!(node.restarted().committer.writer().read_requests().count(), u64::from(KEYS));
}

#[test]
fn no_offer_of_a_batch_in_doubt_is_tried_again() {
    let (node, answers) = answers_after(StorageError::Io("the disk has gone".into()));
    let in_doubt = answers.iter().filter(|answer| matches!(answer, Err(Cause::InDoubt(_))));
    assert_eq!(in_doubt.count(), usize::from(KEYS));
    assert_eq!(node.records(), []);
}

/// Runs a function when the monotonic clock is read next, as another thread could at that moment.
#[derive(Default)]
struct Interrupted {
    clock: SystemClock,
    by: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Clock for Interrupted {
    fn mono(&self) -> Mono {
        let interruption = self.by.lock().take();
        if let Some(interruption) = interruption {
            interruption();
        }
        self.clock.mono()
    }

    fn wall(&self) -> WallMs {
        self.clock.wall()
    }
}

#[test]
fn once_a_batch_reads_the_clocks_no_other_thread_consents_to_any_of_its_ids() {
    let clock = Arc::new(Interrupted::default());
    let node = Arc::new(Node::with_clock(Arc::new(MemoryStorage::default()), None, clock.clone()));
    node.vote(OTHER, Kind::Quick, 4, true);
    let (send, consents) = std::sync::mpsc::channel();
    let same_node = node.clone();
    *clock.by.lock() = Some(Box::new(move || {
        let node = same_node;
        for id in [10, 11, 12] {
            let write = node.offered_for(id, id, Kind::Quick, 6, false);
            let vote = node.committer.consent_at_once(&write);
            send.send(vote.is_some()).expect("the test waits");
        }
    }));
    let writes = [10, 11].map(|id| node.offered_for(id, id, Kind::Quick, 5, true));
    node.committer.writer().vote(&writes).expect("votes");
    assert_eq!(consents.try_iter().collect::<Vec<_>>(), [false, false, true]);
}
