//! How far the transfer of each tree is, as it is stored.
//!
//! The position is written after the records of its page. A crash keeps the earlier of two writes, so a stored
//! position never claims records that are lost.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::storage::{Batch, Storage, StorageError, Write, schema};
use crate::types::ids::{KeyspaceId, PartitionId, TreeId};

/// How far a transfer is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// All records up to this key were received. The key has no partition and keyspace. It is empty before the
    /// first record.
    After(Vec<u8>),
    /// The source had no more records.
    End,
}

impl Default for Position {
    fn default() -> Position {
        Position::After(Vec::new())
    }
}

fn key_of(tree: TreeId) -> Vec<u8> {
    schema::meta_key(&format!("{}{}/{}", schema::META_TRANSFERS, tree.partition, tree.keyspace))
}

fn split_key(key: &[u8]) -> Option<TreeId> {
    let rest = key.strip_prefix(&schema::meta_key(schema::META_TRANSFERS)[..])?;
    let (partition, keyspace) = std::str::from_utf8(rest).ok()?.split_once('/')?;
    let partition = PartitionId(partition.parse().ok()?);
    Some(TreeId { partition, keyspace: KeyspaceId(keyspace.parse().ok()?) })
}

impl Position {
    /// The write that stores the position of a tree.
    pub fn write(&self, tree: TreeId) -> Write {
        let key = key_of(tree);
        // Encoding can't fail: a Vec grows as needed, and serializing a position never returns an error.
        let body = postcard::to_extend(self, Vec::new()).expect("a Vec takes it");
        let value = schema::seal(&key, &body);
        Write::Put(key, value.into())
    }
}

fn each(storage: &dyn Storage, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), StorageError> {
    let from = schema::meta_key(schema::META_TRANSFERS);
    let to = schema::prefix_end(&from);
    let to = to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    storage.scan(Bound::Included(&from), to, false, &mut |key, value| {
        visit(key, value);
        true
    })
}

/// Whether the last page of a tree is known to be stored.
pub fn has_ended(storage: &dyn Storage, tree: TreeId) -> bool {
    let key = key_of(tree);
    storage
        .get(&key)
        .ok()
        .flatten()
        .is_some_and(|value| Position::End.write(tree) == Write::Put(key, value.into()))
}

/// Reads all stored positions. One that can't be read is left out, and its transfer begins again.
pub fn load(storage: &dyn Storage) -> Result<BTreeMap<TreeId, Position>, StorageError> {
    let mut positions = BTreeMap::new();
    each(storage, &mut |key, value| {
        let position = schema::open(key, value).ok().and_then(|body| postcard::from_bytes(body).ok());
        positions.extend(split_key(key).zip(position));
    })?;
    Ok(positions)
}

/// A batch that deletes all stored positions, because they are not needed any more or do not fit the data.
pub fn forget(storage: &dyn Storage) -> Result<Batch, StorageError> {
    let mut batch = Batch::new();
    each(storage, &mut |key, _| batch.delete(key))?;
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryStorage;

    #[test]
    fn positions_are_there_after_a_restart_until_they_are_forgotten() {
        let storage = MemoryStorage::default();
        let tree = |partition, keyspace| TreeId {
            partition: PartitionId(partition),
            keyspace: KeyspaceId(keyspace),
        };
        let positions = BTreeMap::from([
            (tree(3, 1), Position::After(b"key".to_vec())),
            (tree(3, 2), Position::End),
            (tree(40_000, 1), Position::default()),
        ]);
        let mut batch = Batch { writes: positions.iter().map(|(tree, at)| at.write(*tree)).collect() };
        let other = schema::meta_key(schema::META_REFILL);
        batch.put(other.clone(), *b"other");
        storage.write(&batch).expect("written");
        assert_eq!(load(&storage), Ok(positions.clone()));

        let Write::Put(key, _) = Position::End.write(tree(3, 2)) else { panic!("it is a put") };
        let mut damage = Batch::new();
        damage.put(key, *b"junk");
        storage.write(&damage).expect("written");
        assert_eq!(load(&storage).expect("readable").len(), 2, "that transfer begins again");

        storage.write(&forget(&storage).expect("readable")).expect("written");
        assert_eq!(load(&storage), Ok(BTreeMap::new()));
        assert_eq!(storage.get(&other), Ok(Some(b"other".to_vec())));
    }
}
