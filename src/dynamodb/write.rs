//! One put, update or delete of an item, as the coordinator of its key runs it. Nodes send these types to each other, and receipts
//! store short replies. So new variants go to the end, and need a new level.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::condition::Condition;
use super::error::BadInput;
use super::index_value::Origin;
use super::keys::KeySchema;
use super::update::{Update, Updated};
use super::value::Item;
use crate::types::ids::KeyspaceId;
use crate::types::limits::VALUE_BYTES_MAX;

/// The first byte of an encoded reply. A receipt takes a reply that begins with a zero byte for a digest.
const REPLY_MARKER: u8 = b'D';
/// One write capacity unit pays for an item of this size.
const WRITE_UNIT_BYTES: usize = 1 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    /// The stored JSON of an item that fits the table.
    Put(Bytes),
    Delete,
    Update(ItemUpdate),
    /// A `ConditionCheck` of a transaction.
    Keep,
    /// The delete of an item whose time to live has ended, as a history shows it.
    Expire,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ItemUpdate {
    pub update: Update,
    /// The key attributes as JSON, with which a missing item begins. With `None` it stays missing.
    pub initial: Option<Bytes>,
    /// The keys of the secondary indexes whose attributes the update changes.
    pub index_keys: Vec<KeySchema>,
}

/// The parameter `ReturnValues`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Returned {
    #[default]
    Nothing,
    AllOld,
    UpdatedOld,
    AllNew,
    UpdatedNew,
}

/// What the client wants to know about its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Wanted {
    pub attributes: Returned,
    /// The item, if the condition fails.
    pub item_on_failure: bool,
    pub capacity: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ItemWrite {
    /// The table against whose schema the write was checked. A later table with the same name refuses it.
    pub table: KeyspaceId,
    pub change: Change,
    pub condition: Option<Condition>,
    pub wanted: Wanted,
}

/// Items and attributes are JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemReply {
    /// `write_units` is 0 unless the capacity was wanted.
    Applied {
        attributes: Option<Bytes>,
        write_units: usize,
    },
    ConditionFailed(Option<Bytes>),
    /// The update does not fit the item, and has changed nothing.
    Refused(String),
}

/// What becomes of the record of an item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Keep,
    Store(Bytes),
    Delete,
}

impl ItemReply {
    pub fn encode(&self) -> Bytes {
        postcard::to_extend(self, vec![REPLY_MARKER]).expect("a Vec takes any reply").into()
    }

    pub fn decode(bytes: &[u8]) -> Option<ItemReply> {
        postcard::from_bytes(bytes.strip_prefix(&[REPLY_MARKER])?).ok()
    }
}

impl ItemUpdate {
    /// `old` is empty if the item is missing, and so is the result if it stays missing.
    fn apply(&self, old: &Item) -> Result<Updated, BadInput> {
        let new = match &self.initial {
            _ if !old.is_empty() => self.update.apply(old)?,
            Some(key) => self.update.apply(&Item::from_json(key)?)?,
            None => return Ok(Updated::default()),
        };
        // An item that is older than an index may have an attribute of the wrong type. That must not block other changes.
        for key in &self.index_keys {
            key.check_indexable(
                &new.item.only(key.names().filter(|name| self.update.touches(name))),
                Origin::Computed,
            )?;
        }
        Ok(new)
    }
}

impl ItemWrite {
    /// Its name in the audit log and in `top`.
    pub fn verb(&self) -> &'static str {
        match self.change {
            Change::Put(_) => "PutItem",
            Change::Delete | Change::Expire => "DeleteItem",
            Change::Update(_) => "UpdateItem",
            Change::Keep => "ConditionCheck",
        }
    }

    /// Whether the reply tells what is stored, so that the client needs the right `read`.
    pub fn reads(&self) -> bool {
        self.condition.is_some() || self.wanted.attributes != Returned::Nothing
    }

    /// Whether it needs room on the disks.
    pub fn grows(&self) -> bool {
        match &self.change {
            Change::Put(_) => true,
            Change::Delete | Change::Keep | Change::Expire => false,
            Change::Update(change) => !change.update.only_removes(),
        }
    }

    /// What it counts against the limits on memory. The cap lets each valid write pass when it is alone.
    pub fn bytes(&self) -> usize {
        let change = match &self.change {
            Change::Put(json) => json.len(),
            Change::Delete | Change::Keep | Change::Expire => 0,
            Change::Update(change) => change.update.memory(),
        };
        (change + self.condition.as_ref().map_or(0, Condition::memory)).min(VALUE_BYTES_MAX)
    }

    /// Whether [`ItemWrite::run`] parses JSON. A plain put or delete does not.
    pub fn parses(&self) -> bool {
        self.condition.is_some() || self.wanted.capacity || matches!(self.change, Change::Update(_))
    }

    /// Runs the write on the stored JSON of its item.
    pub fn run(&self, stored: Option<&Bytes>) -> (ItemReply, Effect) {
        self.try_run(stored).unwrap_or_else(|why| (ItemReply::Refused(why.to_string()), Effect::Keep))
    }

    fn try_run(&self, stored: Option<&Bytes>) -> Result<(ItemReply, Effect), BadInput> {
        let old = match stored {
            Some(json) if self.parses() => Item::from_json(json)?,
            _ => Item::default(),
        };
        if self.condition.as_ref().is_some_and(|condition| !condition.holds(&old)) {
            let item = if self.wanted.item_on_failure { stored.cloned() } else { None };
            return Ok((ItemReply::ConditionFailed(item), Effect::Keep));
        }
        let Updated { item: new, written } = match &self.change {
            Change::Put(json) if self.wanted.capacity => {
                Updated { item: Item::from_json(json)?, written: Item::default() }
            }
            Change::Put(_) | Change::Delete | Change::Keep | Change::Expire => Updated::default(),
            Change::Update(change) => change.apply(&old)?,
        };
        let effect = match &self.change {
            Change::Put(json) => Effect::Store(json.clone()),
            Change::Delete | Change::Expire if stored.is_some() => Effect::Delete,
            Change::Update(_) if !new.is_empty() => Effect::Store(new.to_stored()?),
            Change::Delete | Change::Update(_) | Change::Keep | Change::Expire => Effect::Keep,
        };
        let json = |item: &Item| if item.is_empty() { None } else { Some(item.to_json()) };
        let attributes = match (self.wanted.attributes, &self.change) {
            (Returned::AllOld, _) => stored.cloned(),
            (Returned::AllNew, Change::Update(_)) => json(&new),
            (Returned::UpdatedOld, Change::Update(change)) => json(&change.update.changed_paths()?.of(&old)),
            (Returned::UpdatedNew, Change::Update(_)) => json(&written),
            (Returned::Nothing, _) | (_, Change::Put(_) | Change::Delete | Change::Keep | Change::Expire) => {
                None
            }
        };
        let size = if self.wanted.capacity { old.size().max(new.size()).max(1) } else { 0 };
        Ok((ItemReply::Applied { attributes, write_units: size.div_ceil(WRITE_UNIT_BYTES) }, effect))
    }
}
