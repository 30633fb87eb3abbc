//! Dead versions of a `siblings` key count against no limit, and neither they nor contexts pile up beside a live sibling.

use std::collections::BTreeSet;

use bytes::Bytes;
use quoral::replica::duplicates;
use quoral::replica::mint::{self, Mint, MintError, Minted, Minter};
use quoral::replica::request_memory::RequestMemory;
use quoral::replica::requests::{self, Fingerprint};
use quoral::replica::stored;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::ids::{Incarnation, KeyspaceId, NodeId, PartitionId, RequestId};
use quoral::types::key::Key;
use quoral::types::limits::{CLOCK_SKEW_DEFAULT, LANE_SINGLE_DOTS, SIBLINGS_MAX};
use quoral::types::policy::Conflicts;
use quoral::types::time::{Mono, WallMs, WallRange};
use quoral::version::codec;
use quoral::version::dvv::{Context, Dot};
use quoral::version::hlc::{Hlc, Stamp};
use quoral::version::record::{Payload, Record};

/// The coordinator of all writes of one key.
struct Node {
    storage: MemoryStorage,
    minter: Minter,
    dots: BTreeSet<Dot>,
}

fn storage_key() -> Bytes {
    let key = Key::new(&b"k"[..], &b""[..]).expect("a valid key");
    schema::record_key(PartitionId(3), KeyspaceId(1), &key).into()
}

fn put(ttl_ms: Option<u64>) -> Mint {
    Mint {
        storage_key: storage_key(),
        conflicts: Conflicts::Siblings,
        payload: Payload::Value(Bytes::from_static(b"v")),
        seen: Context::new(),
        above: Stamp(0),
        ttl_ms,
        stands_in: false,
        lease: None,
        until: None,
        request: None,
    }
}

fn context_of(minted: &Minted) -> Context {
    let mut context = Context::new();
    context.insert(minted.dot.expect("a dot"));
    context
}

impl Node {
    fn new() -> Node {
        let minter = Minter::new(NodeId(1), Incarnation(7), Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT), 0);
        Node { storage: MemoryStorage::new(), minter, dots: BTreeSet::new() }
    }

    fn try_write(&mut self, now: WallRange, write: &Mint) -> Result<Minted, MintError> {
        let minted = mint::mint(&self.storage, &mut self.minter, now, write)?;
        self.storage.write(&minted.batch).expect("written");
        assert!(self.dots.insert(minted.dot.expect("a dot")), "a dot was issued twice");
        Ok(minted)
    }

    fn write(&mut self, now: u64, write: &Mint) -> Minted {
        self.try_write(WallRange::exact(WallMs(now)), write).expect("minted")
    }

    fn stored(&self) -> stored::Stored {
        stored::load(&self.storage, &storage_key()).expect("readable").expect("there")
    }

    /// The most single dots and actors that the record has while `write` is called for each of many milliseconds.
    fn largest_context(&mut self, mut write: impl FnMut(&mut Node, u64)) -> (usize, usize) {
        let mut largest = (0, 0);
        for now in 1..600 {
            write(self, now);
            let record = self.stored().record;
            assert!(
                record.versions() <= record.values(WallMs(now)).len() + 2,
                "dead versions pile up at {now}"
            );
            let single_dots = quoral::version::folding::replaced(&record).dots().len();
            largest = (largest.0.max(single_dots), largest.1.max(record.context().vector().len()));
        }
        largest
    }
}

#[test]
fn only_values_that_have_surely_expired_make_room() {
    let mut node = Node::new();
    for _ in 0..SIBLINGS_MAX {
        node.write(1_000, &put(Some(1_000)));
    }
    let in_doubt = WallRange { earliest: WallMs(1_999), ..WallRange::exact(WallMs(9_000)) };
    assert_eq!(node.try_write(in_doubt, &put(None)).err(), Some(MintError::TooManySiblings(SIBLINGS_MAX)));
    assert_eq!(node.write(2_000, &put(None)).versions, 2, "the new value and one tombstone");
}

#[test]
fn values_that_expire_leave_nothing_behind_a_lasting_one() {
    let mut node = Node::new();
    node.write(0, &put(None));
    let (single_dots, actors) = node.largest_context(|node, now| drop(node.write(now, &put(Some(3)))));
    assert!(single_dots <= 2 * LANE_SINGLE_DOTS && actors == 2, "{single_dots} single dots, {actors} actors");
    assert_eq!(node.stored().record.values(WallMs(u64::MAX)).len(), 1);
    let seen = node.stored().record.context();
    assert_eq!(node.write(600, &Mint { seen, ..put(None) }).versions, 1, "a get's context covers all lanes");
}

#[test]
fn deletes_leave_nothing_behind_a_lasting_value() {
    let mut node = Node::new();
    node.write(0, &put(None));
    let (single_dots, actors) = node.largest_context(|node, now| {
        let seen = context_of(&node.write(now, &put(None)));
        node.write(now, &Mint { seen, payload: Payload::Tombstone, ..put(None) });
    });
    assert!(single_dots <= 2 * LANE_SINGLE_DOTS && actors == 2, "{single_dots} single dots, {actors} actors");
}

/// Three values with the long TTL live at a time, and there are thirty in all.
#[test]
fn a_lane_is_used_again_when_its_old_sibling_has_gone() {
    let mut node = Node::new();
    let ttl = |now: u64| if now.is_multiple_of(20) { 60 } else { 2 };
    let (single_dots, actors) = node.largest_context(|node, now| drop(node.write(now, &put(Some(ttl(now))))));
    assert!(single_dots <= 5 * LANE_SINGLE_DOTS && actors <= 5, "{single_dots} single dots, {actors} actors");
}

/// A record loses a dot if its write is replaced by its request id alone.
#[test]
fn a_line_ends_if_the_last_dot_of_a_lane_is_unknown() {
    let mut node = Node::new();
    node.write(0, &put(None));
    for now in 1..100 {
        node.write(now, &put(Some(1)));
    }
    let older = codec::encode_record(&node.stored().record);
    node.write(100, &put(None));
    let mut batch = Batch::new();
    batch.put(storage_key(), stored::encode(&storage_key(), node.stored().line, &older));
    node.storage.write(&batch).expect("written");
    assert_eq!(node.write(101, &put(None)).dot.expect("a dot").counter, 1);
}

#[test]
fn an_expired_write_is_still_known_and_what_it_replaced_stays_away() {
    let mut node = Node::new();
    let first = node.write(0, &put(None));
    let id = RequestId(9);
    let request = Some((id, Fingerprint([0; 16])));
    node.write(1, &Mint { seen: context_of(&first), request, ..put(Some(1)) });
    let third = node.write(2, &put(None));
    node.write(3, &Mint { seen: context_of(&third), ..put(None) });
    assert!(requests::find_in_record(&node.storage, &storage_key(), id).expect("readable").is_some());
    let stale: Record = codec::decode_record(&first.record).expect("a record");
    assert_eq!(node.stored().record.merge(&stale), Ok(false));
}

/// The other node remembers its own dot of the write, which the past of the merged version has, and so the tombstone too.
#[test]
fn a_fold_does_not_make_a_live_write_that_was_sent_twice_a_late_copy() {
    let mut twice = put(None);
    twice.request = Some((RequestId(9), Fingerprint::of(&twice.storage_key, &twice.payload)));
    let mut other = Node::new();
    other.minter = Minter::new(NodeId(2), Incarnation(7), Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT), 0);
    let twin = other.write(0, &twice);
    let mut memory = RequestMemory::load(&other.storage, Mono(0)).expect("readable");
    let mut batch = Batch::new();
    memory.remember(twin.entry.as_slice(), WallMs(0), &mut batch);
    other.storage.write(&batch).expect("written");
    memory.note(&batch, 0, Mono(0));

    let mut node = Node::new();
    let live = node.write(0, &twice).dot.expect("a dot");
    let stored::Stored { line, mut record, .. } = node.stored();
    assert_eq!(record.merge(&other.stored().record), Ok(true));
    let mut batch = Batch::new();
    batch.put(storage_key(), stored::encode(&storage_key(), line, &codec::encode_record(&record)));
    node.storage.write(&batch).expect("written");
    node.write(1, &put(Some(1)));
    node.write(2, &put(None));

    let mut record = node.stored().record;
    let removed =
        duplicates::remove(&other.storage, &|id| memory.locate(id), &storage_key(), &mut record, &[live]);
    assert_eq!(removed, Ok(false));
}
