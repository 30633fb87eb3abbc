//! The answer of a replica to a read: one record (or none), or a page of records.
//!
//! The pages of several replicas are merged only up to the last key that all of them cover. A replica whose
//! page is full says nothing about the keys after the last one in its page. Pages that have left out different dead rows
//! are not merged at all (`omission.rs`).

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::omission::Omitted;
use super::read::Readable;
use crate::canary::{self, Canary};
use crate::version::record::Record;
use crate::version::session::Floor;

/// A replica's answer to a get: its record, or `None` if it has none.
pub type Single = Option<Arc<Record>>;

/// Merges what `answers` replicas have of one key. A `cas` version stays a vote only if all of them have voted for it.
fn merge_records<'a>(records: impl Iterator<Item = &'a Arc<Record>>, answers: usize) -> Option<Single> {
    let mut merged: Single = None;
    let mut equal = 1;
    for record in records {
        match &mut merged {
            None => merged = Some(record.clone()),
            Some(have) if Arc::ptr_eq(have, record) || **have == **record => equal += 1,
            Some(have) => {
                Arc::make_mut(have).merge(record).ok()?;
            }
        }
    }
    let disputed = merged.as_ref().filter(|_| equal < answers).and_then(|merged| merged.without_vote());
    Some(disputed.map(Arc::new).or(merged))
}

/// Whether a replica whose record is `have` lacks something that the record `merged` has. This compares the
/// digests of the two. So a replica that has only removed the value of an expired version lacks nothing.
fn lacks(merged: &Record, have: Option<&Record>) -> bool {
    have.is_none_or(|have| !std::ptr::eq(have, merged) && have != merged && have.digest() != merged.digest())
}

impl Readable for Single {
    type Repair = Arc<Record>;
    type Floor = Floor;

    fn reaches(&self, floor: &Floor) -> bool {
        self.as_ref().is_some_and(|record| floor.is_reached_by(record))
    }

    fn merge(answers: &[&Single]) -> Option<Single> {
        if canary::is_on(Canary::NotFoundWins) && answers.iter().any(|answer| answer.is_none()) {
            return Some(None);
        }
        merge_records(answers.iter().filter_map(|a| a.as_ref()), answers.len())
    }

    fn missing(&self, answer: &Single) -> Option<Arc<Record>> {
        self.as_ref().filter(|merged| lacks(merged, answer.as_deref())).cloned()
    }
}

/// A hash of a page. Two pages with equal digests have the same keys with the same versions, and end in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageDigest(pub [u8; 16]);

/// A page of records. Each key in it is a *suffix*: the part of the storage key after partition and keyspace.
/// A clone is cheap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecordPage {
    /// A hash of the keys and versions, if the page is the coordinator's own.
    pub digest: Option<PageDigest>,
    /// The sum of the Merkle leaf that has the whole page, if the page is the coordinator's own and the leaf has not changed meanwhile.
    pub leaf_sum: Option<u128>,
    /// The records of the page with their keys, in the order of the scan.
    pub entries: Arc<Vec<(Bytes, Record)>>,
    /// Whether the replica has more records after the last one in this page.
    pub more: bool,
    /// Whether the scan goes from the last key to the first.
    pub reverse: bool,
    /// The dead rows that the page has left out. For a disputed page, those of the replica that has left out the fewest.
    pub omitted: Omitted,
    /// Whether the replicas have left out different rows. Then the page has no entries, and says nothing about any key.
    pub is_disputed: bool,
}

impl RecordPage {
    /// The order of two keys in the scan.
    fn compare(&self, left: &[u8], right: &[u8]) -> Ordering {
        if self.reverse { right.cmp(left) } else { left.cmp(right) }
    }

    /// Whether each key follows the one before, as a merge expects.
    pub fn is_in_order(&self) -> bool {
        self.entries.is_sorted_by(|(left, _), (right, _)| self.compare(left, right).is_lt())
    }

    /// The place of a key among the entries.
    pub fn position(&self, suffix: &[u8]) -> Option<usize> {
        self.entries.binary_search_by(|(key, _)| self.compare(key, suffix)).ok()
    }

    /// Whether this page ends before the key `suffix`, and so says nothing about it.
    fn ends_before(&self, suffix: &[u8]) -> bool {
        self.more && self.entries.last().is_none_or(|(last, _)| self.compare(last, suffix).is_lt())
    }

    /// A replica that confirms the coordinator's page answers with a clone of it.
    fn is_clone_of(&self, other: &RecordPage) -> bool {
        Arc::ptr_eq(&self.entries, &other.entries) && self.more == other.more
    }
}

impl Readable for RecordPage {
    type Repair = Vec<(Bytes, Arc<Record>)>;
    /// The session of a client requires no versions (no *floor*) from a page, because it remembers single
    /// keys and no ranges.
    type Floor = std::convert::Infallible;

    fn reaches(&self, floor: &Self::Floor) -> bool {
        match *floor {}
    }

    fn merge(answers: &[&RecordPage]) -> Option<RecordPage> {
        let first = *answers.first()?;
        let reverse = first.reverse;
        assert!(
            answers.iter().all(|page| page.reverse == reverse),
            "the pages of two directions cover different keys, so a merge would leave out records"
        );
        if answers.iter().all(|page| page.is_clone_of(first)) {
            return Some(first.clone());
        }
        let least = answers.iter().map(|page| page.omitted).min_by_key(|omitted| omitted.rows)?;
        let is_out_of_reads = answers.iter().any(|page| page.omitted.is_out_of_reads);
        let empty =
            RecordPage { reverse, omitted: Omitted { is_out_of_reads, ..least }, ..RecordPage::default() };
        let differs = |page: &&RecordPage| (page.omitted.rows, page.omitted.sum) != (least.rows, least.sum);
        if answers.iter().any(differs) {
            return Some(RecordPage { more: true, is_disputed: true, ..empty });
        }
        let mut by_key: BTreeMap<&Bytes, Vec<Arc<Record>>> = BTreeMap::new();
        let mut cut = false;
        for (key, record) in answers.iter().flat_map(|page| page.entries.iter()) {
            if answers.iter().any(|page| page.ends_before(key)) {
                cut = true;
            } else {
                by_key.entry(key).or_default().push(Arc::new(record.clone()));
            }
        }
        let mut entries = Vec::with_capacity(by_key.len());
        for (key, records) in by_key {
            let merged = merge_records(records.iter(), answers.len())?;
            entries.extend(merged.map(|record| (key.clone(), Arc::unwrap_or_clone(record))));
        }
        if reverse {
            entries.reverse();
        }
        let more = cut || answers.iter().any(|page| page.more);
        Some(RecordPage { entries: Arc::new(entries), more, ..empty })
    }

    fn missing(&self, answer: &RecordPage) -> Option<Self::Repair> {
        if self.is_clone_of(answer) {
            return None;
        }
        let mut missing = Vec::new();
        for (key, merged) in self.entries.iter() {
            let have = answer.position(key).map(|at| &answer.entries[at].1);
            if lacks(merged, have) {
                missing.push((key.clone(), Arc::new(merged.clone())));
            }
        }
        (!missing.is_empty()).then_some(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::NodeId;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload};

    fn record(stamp: u64) -> Record {
        let payload = Payload::Tombstone;
        Record::Lww(LwwVersion {
            stamp: Stamp(stamp),
            node: NodeId(1),
            payload,
            expires_at: None,
            request: None,
        })
    }

    fn page(entries: &[(&str, u64)], more: bool, reverse: bool) -> RecordPage {
        let mut entries: Vec<_> =
            entries.iter().map(|(k, s)| (Bytes::from(k.to_string()), record(*s))).collect();
        if reverse {
            entries.reverse();
        }
        let page = RecordPage { entries: Arc::new(entries), more, reverse, ..RecordPage::default() };
        assert!(page.is_in_order());
        page
    }

    #[test]
    fn pages_are_merged_up_to_the_last_key_that_all_cover() {
        let a = page(&[("a", 1), ("c", 1)], true, false);
        let b = page(&[("a", 2), ("b", 1), ("d", 1)], false, false);
        let merged = RecordPage::merge(&[&a, &b]).expect("one policy");
        assert_eq!(merged, page(&[("a", 2), ("b", 1), ("c", 1)], true, false));
        assert_eq!(merged.missing(&a).map(|m| m.len()), Some(2), "it lacks the newer version of a, and b");
        assert_eq!(merged.missing(&b).map(|m| m.len()), Some(1), "it lacks c");
    }

    #[test]
    fn reverse_pages_are_merged_down_to_the_first_key_that_all_cover() {
        let a = page(&[("c", 1), ("d", 1)], true, true);
        let b = page(&[("a", 1), ("b", 1), ("c", 1), ("d", 1)], false, true);
        let merged = RecordPage::merge(&[&a, &b]).expect("one policy");
        assert_eq!(merged, page(&[("c", 1), ("d", 1)], true, true));
        assert_eq!(merged.missing(&a), None);
    }

    #[test]
    fn a_confirmed_page_is_its_own_merge_until_another_replica_differs() {
        let own = page(&[("a", 1), ("b", 1)], false, false);
        let merged = RecordPage::merge(&[&own, &own.clone()]).expect("one policy");
        assert!(merged.is_clone_of(&own) && merged.missing(&own).is_none());
        let late = page(&[("a", 1), ("b", 2)], false, false);
        let merged = RecordPage::merge(&[&own, &own.clone(), &late]).expect("one policy");
        assert_eq!(merged.missing(&own), Some(vec![("b".into(), Arc::new(record(2)))]));
    }

    /// Test of the known failure F18: the empty page of one replica removes nothing from the page of another.
    #[test]
    fn f18_an_empty_page_outvotes_nothing() {
        let full = page(&[("a", 1)], false, false);
        let empty = page(&[], false, false);
        let merged = RecordPage::merge(&[&empty, &full]).expect("one policy");
        assert_eq!(merged, full);
        assert_eq!(merged.missing(&empty).map(|m| m.len()), Some(1));
    }
}
