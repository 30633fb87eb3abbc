//! BLAKE3 hashes, cut to the length that the caller needs.
//!
//! Apart from TLS, a node uses BLAKE3 only through this file, so that `tests/sim/counts.rs` can count these hashes of a request.

use std::cell::Cell;
use std::io;

thread_local! {
    static FINISHED: Cell<u64> = const { Cell::new(0) };
}

/// How many hashes this thread has computed.
pub fn count() -> u64 {
    FINISHED.get()
}

fn first_bytes<const N: usize>(hash: blake3::Hash) -> [u8; N] {
    const { assert!(N <= blake3::OUT_LEN) };
    FINISHED.set(FINISHED.get() + 1);
    *hash.as_bytes().first_chunk().expect("the length is checked above")
}

/// The first `N` bytes of the hash of `bytes`.
pub fn of<const N: usize>(bytes: &[u8]) -> [u8; N] {
    first_bytes(blake3::hash(bytes))
}

/// Hashes several parts as if they were joined.
#[derive(Debug, Default)]
pub struct Hasher(blake3::Hasher);

impl Hasher {
    /// A hasher without input.
    pub fn new() -> Hasher {
        Hasher::default()
    }

    /// Adds a part.
    pub fn update(&mut self, part: &[u8]) -> &mut Hasher {
        self.0.update(part);
        self
    }

    /// The first `N` bytes of the hash of all parts so far.
    pub fn finish<const N: usize>(&self) -> [u8; N] {
        first_bytes(self.0.finalize())
    }
}

impl io::Write for Hasher {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        self.update(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn each_hash_begins_like_blake3_and_is_counted(head: Vec<u8>, tail: Vec<u8>) {
            let whole = [&head[..], &tail].concat();
            let before = count();
            prop_assert_eq!(of(&whole), *blake3::hash(&whole).as_bytes());
            let in_parts: [u8; 5] = Hasher::new().update(&head).update(&tail).finish();
            prop_assert!(blake3::hash(&whole).as_bytes().starts_with(&in_parts));
            prop_assert_eq!(count(), before + 2);
        }
    }
}
