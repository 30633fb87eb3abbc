//! What readers and other replicas see of an `lww` version whose stamp is on trial.

use futures_util::FutureExt as _;

use super::*;
use crate::node::store::shown::Shown;
use crate::replica::mint::Minted;
use crate::replica::requests::{Fingerprint, RememberedRequest, WriteOutcome};
use crate::types::ids::RequestId;

const ID: RequestId = RequestId(1);

/// A node with one key.
struct Node {
    committer: Committer,
    write: Mint,
}

impl Node {
    fn new() -> Node {
        let (_storage, _maps, writer) = halted(map(3));
        let Some(Job::Mint(write, ..)) = jobs(1, &Arc::default()).into_iter().next() else {
            panic!("a mint")
        };
        let readers = Arc::new(Readers::new(CommitMode::Inline).expect("it needs no thread"));
        let committer = Committer {
            storage: writer.storage.clone(),
            writer: Arc::new(writer),
            queue: mpsc::channel(1).0,
            readers,
            open_puts: Arc::default(),
        };
        let request = Some((ID, Fingerprint::of(&write.storage_key, &write.payload)));
        Node { committer, write: Mint { conflicts: Conflicts::Lww, request, ..write } }
    }

    fn run<T: Send + 'static>(&self, job: impl FnOnce(Done<T>) -> Job) -> T {
        let (send, receive) = std::sync::mpsc::channel();
        let mut jobs = vec![job(Box::new(move |done| drop(send.send(done))))];
        let writer = self.committer.writer();
        writer.sync(writer.write_group(&mut jobs).expect("not failed")).acknowledge();
        receive.recv().expect("answered").expect("done")
    }

    fn mint(&self, own: &OwnVersions) -> Minted {
        self.run(|done| Job::Mint(self.write.clone(), own.clone(), Box::new(drop), done))
    }

    fn receive(&self, minted: &Minted, origin: Origin, entry: Option<RememberedRequest>) -> ApplyOutcome {
        let bytes = minted.record.clone();
        let record = Arc::new(codec::decode_record(&bytes).expect("a record"));
        let storage_key = self.write.storage_key.clone();
        self.run(|done| {
            Job::Apply(Incoming { storage_key, record, bytes, origin, old_hint: None, entry }, done)
        })
    }

    fn get(&self) -> Shown<Stamp> {
        let shown =
            self.committer.fetch_final(self.committer.storage(), &self.write.storage_key).expect("readable");
        shown.map(|copy| copy.expect("a record").record.stamp())
    }
}

#[test]
fn a_get_waits_for_the_trial_and_shows_the_final_stamp() {
    let (node, own) = (Node::new(), OwnVersions::default());
    node.mint(&own);
    let Shown::Later(mut get) = node.get() else { panic!("the first stamp is shown") };
    let second = node.mint(&own);
    assert_eq!((&mut get).now_or_never(), None);
    own.release();
    assert_eq!(get.now_or_never(), Some(Some(second.stamp)));
    assert!(!node.committer.writer().withheld.is_undecided(second.stamp, ID));
    assert!(matches!(node.get(), Shown::Now(stamp) if stamp == second.stamp));
}

#[test]
fn a_write_that_ends_during_its_trial_is_shown() {
    let (node, own) = (Node::new(), OwnVersions::default());
    let first = node.mint(&own);
    let Shown::Later(get) = node.get() else { panic!("the first stamp is shown") };
    drop(own);
    assert_eq!(get.now_or_never(), Some(Some(first.stamp)));
    assert!(node.committer.writer().withheld.is_undecided(first.stamp, ID));
}

#[test]
fn a_withheld_version_does_not_count_for_a_get_that_writes_it_back() {
    let (node, own) = (Node::new(), OwnVersions::default());
    let first = node.mint(&own);
    assert_eq!(node.receive(&first, Origin::Read, None), ApplyOutcome::Superseded(first.stamp));
    own.release();
    assert_eq!(node.receive(&first, Origin::Read, None), ApplyOutcome::Unchanged);
}

#[test]
fn a_replica_with_a_newer_version_remembers_the_request_of_a_final_write() {
    let node = Node::new();
    let [older, newer] = [(); 2].map(|()| node.mint(&OwnVersions::default()));
    let Mint { storage_key, payload, .. } = &node.write;
    let outcome = WriteOutcome {
        fingerprint: Some(Fingerprint::of(storage_key, payload)),
        stamp: older.stamp,
        dot: None,
    };
    let entry = RememberedRequest { id: RequestId(7), outcome };
    for (origin, remembered) in [(Origin::Write, None), (Origin::FinalWrite, Some(outcome))] {
        node.receive(&older, origin, Some(entry));
        assert_eq!(
            node.committer.find_request(node.committer.storage(), storage_key, entry.id),
            Ok(remembered)
        );
        assert!(matches!(node.get(), Shown::Now(stamp) if stamp == newer.stamp));
    }
}

/// The first version may still get another stamp, so its write must not be acknowledged by another node.
#[test]
fn a_later_version_of_the_same_node_does_not_decide_a_trial() {
    let (node, own) = (Node::new(), OwnVersions::default());
    let first = node.mint(&own).entry.expect("it has a request id");
    let later = node.mint(&OwnVersions::default());
    assert!(node.committer.is_undecided(node.committer.storage(), ID, &first.outcome, Some(later.stamp)));
}

#[test]
fn a_drawn_stamp_is_used_however_far_the_clock_has_gone_on_but_never_replaced() {
    let (mut node, own) = (Node::new(), OwnVersions::default());
    let draw = || node.committer.with_minter(|minter| minter.clock_mut().draw(WallMs(1), Stamp(0)));
    let (drawn, _later) = (draw(), draw());
    node.write.drawn = Some(drawn);
    assert_eq!(node.mint(&own).stamp, drawn);
    assert_eq!(node.committer.writer().mint(&node.write, &own, &mut false).err(), Some(Cause::NotBegun));
}
