//! Encrypts and authenticates a gossip datagram with ChaCha20-Poly1305.
//!
//! ```text
//! kind | sender's session: 8 | receiver's session: 8 | counter: 8 | encrypted payload | tag: 16
//! ```
//!
//! The key is derived from the cluster key and the sender's session, and the nonce is the counter. So no nonce is used twice with
//! one key. `src/security/replay.rs` has the rules for sessions and counters.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

use super::key::{ClusterKey, ClusterKeys};
use crate::security::replay::Header;
use crate::types::limits::GOSSIP_PACKET_BYTES;

/// The first bytes of the two kinds. A datagram in plain text begins with `G`.
const DATA: u8 = b'E';
const REJECTION: u8 = b'R';
const HEADER_BYTES: usize = 25;
/// The size of the largest encrypted datagram.
pub const SEALED_BYTES: usize = HEADER_BYTES + GOSSIP_PACKET_BYTES + 16;
// It must fit into one Ethernet frame, with the headers of IPv6 and UDP.
const _: () = assert!(SEALED_BYTES + 48 <= 1_500);

fn cipher(key: &ClusterKey, header: Header) -> (LessSafeKey, Nonce) {
    let secret = blake3::keyed_hash(&key.gossip_secret(), &header.from.to_be_bytes());
    let key = UnboundKey::new(&CHACHA20_POLY1305, secret.as_bytes()).expect("the key has 32 bytes");
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&header.counter.to_be_bytes());
    (LessSafeKey::new(key), Nonce::assume_unique_for_key(nonce))
}

/// Whether a datagram claims to be encrypted.
pub fn is_sealed(datagram: &[u8]) -> bool {
    matches!(datagram.first(), Some(&(DATA | REJECTION)))
}

/// Encrypts a payload with the key that is in use.
pub fn seal(keys: &ClusterKeys, header: Header, mut payload: Vec<u8>) -> Vec<u8> {
    let mut datagram = vec![if header.is_rejection { REJECTION } else { DATA }];
    datagram.extend([header.from, header.to, header.counter].into_iter().flat_map(u64::to_be_bytes));
    let (key, nonce) = cipher(keys.used(), header);
    key.seal_in_place_append_tag(nonce, Aad::from(&datagram), &mut payload).expect("a datagram is short");
    datagram.append(&mut payload);
    datagram
}

/// Decrypts a datagram. Returns `None` unless a holder of an accepted key has made exactly these bytes.
pub fn open(keys: &ClusterKeys, datagram: &[u8]) -> Option<(Header, Vec<u8>)> {
    let (head, sealed) = datagram.split_first_chunk::<HEADER_BYTES>()?;
    let ([from, to, counter], []) = head[1..].as_chunks() else { return None };
    let [from, to, counter] = [*from, *to, *counter].map(u64::from_be_bytes);
    let header = Header { from, to, counter, is_rejection: head[0] == REJECTION };
    keys.accepted().iter().find_map(|key| {
        let (key, nonce) = cipher(key, header);
        let mut bytes = sealed.to_vec();
        key.open_in_place(nonce, Aad::from(head), &mut bytes).ok().map(|payload| (header, payload.to_vec()))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn only_an_unchanged_datagram_of_an_accepted_key_opens(
            (from, to, counter, is_rejection) in any::<(u64, u64, u64, bool)>(),
            payload in proptest::collection::vec(any::<u8>(), 16..200),
            at: prop::sample::Index,
            bit in 0..8_u8,
        ) {
            let header = Header { from, to, counter, is_rejection };
            let mut keys = ClusterKeys::generate().expect("a key");
            let mut datagram = seal(&keys, header, payload.clone());
            prop_assert!(is_sealed(&datagram) && !datagram.windows(16).any(|part| part == &payload[..16]));
            for _ in 0..2 {
                keys = keys.rotated().expect("a key");
                prop_assert_eq!(open(&keys, &datagram), Some((header, payload.clone())));
            }
            let at = at.index(datagram.len());
            prop_assert_eq!(open(&keys, &datagram[..at]), None);
            datagram[at] ^= 1_u8 << bit;
            prop_assert_eq!(open(&keys, &datagram), None);
            datagram[at] ^= 1_u8 << bit;
            prop_assert_eq!(open(&keys.rotated().expect("a key"), &datagram), None);
        }
    }
}
