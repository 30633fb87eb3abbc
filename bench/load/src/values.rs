//! Makes the value of a key. Each key has other random bytes, because compression would shrink equal values to nothing. A key
//! always gets the same value, so a conditional put knows what to expect.

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;

use crate::Random;

/// Random numbers that depend only on the key.
pub fn random_of(key: &[u8]) -> Random {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    Random(hasher.finish())
}

pub fn value(key: &[u8], length: usize) -> Bytes {
    let mut random = random_of(key);
    let mut bytes = vec![0; length.next_multiple_of(8)];
    for word in bytes.as_chunks_mut().0 {
        *word = random.next().to_le_bytes();
    }
    bytes.truncate(length);
    bytes.into()
}
