//! Keys: a partition key, which decides where on the ring the key is stored, and a sort key within it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::Invalid;
use super::hash;
use super::limits;
use super::policy::first_name;

/// A validated key. The partition key has 1 to 1 024 bytes, the sort key 0 to 1 024.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    partition_key: Bytes,
    sort_key: Bytes,
}

impl Key {
    /// Checks the length of both parts. The error names the field, the limit and the length.
    pub fn new(partition_key: impl Into<Bytes>, sort_key: impl Into<Bytes>) -> Result<Key, Invalid> {
        let partition_key = partition_key.into();
        let sort_key = sort_key.into();
        check_partition_key(&partition_key)?;
        Invalid::check_max("sort", sort_key.len(), limits::SORT_KEY_BYTES, "bytes")?;
        Ok(Key { partition_key, sort_key })
    }

    /// The partition key: the part that decides which partition the key belongs to.
    pub fn partition_key(&self) -> &Bytes {
        &self.partition_key
    }

    /// The sort key: the part that orders the keys with the same partition key. The sort key may be empty.
    pub fn sort_key(&self) -> &Bytes {
        &self.sort_key
    }

    /// The length of both parts together, in bytes.
    pub fn bytes(&self) -> usize {
        self.partition_key.len() + self.sort_key.len()
    }
}

/// Returns an error if a partition key is empty or longer than the limit.
pub fn check_partition_key(partition_key: &[u8]) -> Result<(), Invalid> {
    if partition_key.is_empty() {
        return Err(Invalid::new("key", "must have at least 1 byte"));
    }
    Invalid::check_max("key", partition_key.len(), limits::PARTITION_KEY_BYTES, "bytes")
}

/// One of the 2^64 positions on the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(pub u64);

impl Position {
    /// The position of a key: the first 8 bytes (big endian) of the blake3 hash of the keyspace name, a zero
    /// byte and the partition key. The keys of a keyspace stay in their places when its drop renames it.
    pub fn of(keyspace: &str, partition_key: &[u8]) -> Position {
        let mut hasher = hash::Hasher::new();
        hasher.update(first_name(keyspace).as_bytes()).update(&[0]).update(partition_key);
        Position(u64::from_be_bytes(hasher.finish()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_limits_are_exact() {
        assert!(Key::new(vec![0; 1], vec![]).is_ok());
        assert!(Key::new(vec![0; 1_024], vec![0; 1_024]).is_ok());
        assert!(Key::new(vec![], vec![]).is_err());
        let e = Key::new(vec![0; 1_025], vec![]).expect_err("too long").to_string();
        assert!(e.contains("key") && e.contains("1024") && e.contains("1025"), "{e}");
        let e = Key::new(vec![0; 1], vec![0; 1_025]).expect_err("too long").to_string();
        assert!(e.contains("sort") && e.contains("1024") && e.contains("1025"), "{e}");
    }

    /// Clients compute positions too, so the formula must never change.
    #[test]
    fn a_position_is_the_hash_of_keyspace_name_zero_byte_and_partition_key() {
        let direct = blake3::hash(b"default\0cart:42");
        let mut first = [0; 8];
        first.copy_from_slice(&direct.as_bytes()[..8]);
        assert_eq!(Position::of("default", b"cart:42").0, u64::from_be_bytes(first));
        assert_ne!(Position::of("a", b"b"), Position::of("ab", b""));
    }
}
