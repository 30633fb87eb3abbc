//! Turns the records of a page into the entries that a client gets.
//!
//! Neighbours usually have the same partition key, so that is decoded and hashed only once. Sort keys and `lww` values stay in the
//! buffer of their page.

use bytes::Bytes;

use super::context::Contexts;
use crate::api::ScanEntry;
use crate::storage::schema;
use crate::types::key::{Key, Position};
use crate::types::time::WallMs;
use crate::version::codec;
use crate::version::record::Record;

/// The partition key of the last row.
struct Group {
    /// How the suffixes of its records begin.
    prefix: Bytes,
    partition_key: Bytes,
    position: Position,
}

pub(super) struct Rows<'a> {
    keyspace: &'a str,
    group: Option<Group>,
    contexts: Contexts,
}

impl Rows<'_> {
    pub fn new(keyspace: &str) -> Rows<'_> {
        Rows { keyspace, group: None, contexts: Contexts::default() }
    }

    /// The entry for a record; `None` if it is deleted or expired, or if `suffix` is not that of a record.
    pub fn entry(&mut self, suffix: &Bytes, record: &Record, now: WallMs) -> Option<ScanEntry> {
        let siblings = record.values(now);
        if siblings.is_empty() {
            return None;
        }
        let group = match &mut self.group {
            Some(group) if suffix.starts_with(&group.prefix) => group,
            other => {
                let key = schema::split_suffix(suffix)?;
                other.insert(Group {
                    prefix: suffix.slice(..suffix.len() - key.sort_key().len()),
                    partition_key: key.partition_key().clone(),
                    position: Position::of(self.keyspace, key.partition_key()),
                })
            }
        };
        let key = Key::new(group.partition_key.clone(), suffix.slice(group.prefix.len()..)).ok()?;
        let context = self.contexts.of(record, codec::key_tag(group.position, key.sort_key()));
        Some(ScanEntry { key, siblings, context })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::context::context_of;
    use super::*;
    use crate::types::ids::NodeId;
    use crate::version::hlc::Stamp;
    use crate::version::record::{LwwVersion, Payload};

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 8, ..ProptestConfig::default() })]

        /// The keys have many zeros and ones, which also end a stored partition key.
        #[test]
        fn each_row_has_the_key_and_the_context_that_a_get_would_give(
            mut keys in prop::collection::vec((prop::collection::vec(0..2_u8, 1..4), prop::collection::vec(0..2_u8, 0..6)), 200),
        ) {
            keys.sort();
            let mut rows = Rows::new("carts");
            for (stamp, (partition_key, sort_key)) in (0..).zip(keys) {
                let key = Key::new(partition_key, sort_key).expect("a valid key");
                let payload = Payload::Value("value".into());
                let version = LwwVersion { stamp: Stamp(stamp << 40), node: NodeId(1), payload, expires_at: None, request: None };
                let record = Record::Lww(version);
                let tag = codec::key_tag(Position::of("carts", key.partition_key()), key.sort_key());
                let entry = rows.entry(&schema::record_suffix(&key).into(), &record, WallMs(1)).expect("it is live");
                prop_assert_eq!((entry.key, entry.context), (key, context_of(&record, tag)));
            }
        }
    }
}
