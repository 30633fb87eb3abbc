//! Tests of the encoding of keys and values.

use std::cmp::Ordering;

use proptest::prelude::*;

use super::*;
use crate::effort::effort;

/// Random byte strings that often contain the bytes 0, 1 and 255, which the encoding of keys treats
/// specially.
fn tricky(len: std::ops::RangeInclusive<usize>) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![Just(0u8), Just(1), Just(2), Just(0xfe), Just(0xff), any::<u8>()];
    proptest::collection::vec(byte, len)
}

fn any_key() -> impl Strategy<Value = Key> {
    (tricky(1..=6), tricky(0..=5)).prop_map(|(p, s)| Key::new(p, s).expect("within the limits"))
}

type Place = (PartitionId, KeyspaceId, Key);

fn any_place() -> impl Strategy<Value = Place> {
    let partition = prop_oneof![0..3u16, any::<u16>()].prop_map(PartitionId);
    let keyspace = prop_oneof![0..3u32, any::<u32>()].prop_map(KeyspaceId);
    (partition, keyspace, any_key())
}

fn encode((partition, keyspace, key): &Place) -> Vec<u8> {
    record_key(*partition, *keyspace, key)
}

fn order(a: &Place, b: &Place) -> Ordering {
    let parts = |p: &Place| {
        let partition_key = p.2.partition_key();
        let sort_key = p.2.sort_key();
        (p.0, p.1, slot(partition_key), partition_key.to_vec(), sort_key.to_vec())
    };
    parts(a).cmp(&parts(b))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(effort(256, 2_000)))]

    #[test]
    fn keys_keep_their_order_and_never_collide(a in any_place(), b in any_place()) {
        prop_assert_eq!(encode(&a).cmp(&encode(&b)), order(&a, &b));
        // The same must hold for two keys of one partition and keyspace, which often begin with the same
        // bytes.
        let b = (a.0, a.1, b.2);
        prop_assert_eq!(encode(&a).cmp(&encode(&b)), order(&a, &b));
    }

    #[test]
    fn keys_round_trip(place in any_place()) {
        let encoded = encode(&place);
        prop_assert_eq!(split_record_key(&encoded), Some(place.clone()));
        prop_assert_eq!(split_range(&encoded), Some((place.0, place.1)));
        let slot = slot(place.2.partition_key());
        prop_assert_eq!(split_slot(&encoded), Some((place.0, place.1, slot)));
        for (slots, inside) in [((slot, slot), true), ((0, u16::MAX), true), ((slot ^ 1, slot ^ 1), false)] {
            let (from, to) = slot_range(place.0, place.1, slots);
            prop_assert_eq!(from <= encoded && to.is_none_or(|to| encoded < to), inside);
        }
        let suffix = record_suffix(&place.2);
        prop_assert_eq!(split_suffix(&suffix), Some(place.2.clone()));
        prop_assert_eq!([range_prefix(place.0, place.1), suffix].concat(), encoded);
    }

    /// If some bytes can be decoded, encoding the result gives the same bytes.
    #[test]
    fn only_encodings_split(bytes in tricky(0..=12)) {
        if let Some(key) = split_suffix(&bytes) {
            prop_assert_eq!(record_suffix(&key), bytes.clone());
        }
        // Random bytes almost never begin with the correct slot (a hash of the partition key). So the test
        // computes the slot.
        if let [0xff, rest @ ..] = &bytes[..] {
            let cut = rest.windows(2).position(|pair| pair == [ESCAPE, END]).unwrap_or(rest.len());
            let slot = slot(&rest[..cut]).to_be_bytes();
            if let Some(key) = split_suffix(&[&slot, rest].concat()) {
                prop_assert_eq!(record_suffix(&key), [&slot, rest].concat());
            }
        }
        let mut storage_key = vec![RECORD_TAG];
        storage_key.extend(bytes);
        if let Some(place) = split_record_key(&storage_key) {
            prop_assert_eq!(encode(&place), storage_key);
        }
    }

    #[test]
    fn each_record_key_has_the_form_of_one_and_none_without_its_end(place in any_place(), cut: prop::sample::Index) {
        let encoded = encode(&place);
        prop_assert!(has_form_of_record_key(&encoded));
        let without_sort_key = encoded.len() - place.2.sort_key().len();
        prop_assert!(!has_form_of_record_key(&encoded[..cut.index(without_sort_key)]));
    }

    #[test]
    fn prefixes_hold_their_own_and_no_other(a in any_place(), b in any_place()) {
        let in_range = encode(&b).starts_with(&range_prefix(a.0, a.1));
        prop_assert_eq!(in_range, a.0 == b.0 && a.1 == b.1);
        prop_assert_eq!(encode(&b).starts_with(&partition_prefix(a.0)), a.0 == b.0);
        let under_key = record_suffix(&b.2).starts_with(&partition_key_prefix(a.2.partition_key()));
        prop_assert_eq!(under_key, a.2.partition_key() == b.2.partition_key());
    }

    #[test]
    fn prefix_end_is_the_least_key_above(prefix in tricky(0..=4), other in tricky(0..=6)) {
        match prefix_end(&prefix) {
            Some(end) => prop_assert_eq!(
                other.starts_with(&prefix),
                prefix <= other && other < end,
                "end {:?}", end
            ),
            None => prop_assert_eq!(other.starts_with(&prefix), prefix <= other),
        }
    }

    #[test]
    fn values_round_trip(key in tricky(0..=8), body in tricky(0..=40)) {
        let value = seal(&key, &body);
        prop_assert_eq!(value.len(), SEAL_BYTES + body.len());
        prop_assert_eq!(open(&key, &value), Ok(&body[..]));
    }

    #[test]
    fn another_key_is_found(key in tricky(0..=8), other in tricky(0..=8), body in tricky(0..=40)) {
        prop_assume!(key != other);
        let value = seal(&key, &body);
        prop_assert_eq!(open(&other, &value), Err(Damaged::Checksum));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found(key in tricky(0..=8), body in tricky(0..=40)) {
        let value = seal(&key, &body);
        for bit in 0..value.len() * 8 {
            let mut bad = value.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let expected = match bit / 8 {
                0 => Damaged::Marker,
                _ => Damaged::Checksum,
            };
            prop_assert_eq!(open(&key, &bad), Err(expected), "bit {}", bit);
        }
        for cut in 0..value.len() {
            prop_assert!(open(&key, &value[..cut]).is_err(), "cut to {}", cut);
        }
    }
}

/// The format on disk must not change by accident, because every later release must read it.
#[test]
fn format_is_fixed() {
    let key = Key::new(&b"a\0b"[..], &b"s\0"[..]).expect("within the limits");
    let encoded = record_key(PartitionId(0x0102), KeyspaceId(0x0304_0506), &key);
    let hash = blake3::hash(b"a\0b");
    let slot = &hash.as_bytes()[..2];
    assert_eq!(encoded, [&b"d\x01\x02\x03\x04\x05\x06"[..], slot, b"a\x00\xffb\x00\x01s\x00"].concat());
    assert_eq!(meta_key(META_CLOCK_BOUND), b"mclock_bound");
    let region = region_key(PartitionId(0x0102), KeyspaceId(0x0304_0506), 63);
    assert_eq!(region, b"t\x01\x02\x03\x04\x05\x06\x3f");
    assert_eq!(split_region_key(&region), Some((PartitionId(0x0102), KeyspaceId(0x0304_0506), 63)));
    assert_eq!(split_region_key(&encoded), None);
    let dead = dead_key(WallMs(0x0102), &encoded);
    assert_eq!(dead, [&b"g\0\0\0\0\0\0\x01\x02"[..], &encoded].concat());
    assert_eq!(split_dead_key(&dead), Some((WallMs(0x0102), &encoded[..])));
    assert_eq!(split_dead_key(&encoded), None);
    let quarantined = quarantine_key(&encoded);
    assert_eq!(quarantined, [&b"q"[..], &encoded].concat());
    assert_eq!(split_quarantine_key(&quarantined), Some(&encoded[..]));
    assert_eq!((split_quarantine_key(b"qx"), split_quarantine_key(&encoded)), (None, None));

    let by_hand = blake3::hash(b"\x01\0\0\0\0\0\0\0\x01kbody");
    let expected = [b"Q\x01", &by_hand.as_bytes()[..8], b"body"].concat();
    assert_eq!(seal(b"k", b"body"), expected);
    let by_hand = xxh3_64_with_seed(b"body", xxh3_64(b"k"));
    let mut faster = [&b"Q\x02"[..], &by_hand.to_be_bytes(), b"body"].concat();
    assert_eq!((open(b"k", &faster), open(b"l", &faster)), (Ok(&b"body"[..]), Err(Damaged::Checksum)));
    faster[SEAL_BYTES] ^= 1;
    assert_eq!(open(b"k", &faster), Err(Damaged::Checksum));
    let newer = [&b"Q\x03"[..], &checksum(3, b"k", b"body"), b"body"].concat();
    assert_eq!(open(b"k", &newer), Err(Damaged::Version(3)), "written by a newer release, so not damaged");
}

#[test]
fn meta_names_are_apart() {
    let names = [
        META_CLOCK_BOUND,
        META_ACTOR_EPOCH_LEASE,
        META_MAP,
        META_CLUSTER,
        META_ADMITTED,
        META_RANK,
        META_CLEAN,
        META_DISK,
        META_STARTS,
        META_NAMES,
        META_EVIDENCE,
        META_PEER_CLOCKS,
        META_SCRUB,
        META_REFILL,
        META_PURGED,
    ];
    let prefixes = [META_DECREE, META_PEERS, META_PROOFS, META_LAST_CONTACTS];
    for (i, name) in names.iter().enumerate() {
        assert!(!names[..i].contains(name), "{name} twice");
        assert!(!prefixes.iter().any(|prefix| name.starts_with(prefix)), "{name}");
    }
    for (i, prefix) in prefixes.iter().enumerate() {
        let mut others = prefixes.iter().enumerate().filter(|(j, _)| *j != i);
        assert!(others.all(|(_, other)| !prefix.starts_with(other)), "{prefix}");
    }
}

#[test]
fn the_form_of_a_record_key_has_the_limits_of_a_key() {
    let has_form = |partition_key: &[u8], sort_key: &[u8]| {
        let start = range_prefix(PartitionId(1), KeyspaceId(1));
        has_form_of_record_key(&[&start, &partition_key_prefix(partition_key)[..], sort_key].concat())
    };
    assert!(has_form(&[0; PARTITION_KEY_BYTES], &[0; SORT_KEY_BYTES]));
    assert!(!has_form(&[0; PARTITION_KEY_BYTES + 1], &[]));
    assert!(!has_form(&[1], &[0; SORT_KEY_BYTES + 1]));
    assert!(!has_form(&[], &[1]));
}

proptest::proptest! {
    /// Keys of zeros and ones have many term prefixes in common.
    #[test]
    fn each_key_that_begins_with_a_term_prefix_has_that_term_prefix(
        entry in proptest::collection::vec(0..2_u8, 0..6),
        more in proptest::collection::vec(0..2_u8, 0..4),
    ) {
        let key = [&[INDEX_TAG][..], &[0; 8], &entry].concat();
        let prefix = term_prefix(&key);
        proptest::prop_assert_eq!(prefix.is_some(), entry.iter().skip(2).any(|byte| *byte == 0));
        if let Some(prefix) = prefix {
            let longer = [prefix, &more].concat();
            proptest::prop_assert!(key.starts_with(prefix) && term_prefix(&longer) == Some(prefix));
        }
    }
}
