//! Two replicas in memory that exchange records by anti-entropy, and the cost of their messages. The tests
//! and `examples/antientropy.rs` use them.
//!
//! The file that includes this one must import the names that this code uses.

use super::*;

/// The Merkle tree that both replicas have.
pub const PLACE: TreeId = TreeId { partition: PartitionId(3), keyspace: KeyspaceId(1) };

/// In these tests a stored value is just a version number, and a merge keeps the greater one.
pub fn summary_of(_: &[u8], value: &[u8]) -> Option<Summary> {
    let version: [u8; 8] = value.try_into().ok()?;
    let mut digest = [0; 16];
    digest[..8].copy_from_slice(&version);
    Some(Summary { digest: Digest(digest), stamp: Stamp(u64::from_be_bytes(version)) })
}

/// The storage key of a record with its own partition key.
pub fn key(number: u32) -> Vec<u8> {
    let key = Key::new(format!("k{number}"), &b""[..]).expect("valid");
    schema::record_key(PLACE.partition, PLACE.keyspace, &key)
}

/// The storage key of a record that shares its partition key with the others.
pub fn sort_key(number: u32) -> Vec<u8> {
    let key = Key::new(&b"one"[..], format!("{number}")).expect("valid");
    schema::record_key(PLACE.partition, PLACE.keyspace, &key)
}

/// One of the two replicas.
#[derive(Default)]
pub struct Replica {
    pub storage: MemoryStorage,
    pub forest: Forest,
}

impl Replica {
    pub fn get(&self, key: &[u8]) -> Option<[u8; 8]> {
        self.storage.get(key).expect("read").and_then(|value| value.try_into().ok())
    }

    /// Merges a version into the stored one. Returns whether the new version was newer.
    pub fn merge(&mut self, key: &[u8], version: [u8; 8]) -> bool {
        let before = self.get(key);
        if before.is_some_and(|before| before >= version) {
            return false;
        }
        let mut batch = Batch { writes: self.forest.before_write(key).into_iter().collect() };
        batch.put(key, version);
        self.storage.write(&batch).expect("written");
        let digest = |version: Option<[u8; 8]>| {
            version.and_then(|version| summary_of(key, &version)).map(|summary| summary.digest)
        };
        let change = Change { before: digest(before), after: digest(Some(version)), dead_since: None };
        self.forest.written(Mono(0), key, HashedChange::of(key, change));
        true
    }

    pub fn records(&self) -> StoredRecords<'_> {
        StoredRecords { storage: &self.storage, summary_of: &summary_of }
    }

    pub fn children(&self, node: TreeNode, salt: Salt) -> Vec<u64> {
        self.forest.children(PLACE, node).expect("whole").into_iter().map(|sum| sum.short(salt)).collect()
    }

    pub fn all(&self) -> BTreeMap<Vec<u8>, [u8; 8]> {
        let mut all = BTreeMap::new();
        let (from, to) = schema::slot_range(PLACE.partition, PLACE.keyspace, (0, u16::MAX));
        let to = to.as_deref().map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        self.storage
            .scan(std::ops::Bound::Included(&from), to, false, &mut |key, value| {
                all.insert(key.to_vec(), value.try_into().expect("8 bytes"));
                true
            })
            .expect("read");
        all
    }
}

/// The salt (the random number that shortens fingerprints) of exchanges in which a test sets no other.
pub fn salt() -> Salt {
    Salt::drawn(0x0bad_5eed << 32)
}

/// What an exchange has cost.
#[derive(Debug)]
pub struct Cost {
    pub salt: Salt,
    /// How many bytes the messages with sums and lists had.
    pub bytes: usize,
    pub requests: usize,
    pub records: u64,
    /// The number of records that were sent in vain, because the receiver had them already.
    pub vain: u64,
    pub longest: usize,
    pub whole: bool,
}

/// The size in bytes of a message with short sums. It has a bit mask, and the sums that are not 0.
pub fn packed(sums: &[u64], salt: Salt) -> usize {
    3 + sums.len().div_ceil(8) + salt.width() * sums.iter().filter(|sum| **sum != 0).count()
}

/// Runs one exchange between `a` and `b`. Calls `meanwhile` before each answer, to change records during the
/// exchange.
pub fn talk(a: &mut Replica, b: &mut Replica, meanwhile: impl FnMut(&mut Replica, &mut Replica)) -> Cost {
    talk_by(salt(), a, b, meanwhile)
}

/// Runs one exchange like [`talk`], with this salt.
pub fn talk_by(
    salt: Salt,
    a: &mut Replica,
    b: &mut Replica,
    meanwhile: impl FnMut(&mut Replica, &mut Replica),
) -> Cost {
    let cost = talk_of(salt, &Settling::NONE, a, b, meanwhile);
    assert!(cost.whole);
    cost
}

/// Runs one exchange like [`talk_by`]. `settling` says which versions are left out because they are too new.
pub fn talk_of(
    salt: Salt,
    settling: &Settling,
    a: &mut Replica,
    b: &mut Replica,
    mut meanwhile: impl FnMut(&mut Replica, &mut Replica),
) -> Cost {
    let mut cost = Cost { salt, bytes: 0, requests: 0, records: 0, vain: 0, longest: 0, whole: true };
    let mine = a.forest.root(PLACE).expect("whole");
    let theirs = b.forest.root(PLACE).expect("whole");
    cost.bytes += 2 * 26;
    if mine.0 == theirs.0 {
        return cost;
    }
    let mut machine = Exchange::new();
    let mut effects = Vec::new();
    let mut event = Event::Start(mine.1.max(theirs.1));
    loop {
        machine.step(Mono(0), event, &mut effects);
        machine.check_invariants();
        assert_eq!(effects.len(), 1);
        meanwhile(a, b);
        cost.requests += 1;
        event = match effects.remove(0) {
            Effect::Compare(nodes) => {
                let mut children = Vec::new();
                for node in nodes {
                    let mine = a.children(node, salt);
                    let theirs = b.children(node, salt);
                    cost.bytes += packed(&mine, salt) + mine.len().div_ceil(8);
                    children.extend(differing(node, &mine, &theirs));
                }
                Event::Differ(children)
            }
            Effect::List(nodes) => list_nodes(a, b, &nodes, settling, &mut cost),
            Effect::Finish { whole, received, sent } => {
                cost.whole = whole;
                cost.records = received + sent;
                return cost;
            }
        };
    }
}

pub fn list_nodes(
    a: &mut Replica,
    b: &mut Replica,
    nodes: &[TreeNode],
    settling: &Settling,
    cost: &mut Cost,
) -> Event {
    let mut done = 0;
    let mut received = 0;
    let mut sent = 0;
    let mut listed = 0;
    let salt = cost.salt;
    for node in nodes {
        let Some(mine) = list(&a.records(), PLACE, *node, LIST_MAX).expect("read") else {
            if done == 0 && node.is_leaf() {
                return list_in_ranges(a, b, *node, settling, cost);
            } else if done == 0 {
                return Event::TooMany;
            }
            break;
        };
        listed += mine.len();
        if done > 0 && listed > LIST_ALL {
            break;
        }
        let shorts = shorten(&mine, cost);
        let compared = compare_items(&b.records(), PLACE, *node, &shorts, 1_000, salt).expect("read");
        if done == 0 && node.is_leaf() && !compared.whole {
            return list_in_ranges(a, b, *node, settling, cost);
        }
        let (got, given) = repair([a, b], *node, &mine, &compared, settling, cost);
        received += got;
        sent += given;
        if !compared.whole {
            break;
        }
        done += 1;
    }
    Event::Listed { nodes: done, received, sent }
}

fn list_in_ranges(
    a: &mut Replica,
    b: &mut Replica,
    leaf: TreeNode,
    settling: &Settling,
    cost: &mut Cost,
) -> Event {
    let mut rest = span_of(PLACE, leaf);
    let mut received = 0;
    let mut sent = 0;
    while rest.from < rest.to {
        let own = Within { stored: a.records(), span: &rest };
        let own = ListedRange::first(&own, PLACE, leaf, &rest).expect("read");
        let shorts = shorten(&own.records, cost);
        let theirs = Within { stored: b.records(), span: &own.span };
        let compared = compare_in_order(&theirs, PLACE, leaf, &shorts, 1_000, cost.salt).expect("read");
        let own = own.covered_by(&compared).expect("a sound answer");
        let (got, given) = repair([a, b], leaf, &own.records, &compared, settling, cost);
        received += got;
        sent += given;
        rest.from = own.span.to;
    }
    Event::Listed { nodes: 1, received, sent }
}

fn shorten(mine: &[Listed], cost: &mut Cost) -> Vec<u64> {
    cost.longest = cost.longest.max(mine.len());
    cost.bytes += 3 + cost.salt.width() * mine.len();
    mine.iter().map(|record| cost.salt.shorten(record.item)).collect()
}

/// Returns how many records the first replica has received, and how many it has sent.
fn repair(
    [a, b]: [&mut Replica; 2],
    node: TreeNode,
    mine: &[Listed],
    compared: &ItemsCompared,
    settling: &Settling,
    cost: &mut Cost,
) -> (u64, u64) {
    let salt = cost.salt;
    let lacking = compared.lacking.last().map_or(0, |last| last / 8 + 1);
    cost.bytes += lacking + (salt.width() + 8) * compared.extra.len();
    let resolved = resolve(Conflicts::Lww, mine, salt, compared, settling);
    cost.bytes += salt.width() * resolved.fetch.len();
    let all = list(&b.records(), PLACE, node, usize::MAX).expect("read").expect("no limit");
    let mut received = 0;
    for record in all.iter().filter(|record| resolved.fetch.contains(&record.key_fingerprint(salt))) {
        received += 1;
        cost.vain += u64::from(!a.merge(&record.storage_key, b.get(&record.storage_key).expect("listed")));
    }
    let mut sent = 0;
    for key in resolved.send.iter().chain(&resolved.send_merged) {
        sent += 1;
        cost.vain += u64::from(!b.merge(key, a.get(key).expect("listed")));
    }
    (received, sent)
}

/// Writes the same records to both replicas.
pub fn fill(replicas: [&mut Replica; 2], keys: impl Iterator<Item = Vec<u8>>) {
    let [a, b] = replicas;
    for key in keys {
        a.merge(&key, 1_u64.to_be_bytes());
        b.merge(&key, 1_u64.to_be_bytes());
    }
}
