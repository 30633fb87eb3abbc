//! Tests how a coordinator makes new versions: it must never give one name to two versions.

use super::*;
use crate::storage::memory::MemoryStorage;
use crate::types::ids::{KeyspaceId, PartitionId};
use crate::types::key::Key;
use crate::types::limits::CLOCK_SKEW_DEFAULT;

const NOW: WallRange = WallRange::exact(WallMs(1_000));

fn minter(lease: u64) -> Minter {
    Minter::new(NodeId(1), Incarnation(7), Hlc::new(Stamp(0), CLOCK_SKEW_DEFAULT), lease)
}

fn write(conflicts: Conflicts, seen: Context) -> Mint {
    let key = Key::new(&b"k"[..], &b""[..]).expect("a valid key");
    Mint {
        storage_key: schema::record_key(PartitionId(3), KeyspaceId(1), &key).into(),
        conflicts,
        payload: Payload::Value(Bytes::from_static(b"v")),
        seen,
        above: Stamp(0),
        ttl_ms: None,
        stands_in: false,
        lease: None,
        until: None,
        request: None,
    }
}

fn mint_and_write(storage: &MemoryStorage, minter: &mut Minter, write: &Mint) -> Minted {
    let minted = mint(storage, minter, NOW, write).expect("minted");
    storage.write(&minted.batch).expect("written");
    minted
}

#[test]
fn lww_stamps_grow_even_when_the_clock_stands() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    let w = write(Conflicts::Lww, Context::new());
    let a = mint_and_write(&storage, &mut m, &w);
    let b = mint_and_write(&storage, &mut m, &w);
    assert!(b.stamp > a.stamp);
    assert!(stored_number(&storage, schema::META_CLOCK_BOUND).expect("a number") > b.stamp.0);
}

#[test]
fn a_line_is_extended_and_blind_writes_become_siblings() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    let a = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, Context::new()));
    let b = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, Context::new()));
    assert_eq!(b.versions, 2);
    let (a, b) = (a.dot.expect("a dot"), b.dot.expect("a dot"));
    assert_eq!((a.actor, a.counter, b.counter), (b.actor, 1, 2));
    let mut seen = Context::new();
    seen.insert(a);
    seen.insert(b);
    let c = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, seen));
    assert_eq!(c.versions, 1);
    assert_eq!(stored_number(&storage, schema::META_ACTOR_EPOCH_LEASE).expect("a number"), ACTOR_EPOCH_LEASE);
}

/// Test of the known failure F10: a coordinator that lost its copy does not issue its old dots again.
#[test]
fn f10_a_lost_record_starts_a_new_actor_epoch() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    let w = write(Conflicts::Siblings, Context::new());
    let first = mint_and_write(&storage, &mut m, &w).dot.expect("a dot");
    let mut forget = Batch::new();
    forget.delete(w.storage_key.clone());
    storage.write(&forget).expect("written");
    let again = mint_and_write(&storage, &mut m, &w).dot.expect("a dot");
    assert_ne!(first, again);
    assert_ne!(first.actor.epoch, again.actor.epoch);
}

/// Test of the known failure F11: if a record came from another replica, and this node had none, the record
/// has no local mark. So this node does not continue the record's line of dots.
#[test]
fn f11_a_replicated_record_is_not_extended() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    let w = write(Conflicts::Siblings, Context::new());
    let first = mint_and_write(&storage, &mut m, &w);
    let mut replicated = Batch::new();
    replicated.put(w.storage_key.clone(), stored::encode(&w.storage_key, None, &first.record));
    storage.write(&replicated).expect("written");
    let next = mint_and_write(&storage, &mut m, &w);
    assert_ne!(first.dot.expect("a dot").actor, next.dot.expect("a dot").actor);
    assert_eq!(next.versions, 2, "and both are kept");
}

/// After a restart the node takes actor epochs (numbers of series of dots) above the range that it had reserved
/// durably. So it uses none twice.
#[test]
fn actor_epochs_go_on_above_the_lease_after_a_restart() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    let w = write(Conflicts::Siblings, Context::new());
    let first = mint_and_write(&storage, &mut m, &w).dot.expect("a dot");
    let mut restarted = minter(stored_number(&storage, schema::META_ACTOR_EPOCH_LEASE).expect("a number"));
    let mut forget = Batch::new();
    forget.delete(w.storage_key.clone());
    storage.write(&forget).expect("written");
    let again = mint_and_write(&storage, &mut restarted, &w).dot.expect("a dot");
    assert!(again.actor.epoch > first.actor.epoch);
}

fn dot(epoch: u64, counter: u64) -> Dot {
    let actor = Actor { node: NodeId(1), incarnation: Incarnation(7), epoch: ActorEpoch(epoch) };
    Dot { actor, counter }
}

fn covering(dots: &[Dot]) -> Context {
    let mut context = Context::new();
    dots.iter().for_each(|dot| context.insert(*dot));
    context
}

/// If a context covered a version that this node makes later, that version would vanish, or the record
/// would become unreadable.
#[test]
fn a_context_of_versions_not_yet_made_is_refused() {
    let storage = MemoryStorage::default();
    let mut m = minter(10);
    let forged = write(Conflicts::Siblings, covering(&[dot(11, 1)]));
    assert_eq!(mint(&storage, &mut m, NOW, &forged).err(), Some(MintError::Forged));
    let last_incarnation = Actor { incarnation: Incarnation(u64::MAX), ..dot(1, 1).actor };
    let forged = write(Conflicts::Siblings, covering(&[Dot { actor: last_incarnation, counter: 1 }]));
    assert_eq!(mint(&storage, &mut m, NOW, &forged).err(), Some(MintError::Forged));
    assert_eq!(storage.get(&forged.storage_key).expect("readable"), None, "nothing is stored");
    let honest = write(Conflicts::Siblings, covering(&[dot(10, 1)]));
    assert_eq!(mint_and_write(&storage, &mut m, &honest).dot, Some(dot(11, 1)));
}

/// Test of the known failure F10: a node made versions while its clock was ahead, and then lost its disk. The
/// incarnation that it chooses next must be above the old one.
#[test]
fn f10_a_context_of_a_later_incarnation_is_outlived() {
    let storage = MemoryStorage::default();
    let mut m = minter(10);
    let later_incarnation = Actor { incarnation: Incarnation(70), ..dot(1, 1).actor };
    let seen = covering(&[Dot { actor: later_incarnation, counter: 1 }]);
    let made = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, seen)).dot.expect("a dot");
    assert_eq!(made.actor.incarnation, Incarnation(71));
    assert_eq!(stored_number(&storage, schema::META_NAMES), Ok(71), "also after a restart");
}

/// One forged context must not make this node refuse the contexts that it has given out itself.
#[test]
fn a_context_of_the_last_incarnation_spoils_no_other() {
    let storage = MemoryStorage::default();
    let mut m = minter(10);
    let last_incarnation = Actor { incarnation: LAST_INCARNATION, ..dot(1, 1).actor };
    let forged = covering(&[Dot { actor: last_incarnation, counter: 1 }]);
    let first = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, forged)).dot.expect("a dot");
    let honest = write(Conflicts::Siblings, covering(&[first]));
    assert_eq!(mint_and_write(&storage, &mut m, &honest).versions, 1, "it replaces the first");
}

/// The forged context came through another node. So the stored record claims to cover the next actor epochs of this
/// node.
#[test]
fn an_actor_epoch_that_the_record_already_covers_is_passed_over() {
    let storage = MemoryStorage::default();
    let mut m = minter(10);
    let other = Actor { node: NodeId(2), ..dot(1, 1).actor };
    let sibling = Sibling {
        dot: Dot { actor: other, counter: 1 },
        past: covering(&[dot(11, 1), dot(12, 3)]),
        request: None,
        stamp: Stamp(5),
        payload: Payload::Value(Bytes::from_static(b"forged")),
        expires_at: None,
    };
    let blind = write(Conflicts::Siblings, Context::new());
    let mut batch = Batch::new();
    let bytes = codec::encode_record(&Record::Siblings(vec![sibling]));
    batch.put(blind.storage_key.clone(), stored::encode(&blind.storage_key, None, &bytes));
    storage.write(&batch).expect("written");
    let minted = mint_and_write(&storage, &mut m, &blind);
    assert_eq!(minted.dot, Some(dot(13, 1)));
    assert_eq!(minted.versions, 2, "nothing is swallowed");
}

#[test]
fn the_limit_on_siblings_is_for_writes_that_add_one() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    let blind = write(Conflicts::Siblings, Context::new());
    for _ in 0..SIBLINGS_MAX {
        mint_and_write(&storage, &mut m, &blind);
    }
    let refused = mint(&storage, &mut m, NOW, &blind).expect_err("one too many");
    assert_eq!(refused, MintError::TooManySiblings(SIBLINGS_MAX));
    let all = stored::load(&storage, &blind.storage_key).expect("readable").expect("there");
    let resolved = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, all.record.context()));
    assert_eq!(resolved.versions, 1);
}

#[test]
fn the_limit_on_bytes_is_for_writes_that_add_some() {
    let storage = MemoryStorage::default();
    let mut m = minter(0);
    // Two replicas accepted these writes while they could not reach each other.
    let actor = Actor { node: NodeId(2), ..dot(1, 1).actor };
    let value = Payload::Value(Bytes::from(vec![7; RECORD_BYTES_MAX / 4]));
    let sibling = |counter| Sibling {
        dot: Dot { actor, counter },
        past: Context::new(),
        request: None,
        stamp: Stamp(counter),
        payload: value.clone(),
        expires_at: None,
    };
    let merged = Record::Siblings((1..=6).map(sibling).collect());
    let blind = write(Conflicts::Siblings, Context::new());
    let mut batch = Batch::new();
    let bytes = codec::encode_record(&merged);
    batch.put(blind.storage_key.clone(), stored::encode(&blind.storage_key, None, &bytes));
    storage.write(&batch).expect("written");
    let refused = mint(&storage, &mut m, NOW, &blind).expect_err("more bytes");
    assert!(matches!(refused, MintError::TooLarge(bytes) if bytes > RECORD_BYTES_MAX), "{refused}");
    let one = covering(&[Dot { actor, counter: 1 }]);
    let fewer = mint_and_write(&storage, &mut m, &write(Conflicts::Siblings, one));
    assert_eq!(fewer.versions, 6, "one of six is replaced");
}

#[test]
fn a_new_incarnation_is_stored_again_if_its_batch_was_refused() {
    let (node, clock) = (NodeId(1), Hlc::new(Stamp(0), std::time::Duration::ZERO));
    let mut later = Context::new();
    later
        .insert(Dot { actor: Actor { node, incarnation: Incarnation(7), epoch: ActorEpoch(1) }, counter: 1 });
    let mut minter = Minter::new(node, Incarnation(1), clock, 0);
    let batch_of = |minter: &mut Minter| {
        let mut batch = Batch::new();
        minter.outlive(&later, &mut batch);
        batch
    };
    let refused = batch_of(&mut minter);
    assert!(!refused.is_empty());
    minter.forget_leases();
    assert_eq!(batch_of(&mut minter), refused);
    assert!(batch_of(&mut minter).is_empty());
}
