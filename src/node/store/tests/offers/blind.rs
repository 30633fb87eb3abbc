//! An exhaustive model of blind writes. The real writer has one key, and takes all sequences of steps up to some length.
//!
//! It leaves out the engine's snapshots and power cuts, which the tests of `lsm` and the simulator have.

use super::*;
use crate::antientropy::debts::{Payment, Replaced};
use crate::antientropy::rebuild::RebuildStep;
use crate::antientropy::tree::{RecordFingerprint, Sum};
use crate::effort::effort;
use crate::node::store::blind::read_replaced;
use crate::replica::stamp_cache::StampCache;
use crate::replica::stamp_ceilings::StampCeilings;
use crate::types::time::Mono;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    OfferNewer,
    OfferOlder,
    Mint,
    /// A newer version arrives by repair, which is never blind.
    Copy,
    Purge,
    /// A thread reads the open debts. Two can do that at the same time.
    ReadDebts,
    Pay,
    PayUnreadable,
    StoreSums,
    /// Begins a step of the rebuild, or ends the one that has begun.
    Rebuild,
    Crash,
}

const STEPS: [Step; 11] = [
    Step::OfferNewer,
    Step::OfferOlder,
    Step::Mint,
    Step::Copy,
    Step::Purge,
    Step::ReadDebts,
    Step::Pay,
    Step::PayUnreadable,
    Step::StoreSums,
    Step::Rebuild,
    Step::Crash,
];

/// A fault that the model must find.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Planted {
    CeilingsLostInCrash,
    NothingSubtracted,
}

struct World {
    node: Node,
    /// The stamp of the record that must be stored.
    newest: Option<Stamp>,
    read_debts: Vec<Vec<Payment>>,
    rebuilding: Option<RebuildStep>,
    planted: Option<Planted>,
}

fn start(storage: Arc<dyn Storage>) -> Node {
    let node = Node::on(storage, Some(Stamp(0)));
    let writer = node.committer.writer();
    *writer.stamps.lock() = StampCache::new(0);
    *writer.forest.lock() = Forest::load(&*node.storage).expect("readable");
    node
}

impl World {
    /// The key has a record that was written blindly over another one.
    fn new(planted: Option<Planted>) -> World {
        let storage = Arc::new(MemoryStorage::default());
        storage.set_defers_peeks();
        let mut world =
            World { node: start(storage), newest: None, read_debts: Vec::new(), rebuilding: None, planted };
        world.step(Step::Mint);
        world.step(Step::OfferNewer);
        assert_eq!(world.node.committer.writer().metrics.repair.blind_writes.get(), 2);
        world
    }

    fn record(&self) -> Option<Record> {
        let stored = stored::load(&*self.node.storage, &self.node.write.storage_key).expect("readable");
        stored.map(|stored| stored.record)
    }

    /// Whether the step would do anything.
    fn allows(&self, step: Step) -> bool {
        let forest = self.node.committer.writer().forest.lock();
        match step {
            Step::OfferOlder | Step::Purge => self.newest.is_some(),
            Step::ReadDebts => !forest.debts().is_empty() && self.read_debts.len() < 2,
            Step::Pay | Step::PayUnreadable => !self.read_debts.is_empty(),
            Step::Rebuild => self.rebuilding.is_some() || !forest.is_whole(self.node.tree),
            Step::StoreSums => forest.store(Mono(u64::MAX), 1).1 > 0,
            Step::OfferNewer | Step::Mint | Step::Copy | Step::Crash => true,
        }
    }

    fn step(&mut self, step: Step) {
        let node = &self.node;
        let writer = node.committer.writer();
        let newer = Stamp(writer.minter.lock().clock().bound().0 + 2);
        let offer = |stamp: Stamp| node.vote(RequestId(stamp.0.into()), Kind::Count, stamp.0, true);
        match step {
            Step::OfferNewer => {
                assert!(offer(newer).has_stored);
                self.newest = Some(newer);
            }
            Step::OfferOlder => _ = offer(Stamp(self.newest.expect("allowed").0 - 1)),
            Step::Mint => {
                let minted = node.run(|done| Job::Mint(node.write.clone(), Box::new(drop), done));
                self.newest = self.newest.max(Some(minted.expect("stored").stamp));
            }
            Step::Copy => {
                let record = node.write.lww_version(NodeId(2), newer, WallMs(0));
                let incoming = Incoming {
                    storage_key: node.write.storage_key.to_vec(),
                    bytes: codec::encode_record(&record).into(),
                    record: Arc::new(record),
                    origin: Origin::Copy,
                    old_hint: None,
                    entry: None,
                };
                node.run(|done| Job::Apply(incoming, done)).expect("stored");
                self.newest = Some(newer);
            }
            Step::Purge => {
                let digest = self.record().expect("allowed").digest();
                let dead = DeadRecord {
                    storage_key: node.write.storage_key.to_vec(),
                    digest,
                    listed_at: Default::default(),
                };
                assert_eq!(node.run(|done| Job::Purge(Purge::of(vec![dead]), done)), Ok(1));
                self.newest = None;
            }
            Step::ReadDebts => {
                self.read_debts.push(read_replaced(writer.forest.lock().debts().of(node.tree)))
            }
            Step::Pay => {
                self.pay((self.planted == Some(Planted::NothingSubtracted)).then_some(Replaced::Nothing))
            }
            Step::PayUnreadable => self.pay(Some(Replaced::Unreadable)),
            Step::StoreSums => {
                let (batch, count) = writer.forest.lock().store(Mono(u64::MAX), usize::MAX);
                node.storage.write(&batch).expect("written");
                writer.forest.lock().stored(count);
            }
            Step::Rebuild => self.rebuild(),
            Step::Crash => {
                self.node = start(node.storage.clone());
                self.read_debts.clear();
                self.rebuilding = None;
                if self.planted == Some(Planted::CeilingsLostInCrash) {
                    *self.node.committer.writer().ceilings.lock() = StampCeilings::new(Stamp(0));
                }
            }
        }
    }

    fn pay(&mut self, instead: Option<Replaced>) {
        let mut payments = self.read_debts.remove(0);
        for payment in &mut payments {
            payment.replaced = instead.unwrap_or(payment.replaced);
        }
        self.node.committer.writer().forest.lock().pay(Mono(0), self.node.tree, &payments);
    }

    fn rebuild(&mut self) {
        let writer = self.node.committer.writer();
        let mut forest = writer.forest.lock();
        if let Some(step) = self.rebuilding.take() {
            return forest.end_step(Mono(0), step).expect("readable");
        }
        let step = self.rebuilding.insert(forest.begin_step(&[]).expect("allowed"));
        step.read(&*self.node.storage, |key, value| writer.summary_of(key, value), &mut 10);
    }

    /// Each sum that counts as exact must be that of the stored record, in memory and on the disk.
    fn check(&self) -> Result<(), &'static str> {
        let record = self.record();
        if record.as_ref().map(Record::stamp) != self.newest {
            return Err("the newest version is not stored");
        }
        let key = &self.node.write.storage_key;
        let exact = record
            .iter()
            .map(|record| RecordFingerprint::of(key, record.digest()))
            .fold(Sum::default(), Sum::plus);
        let (_, _, slot) = schema::split_slot(key).expect("a record");
        let forest = self.node.committer.writer().forest.lock();
        let on_disk = Forest::load(&*self.node.storage).expect("readable");
        let sums = [forest.complete_leaf(self.node.tree, slot), forest.total(), on_disk.total()];
        if sums.into_iter().flatten().all(|sum| sum == exact) { Ok(()) } else { Err("a sum is wrong") }
    }

    /// Lets the background jobs end, and offers an old version once more.
    fn check_at_rest(mut self) -> Result<(), &'static str> {
        self.check()?;
        let chores = [Step::Rebuild, Step::Pay, Step::ReadDebts, Step::StoreSums];
        while let Some(step) = chores.into_iter().find(|step| self.allows(*step)) {
            self.step(step);
        }
        Forest::load(&*self.node.storage).expect("readable").total().ok_or("the sums are never stored")?;
        if self.allows(Step::OfferOlder) {
            self.step(Step::OfferOlder);
        }
        self.check()
    }
}

/// Checks the world after `steps`, and after each way to add up to `depth` more. Returns the number of these sequences.
fn explore(steps: &[Step], depth: usize, planted: Option<Planted>) -> Result<usize, String> {
    let mut world = World::new(planted);
    for step in steps {
        world.step(*step);
    }
    let next: Vec<Step> = STEPS.into_iter().filter(|step| depth > 0 && world.allows(*step)).collect();
    world.check_at_rest().map_err(|problem| format!("{problem} after {steps:?}"))?;
    let mut count = 1;
    for step in next {
        count += explore(&[steps, &[step]].concat(), depth - 1, planted)?;
    }
    Ok(count)
}

#[test]
fn blind_writes_keep_the_newest_version_and_leave_exact_trees() {
    println!("{} sequences", explore(&[], effort(2, 5), None).expect("no fault"));
}

#[test]
fn a_debt_that_is_read_before_a_rebuild_is_not_subtracted_after_it() {
    let steps = [Step::ReadDebts, Step::OfferNewer, Step::ReadDebts, Step::PayUnreadable];
    explore(&steps, effort(2, 4), None).expect("no fault");
}

#[test]
fn the_model_finds_planted_faults() {
    for (planted, problem) in
        [(Planted::CeilingsLostInCrash, "newest"), (Planted::NothingSubtracted, "a sum")]
    {
        let found = explore(&[], 1, Some(planted)).expect_err("a fault");
        assert!(found.contains(problem), "{found}");
    }
}

#[test]
fn a_record_that_seems_damaged_is_not_replaced_blindly() {
    let World { node, .. } = World::new(None);
    let writer = node.committer.writer();
    let key = &node.write.storage_key;
    assert!(writer.blind(key).is_some());
    writer.suspect(key);
    assert!(writer.blind(key).is_none());
}

#[test]
fn a_node_that_stops_pays_its_debts_and_stores_the_sums() {
    let world = World::new(None);
    world.node.committer.store_last_regions();
    assert!(Forest::load(&*world.node.storage).expect("readable").total().is_some());
    assert_eq!(world.check(), Ok(()));
}
