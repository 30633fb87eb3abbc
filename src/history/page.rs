//! A page of a shard, as the value of a `cas` key in a volume. It is written once. Its key and its encoding are a stored format.
//!
//! Invariants:
//! 1. The changes of a key are in the order of their stamps.
//! 2. The greatest stamp covers all earlier pages of the shard too, and the greatest wall time those of the same era. So the stamp
//!    never falls, nor does the pair of era and time, and a search can bisect.
//! 3. The doubts cover all earlier pages too. So the last page tells of each change that was dated in doubt, however late it was filed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::eras::Doubt;
use crate::types::ids::LogId;
use crate::types::key::Key;
use crate::types::log_position::{PageId, Shard};
use crate::types::time::WallMs;
use crate::version::cas::outbox::{Change, Date, Image, Origin};
use crate::version::hlc::Stamp;
use crate::version::large;
use crate::version::payload::Payload;

/// The first byte of an encoded page.
const FORMAT: u8 = 1;
/// The format of a page that lists, after its other fields, the changes whose dates are in doubt.
const DOUBTS_FORMAT: u8 = 2;
/// So many pages share a partition key. Their filer talks to the same replicas for a while, and still all nodes get their share.
const PAGES_TOGETHER: u32 = 1_024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Page {
    pub changes: Vec<(Key, Change)>,
    /// The keys of earlier pages that were not known to be trimmed, each with the last stamp that those pages have of it.
    pub untrimmed: Vec<(Key, Stamp)>,
    pub greatest_stamp: Stamp,
    /// The stamp of the last step of the clocks that its filers knew (`src/ring/clock_steps.rs`).
    pub era: Stamp,
    /// Of the changes above that stamp, and of the step itself.
    pub greatest_wall: WallMs,
    pub doubts: Vec<Doubt>,
    /// Whether the next page is the first of the next volume.
    pub is_seal: bool,
}

/// Why some bytes are no page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadPage {
    #[error("a page of the history has the format {0}, which this release does not know")]
    Format(u8),
    #[error("a page of the history is damaged")]
    Damaged,
}

/// A change without what it shares with the one before it. So a run of one key has the key and each value once.
#[derive(Serialize, Deserialize)]
struct StoredChange<'a> {
    key: Option<Cow<'a, Key>>,
    date: Date,
    origin: Origin,
    /// `None` stands for the new image of the change before.
    old: Option<Cow<'a, Image>>,
    new: Cow<'a, Image>,
}

#[derive(Serialize, Deserialize)]
struct StoredPage<'a> {
    is_seal: bool,
    greatest_stamp: Stamp,
    era: Stamp,
    greatest_wall: WallMs,
    untrimmed: Cow<'a, [(Key, Stamp)]>,
    changes: Vec<StoredChange<'a>>,
}

/// The key of a page in the keyspace of its volume. [`crate::types::log_position::log_of_page`] reads its beginning.
pub fn key_of(log: LogId, shard: Shard, page: PageId) -> Key {
    let partition_key = format!("{}/{}/{}", log.0, shard.0, page.number / PAGES_TOGETHER);
    Key::new(partition_key, format!("{:010}", page.number)).expect("both parts are short, and not empty")
}

impl Page {
    /// The page after this one, whose id is `own`.
    pub fn next(&self, own: PageId) -> PageId {
        if self.is_seal {
            PageId::first_of(own.volume.next())
        } else {
            PageId { number: own.number.saturating_add(1), ..own }
        }
    }

    /// Whether these bytes are a page without changes. Such a page may use the reserve of a full disk.
    pub fn is_bare(bytes: &[u8]) -> bool {
        Page::decode(bytes).is_ok_and(|page| page.changes.is_empty())
    }

    /// The trims that the writer of the next page owes (rule 5): those of earlier pages, and those of this one.
    pub fn owed_trims(&self) -> BTreeMap<Key, Stamp> {
        let own = self.changes.iter().map(|(key, change)| (key.clone(), change.new.stamp));
        // The last stamp of a key stays, and that is its greatest.
        let mut owed = BTreeMap::new();
        owed.extend(self.untrimmed.iter().cloned().chain(own));
        owed
    }

    /// The page with empty values, for those who need only its keys, stamps and times.
    pub fn outline(mut self) -> Page {
        for image in self.changes.iter_mut().flat_map(|(_, change)| [&mut change.old, &mut change.new]) {
            if let Payload::Value(value) = &mut image.payload {
                *value = Bytes::new();
            }
        }
        self
    }

    pub fn encode(&self) -> Bytes {
        let mut changes = Vec::with_capacity(self.changes.len());
        let mut before: Option<(&Key, &Image)> = None;
        for (key, Change { date, origin, old, new }) in &self.changes {
            let continues_run = before.is_some_and(|(last_key, _)| last_key == key);
            let shares_image = before.is_some_and(|(_, last_image)| last_image == old);
            changes.push(StoredChange {
                key: (!continues_run).then_some(Cow::Borrowed(key)),
                date: *date,
                origin: *origin,
                old: (!shares_image).then_some(Cow::Borrowed(old)),
                new: Cow::Borrowed(new),
            });
            before = Some((key, new));
        }
        let Page { greatest_stamp, era, greatest_wall, is_seal, .. } = *self;
        let untrimmed = Cow::Borrowed(&self.untrimmed[..]);
        let stored = StoredPage { is_seal, greatest_stamp, era, greatest_wall, untrimmed, changes };
        let values = self.changes.iter().map(|(_, change)| change.old.bytes() + change.new.bytes()).sum();
        let mut bytes = Vec::with_capacity(1 + large::room_for(&stored, values, values));
        bytes.push(if self.doubts.is_empty() { FORMAT } else { DOUBTS_FORMAT });
        postcard::to_io(&stored, &mut bytes).expect("a vector takes any bytes");
        if !self.doubts.is_empty() {
            postcard::to_io(&self.doubts, &mut bytes).expect("a vector takes any bytes");
        }
        bytes.into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Page, BadPage> {
        let decoded = match bytes.split_first() {
            Some((&FORMAT, body)) => {
                postcard::take_from_bytes(body).map(|(stored, rest)| ((stored, Vec::new()), rest))
            }
            Some((&DOUBTS_FORMAT, body)) => postcard::take_from_bytes::<(StoredPage<'_>, Vec<Doubt>)>(body),
            Some((&format, _)) => return Err(BadPage::Format(format)),
            None => return Err(BadPage::Damaged),
        };
        let Ok(((stored, doubts), [])) = decoded else {
            return Err(BadPage::Damaged);
        };
        let mut changes: Vec<(Key, Change)> = Vec::with_capacity(stored.changes.len());
        for StoredChange { key, date, origin, old, new } in stored.changes {
            let before = changes.last();
            let key = key.map(Cow::into_owned).or_else(|| before.map(|(key, _)| key.clone()));
            let old = old.map(Cow::into_owned).or_else(|| before.map(|(_, change)| change.new.clone()));
            let (key, old) = key.zip(old).ok_or(BadPage::Damaged)?;
            changes.push((key, Change { date, origin, old, new: new.into_owned() }));
        }
        let StoredPage { is_seal, greatest_stamp, era, greatest_wall, .. } = stored;
        Ok(Page {
            changes,
            untrimmed: stored.untrimmed.into_owned(),
            greatest_stamp,
            era,
            greatest_wall,
            doubts,
            is_seal,
        })
    }
}
