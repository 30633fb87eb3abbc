//! The scripts that this node has seen, by their SHA-1.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::lua::sha1_hex;
use crate::version::cas::program::weight;

/// When the cache is this large, it is emptied. A client then gets `NOSCRIPT`, and sends its script again.
const CACHE_BYTES: usize = 16 << 20;

/// The scripts, and their memory in bytes.
#[derive(Default)]
pub struct ScriptCache(Mutex<(BTreeMap<Bytes, Bytes>, usize)>);

impl ScriptCache {
    /// Caches a script, and returns its SHA-1 in lower-case hex digits.
    pub fn add(&self, source: &Bytes) -> Bytes {
        let hash = Bytes::from(sha1_hex(source));
        let mut cache = self.0.lock();
        if cache.1 > CACHE_BYTES {
            *cache = Default::default();
        }
        if cache.0.insert(hash.clone(), source.clone()).is_none() {
            cache.1 += weight(&[hash.clone(), source.clone()]);
        }
        hash
    }

    /// `hash` must be in lower case.
    pub fn get(&self, hash: &[u8]) -> Option<Bytes> {
        self.0.lock().0.get(hash).cloned()
    }

    /// Empties the cache of this node only.
    pub fn clear(&self) {
        *self.0.lock() = Default::default();
    }
}
