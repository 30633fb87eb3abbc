//! What the commit thread stores when it votes on offers, and what readers see then.

mod batches;
mod blind;
mod leaves;

use super::*;
use crate::node::store::job::{OfferedWrite, VoteTo};
use crate::node::store::shown::Shown;
use crate::quorum::consent::{Answer, FirmConsents, Kind, Offer, Offerer, Vote};
use crate::replica::fetch::Have;
use crate::replica::requests::{Fingerprint, RememberedRequest, WriteOutcome};
use crate::types::ids::{MapVersion, RequestId, TreeId};

const ID: RequestId = RequestId(1);
const OTHER: RequestId = RequestId(2);

/// A node with one key.
struct Node {
    storage: Arc<dyn Storage>,
    committer: Committer,
    write: Mint,
    tree: TreeId,
    /// The stamps of the tests count from here, because only young copies are remembered.
    zero: Stamp,
}

impl Node {
    fn new() -> Node {
        Node::on(Arc::new(MemoryStorage::default()), None)
    }

    fn on(storage: Arc<dyn Storage>, zero: Option<Stamp>) -> Node {
        Node::with_clock(storage, zero, Arc::new(SystemClock::default()))
    }

    fn with_clock(storage: Arc<dyn Storage>, zero: Option<Stamp>, clock: Arc<dyn Clock>) -> Node {
        let bound =
            crate::replica::mint::stored_number(&*storage, schema::META_CLOCK_BOUND).expect("readable");
        let mut parts = samples::parts(storage.clone(), watch::channel(Arc::new(map(3))).1);
        parts.clock = clock;
        parts.quarantine = crate::replica::quarantine::Quarantine::load(&*storage).expect("readable");
        parts.minter.clock_mut().observe(Stamp(bound));
        parts.minter.clock_mut().lease();
        let zero = zero.unwrap_or(Stamp::at(parts.clock.wall()));
        if bound == 0 {
            parts.minter.forget_leases();
        }
        let Some(Job::Mint(write, ..)) = jobs(1, &Arc::default()).into_iter().next() else {
            panic!("a mint")
        };
        let (partition, keyspace) = schema::split_range(&write.storage_key).expect("a record");
        let committer = Committer {
            storage: storage.clone(),
            writer: Arc::new(Writer::new(parts)),
            queues: Arc::new(queues::new(1).0),
            readers: Arc::new(Readers::new(CommitMode::Inline).expect("it needs no thread")),
            open_puts: Arc::default(),
            needs_bound: Arc::default(),
        };
        let write = Mint { conflicts: Conflicts::Lww, ..write };
        Node { storage, committer, write, tree: TreeId { partition, keyspace }, zero }
    }

    fn restarted(self) -> Node {
        Node::on(self.storage, Some(self.zero))
    }

    fn stamp(&self, number: u64) -> Stamp {
        Stamp(self.zero.0 + number)
    }

    fn run<T: Send + 'static>(&self, job: impl FnOnce(Done<T>) -> Job) -> Result<T, Cause> {
        let (send, receive) = std::sync::mpsc::channel();
        let mut jobs = vec![job(Box::new(move |done| drop(send.send(done))))];
        let writer = self.committer.writer();
        let mut group = writer.write_group(&mut jobs).expect("not failed");
        std::mem::take(&mut group.early).announce();
        writer.sync_and_acknowledge(group);
        receive.recv().expect("answered")
    }

    fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.write.storage_key, &self.write.payload)
    }

    fn version(&self, id: RequestId, stamp: Stamp) -> Record {
        let write = Mint { request: Some((id, self.fingerprint())), ..self.write.clone() };
        write.lww_version(NodeId(2), stamp, WallMs(0))
    }

    fn offered(&self, id: RequestId, kind: Kind, stamp: Stamp, has_version: bool) -> OfferedWrite {
        let storage_key = self.write.storage_key.clone();
        OfferedWrite {
            version: has_version.then(|| self.committer.seal(&storage_key, &self.version(id, stamp))),
            storage_key,
            tree: self.tree,
            epoch: map(3).owners_of(self.tree).expect("a tree").epoch,
            id,
            fingerprint: self.fingerprint(),
            age: None,
            offer: Offer { kind, stamp, has_version },
            offerer: Offerer::OwnPut,
        }
    }

    fn vote(&self, id: RequestId, kind: Kind, stamp: u64, has_version: bool) -> Vote {
        let write = self.offered(id, kind, self.stamp(stamp), has_version);
        let Ok(Answer::Vote(vote)) = self.run(|done| Job::Offer(write, VoteTo::Function(done))) else {
            panic!("no vote")
        };
        vote
    }

    fn receive(&self, stamp: u64, origin: Origin) -> Result<ApplyOutcome, Cause> {
        let record = Arc::new(self.version(ID, self.stamp(stamp)));
        let bytes = codec::encode_record(&record).into();
        let storage_key = self.write.storage_key.to_vec();
        let outcome =
            WriteOutcome { fingerprint: Some(self.fingerprint()), stamp: self.stamp(stamp), dot: None };
        let is_write = origin == Origin::Write;
        let entry = is_write.then_some(RememberedRequest { id: ID, outcome });
        self.run(|done| {
            Job::Apply(Incoming { storage_key, record, bytes, origin, old_hint: None, entry }, done)
        })
    }

    /// The stamp that a get sees. `None` if the record is hidden.
    fn get(&self) -> Option<u64> {
        let found =
            self.committer.fetch_for_get(&*self.storage, &self.write.storage_key).expect("readable")?;
        let Shown::Now(copy) = found else { panic!("all is synced") };
        Some(copy.map_or(0, |copy| copy.record.stamp().0 - self.zero.0))
    }

    /// Whether the stamp cache alone answers a get whose coordinator has the version of `ID` with this stamp.
    fn surely_shows(&self, stamp: u64) -> bool {
        self.committer.surely_shows(&self.write.storage_key, Have::of(&self.version(ID, self.stamp(stamp))))
    }

    fn remembered_stamp(&self) -> Option<Stamp> {
        self.committer.find_remembered(&*self.storage, ID).expect("readable").map(|outcome| outcome.stamp)
    }
}

#[test]
fn only_an_offer_that_brings_its_version_is_stored_and_counted() {
    let node = Node::new();
    assert!(node.vote(OTHER, Kind::Quick, 5, false).is_accepted);
    assert_eq!(node.get(), Some(0));
    assert!(node.vote(ID, Kind::Quick, 6, true).has_stored);
    assert_eq!(node.get(), Some(6));
    assert!(node.vote(OTHER, Kind::Count, 5, true).has_stored, "a newer version stands for it");
    assert_eq!(node.get(), Some(6));
    let node = node.restarted();
    let vote = node.vote(OTHER, Kind::Firm, 1 << 40, false);
    assert_eq!((vote.is_accepted, vote.counted), (false, Some(node.stamp(5))));
}

#[test]
fn a_firm_consent_hides_a_lower_copy_until_it_is_withdrawn_even_over_a_restart() {
    let node = Node::new();
    assert!(node.vote(ID, Kind::Firm, 9, false).is_accepted);
    let node = node.restarted();
    assert!(matches!(node.receive(5, Origin::Read), Err(Cause::NotServing(_))));
    assert_eq!(node.get(), None);
    assert!(!node.vote(ID, Kind::Count, 5, true).is_accepted);
    assert!(!node.vote(ID, Kind::Withdraw, 9, false).is_accepted, "the restart has ended that put");
    let after_get =
        OfferedWrite { offerer: Offerer::Get, ..node.offered(ID, Kind::Withdraw, node.stamp(9), false) };
    let answer = node.run(|done| Job::Offer(after_get, VoteTo::Function(done)));
    assert!(matches!(answer, Ok(Answer::Vote(vote)) if vote.counted == Some(node.stamp(5))), "{answer:?}");
    assert_eq!(node.restarted().get(), Some(5));
}

#[test]
fn a_get_does_not_show_a_hidden_version_that_is_replaced_while_it_reads() {
    let node = Node::new();
    node.vote(ID, Kind::Firm, 9, false);
    node.receive(5, Origin::Copy).expect("stored");
    let found = node.committer.read_unless_hidden(|| {
        let copy = crate::replica::fetch::fetch_for_get(&*node.storage, &node.write.storage_key);
        node.vote(ID, Kind::Count, 9, true);
        copy
    });
    let copy = found.expect("readable").expect("shown").expect("a record");
    assert_eq!(copy.record.stamp(), node.stamp(9));
}

#[test]
fn a_get_reads_at_most_twice_while_the_consents_of_other_writes_end() {
    let node = Node::new();
    node.receive(5, Origin::Copy).expect("stored");
    let mut reads = 0;
    let found = node.committer.read_unless_hidden(|| {
        reads += 1;
        assert!(reads <= 2, "the get could read for ever");
        node.vote(OTHER, Kind::Firm, 9, false);
        node.vote(OTHER, Kind::Withdraw, 9, false);
        crate::replica::fetch::fetch_for_get(&*node.storage, &node.write.storage_key)
    });
    assert!(found.expect("readable").is_some());
}

#[test]
fn a_get_waits_for_the_sync_of_the_withdrawal_that_has_uncovered_its_version() {
    let node = Node::new();
    node.vote(ID, Kind::Firm, 9, false);
    node.receive(5, Origin::Copy).expect("stored");
    let withdrawal = node.offered(ID, Kind::Withdraw, node.stamp(9), false);
    let writer = node.committer.writer();
    let group = writer
        .write_group(&mut vec![Job::Offer(withdrawal, VoteTo::Function(Box::new(drop)))])
        .expect("not failed");
    let found = node.committer.fetch_for_get(&*node.storage, &node.write.storage_key);
    assert!(matches!(found, Ok(Some(Shown::Later(..)))));
    writer.sync_and_acknowledge(group);
    assert_eq!(node.get(), Some(5));
}

#[test]
fn the_stamp_cache_answers_a_get_only_for_the_stored_version_once_that_is_synced() {
    let node = Node::new();
    assert!(!node.surely_shows(5));
    let offer = node.offered(ID, Kind::Quick, node.stamp(5), true);
    let writer = node.committer.writer();
    let group = writer.write_group(&mut vec![Job::Offer(offer, VoteTo::Function(Box::new(drop)))]);
    assert!(!node.surely_shows(5), "a power cut could still remove it");
    writer.sync_and_acknowledge(group.expect("not failed"));
    assert_eq!([4, 5, 6].map(|stamp| node.surely_shows(stamp)), [false, true, false]);
}

#[test]
fn the_stamp_cache_does_not_answer_a_get_for_a_hidden_version() {
    let node = Node::new();
    node.vote(ID, Kind::Firm, 9, false);
    node.receive(5, Origin::Copy).expect("stored");
    assert!(!node.surely_shows(5));
    node.vote(ID, Kind::Withdraw, 9, false);
    assert!(node.surely_shows(5));
}

#[test]
fn the_stamp_cache_does_not_answer_a_get_for_a_version_that_was_lost() {
    let storage = Arc::new(MemoryStorage::default());
    let node = Node::on(storage.clone(), None);
    node.vote(ID, Kind::Quick, 5, true);
    assert!(node.surely_shows(5));
    storage.lose(&crate::replica::lost::span_of(node.tree), Vec::new());
    assert!(!node.surely_shows(5));
}

#[test]
fn only_a_withdrawal_is_right_under_another_epoch() {
    let node = Node::new();
    let answer = |kind| {
        let write = OfferedWrite { epoch: MapVersion(0), ..node.offered(ID, kind, node.stamp(5), false) };
        node.run(|done| Job::Offer(write, VoteTo::Function(done)))
    };
    for kind in [Kind::Quick, Kind::Firm, Kind::Count] {
        assert!(matches!(answer(kind), Err(Cause::OwnersChanged(_))), "{kind:?}");
    }
    assert!(answer(Kind::Withdraw).is_ok());
}

#[test]
fn a_consent_that_is_taken_over_hides_a_lower_copy_too() {
    let node = Node::new();
    let consents = vec![FirmConsents { id: ID, tree: node.tree, stamps: vec![node.stamp(9)] }];
    node.run(|done| Job::Adopt(consents.clone(), done)).expect("stored");
    let node = node.restarted();
    assert_eq!(node.committer.firm_consents(&[node.tree]), consents);
    node.receive(5, Origin::Page).expect("stored");
    assert_eq!(node.get(), None);
    node.receive(9, Origin::Copy).expect("stored");
    assert_eq!(node.get(), Some(9));
}

#[test]
fn a_copy_is_counted_if_it_becomes_the_record() {
    let node = Node::new();
    node.vote(OTHER, Kind::Quick, 6, true);
    node.receive(5, Origin::Copy).expect("merged");
    assert_eq!(node.vote(ID, Kind::Quick, 1, false).counted, None);
    node.receive(7, Origin::Copy).expect("merged");
    assert_eq!(node.vote(ID, Kind::Quick, 1, false).counted, Some(node.stamp(7)));
}

#[test]
fn only_a_vote_that_names_nothing_stored_comes_before_the_sync() {
    let node = Node::new();
    node.vote(OTHER, Kind::Quick, 4, true);
    let must_wait = |kind, stamp, has_version| {
        let write = node.offered(ID, kind, node.stamp(stamp), has_version);
        node.committer.writer().vote(&[write]).expect("a vote")[0].must_wait
    };
    assert!(!must_wait(Kind::Quick, 5, false));
    assert!(must_wait(Kind::Quick, 1 << 40, false), "the stored bound of the clock is below it");
    assert!(must_wait(Kind::Count, 5, true));
    assert!(must_wait(Kind::Quick, 6, false), "it names the counted stamp");
}

#[test]
fn a_request_id_of_another_write_is_refused() {
    let node = Node::new();
    node.vote(ID, Kind::Quick, 5, true);
    let write = OfferedWrite {
        fingerprint: Fingerprint([7; 16]),
        ..node.offered(ID, Kind::Quick, node.stamp(6), false)
    };
    assert_eq!(node.run(|done| Job::Offer(write, VoteTo::Function(done))), Ok(Answer::IdTaken));
}

#[test]
fn the_coordinator_consents_at_once_only_to_a_new_id_and_within_the_stored_bound() {
    let node = Node::new();
    let consent = |id, stamp| {
        let write = node.offered(id, Kind::Quick, stamp, false);
        node.committer.consent_at_once(&write)
    };
    assert_eq!(consent(ID, node.stamp(5)), None, "no bound is stored");
    node.vote(OTHER, Kind::Quick, 4, true);
    assert!(consent(ID, node.stamp(5)).is_some_and(|vote| vote.is_accepted));
    assert_eq!(consent(ID, node.stamp(6)), None, "it has consented");
    assert!(!node.vote(ID, Kind::Quick, 6, false).is_accepted);
    assert_eq!(consent(OTHER, node.stamp(7)), None, "it has counted a stamp");
    let node = node.restarted();
    assert!(!node.vote(ID, Kind::Quick, 1 << 40, false).is_accepted, "it has forgotten its consent");
}

#[test]
fn a_replica_with_a_newer_version_remembers_the_request_of_a_write() {
    let node = Node::new();
    node.vote(OTHER, Kind::Quick, 6, true);
    assert_eq!(node.remembered_stamp(), None);
    node.receive(5, Origin::Write).expect("acknowledged");
    assert_eq!((node.remembered_stamp(), node.get()), (Some(node.stamp(5)), Some(6)));
}
