//! Three replicas of three keys, with every combination of lost ranges and damaged records. They heal stretches in every order.
//!
//! The pages and the machine are the real ones. The newest version of each key is on two replicas, and an older one on the third.

use quoral::machine::Machine as _;
use quoral::replica::range_heal::{Effect, Event, RangeHeal};
use quoral::replica::{salvage, stored};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::span::Span;
use quoral::storage::{Batch, Storage as _, schema};
use quoral::types::ids::{KeyspaceId, NodeId, PartitionId};
use quoral::types::time::Mono;
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};

use super::{World, search};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Cell {
    Sound(u64),
    /// 0 means that the key was deleted.
    Healed(u64),
    Lost,
    Damaged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Bug {
    AsksOne,
    TrustsPartial,
    RefusesPartial,
}

#[derive(Debug, PartialEq)]
enum Flaw {
    /// A healed key lacks the newest version that has survived, or none has survived.
    Wrong,
    /// Nothing can be healed any more, although a lost key has a sound copy.
    Deadlock,
}

#[derive(Clone, Hash)]
struct Replicas {
    /// By node and key. Empty before the damage is chosen.
    cells: Vec<[Cell; 3]>,
    bug: Option<Bug>,
}

fn key_of(key: usize) -> Vec<u8> {
    [schema::range_prefix(PartitionId(0), KeyspaceId(0)), vec![b"abcd"[key]]].concat()
}

fn storage_of(cells: [Cell; 3]) -> MemoryStorage {
    let storage = MemoryStorage::new();
    let mut batch = Batch::new();
    for (key, cell) in cells.into_iter().enumerate() {
        match cell {
            Cell::Sound(stamp) | Cell::Healed(stamp) => {
                let payload = Payload::Value("v".into());
                let version = LwwVersion {
                    stamp: Stamp(stamp),
                    node: NodeId(1),
                    payload,
                    expires_at: None,
                    request: None,
                };
                batch.put(
                    key_of(key),
                    stored::encode(&key_of(key), None, &codec::encode_record(&Record::Lww(version))),
                );
            }
            Cell::Lost => storage.lose(&Span { from: key_of(key), to: key_of(key + 1) }, Vec::new()),
            Cell::Damaged => batch.put(key_of(key), "junk"),
        }
    }
    storage.write(&batch).unwrap();
    storage
}

impl Replicas {
    fn all_damage(&self) -> Vec<Replicas> {
        let of_node = |node: usize| {
            let sound: [Cell; 3] = std::array::from_fn(|key| Cell::Sound(if key == node { 1 } else { 2 }));
            let with_lost = move |keys: usize| {
                std::array::from_fn(|key| if keys >> key & 1 == 1 { Cell::Lost } else { sound[key] })
            };
            (0..8).map(with_lost).chain([[sound[0], Cell::Damaged, sound[2]]])
        };
        let all =
            of_node(0).flat_map(|a| of_node(1).flat_map(move |b| of_node(2).map(move |c| vec![a, b, c])));
        all.map(|cells| Replicas { cells, bug: self.bug }).collect()
    }

    /// Heals the stretch that begins with this key, if that is possible.
    fn heal(&self, node: usize, first: usize) -> Option<Replicas> {
        let last = (first..3).take_while(|key| self.cells[node][*key] == Cell::Lost).last()?;
        let range = Span { from: key_of(first), to: key_of(last + 1) };
        let others =
            (0..3).filter(|other| *other != node).take(if self.bug == Some(Bug::AsksOne) { 1 } else { 2 });
        let mut machine =
            RangeHeal::new(range.clone(), others.clone().map(|other| NodeId(other as u64)).collect());
        let mut effects = Vec::new();
        let mut newest = [0; 3];
        machine.checked_step(Mono(0), Event::Start, &mut effects);
        for other in others {
            let page = salvage::page(&storage_of(self.cells[other]), &range).unwrap();
            for (suffix, record) in &page.entries {
                let stamp = &mut newest[usize::from(suffix[0] - b'a')];
                *stamp = codec::decode_record(record).unwrap().stamp().0.max(*stamp);
            }
            let node = NodeId(other as u64);
            let is_partial = page.is_partial && self.bug != Some(Bug::TrustsPartial);
            let event = match is_partial && self.bug == Some(Bug::RefusesPartial) {
                true => Event::Failed(node),
                false => Event::Page { node, covered: page.covered, is_partial },
            };
            machine.checked_step(Mono(0), event, &mut effects);
        }
        let Effect::Restore(stretch) = effects.pop()? else { return None };
        let mut next = self.clone();
        (0..3)
            .filter(|key| stretch.contains(&key_of(*key)))
            .for_each(|key| next.cells[node][key] = Cell::Healed(newest[key]));
        Some(next)
    }

    fn survivor(&self, key: usize) -> Option<u64> {
        self.cells
            .iter()
            .filter_map(|cells| if let Cell::Sound(stamp) = cells[key] { Some(stamp) } else { None })
            .max()
    }
}

fn places() -> impl Iterator<Item = (usize, usize)> {
    (0..3).flat_map(|node| (0..3).map(move |key| (node, key)))
}

impl World for Replicas {
    type Flaw = Flaw;

    fn next(&self) -> Vec<Replicas> {
        if self.cells.is_empty() {
            return self.all_damage();
        }
        places().filter_map(|(node, key)| self.heal(node, key)).collect()
    }

    fn flaw(&self) -> Option<Flaw> {
        let is_wrong = |(node, key): (usize, usize)| matches!(self.cells[node][key], Cell::Healed(stamp) if Some(stamp) != self.survivor(key));
        if places().any(is_wrong) {
            return Some(Flaw::Wrong);
        }
        let waits =
            places().any(|(node, key)| self.cells[node][key] == Cell::Lost && self.survivor(key).is_some());
        (waits && places().all(|(node, key)| self.heal(node, key).is_none())).then_some(Flaw::Deadlock)
    }
}

#[test]
fn each_lost_key_gets_the_newest_version_that_has_survived() {
    let found = search(Replicas { cells: Vec::new(), bug: None }, 10);
    assert_eq!(found.flaw, None);
    assert!(found.states > 5_000, "only {} states", found.states);
}

#[test]
fn each_rule_is_needed() {
    for (bug, flaw) in [(Bug::TrustsPartial, Flaw::Wrong), (Bug::RefusesPartial, Flaw::Deadlock)] {
        assert_eq!(search(Replicas { cells: Vec::new(), bug: Some(bug) }, 10).flaw, Some(flaw));
    }
    let cells = vec![[Cell::Lost; 3], [Cell::Sound(1); 3], [Cell::Sound(2); 3]];
    assert_eq!(search(Replicas { cells, bug: Some(Bug::AsksOne) }, 1).flaw, Some(Flaw::Wrong));
}
