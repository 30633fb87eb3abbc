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

/// A JSON object of about this length, whose field `email` depends on the key and on `version`.
pub fn document(key: &[u8], length: usize, version: u64) -> Bytes {
    let email = email(key, version);
    let mut random = random_of(key);
    let words = length.saturating_sub(email.len() + 23).div_ceil(16);
    let token: String = (0..words).map(|_| format!("{:016x}", random.next())).collect();
    format!(r#"{{"email":"{email}","token":"{token}"}}"#).into()
}

/// Emails are in another order than their keys.
pub fn email(key: &[u8], version: u64) -> String {
    format!("{:016x}.{version}@example.com", random_of(key).next())
}
