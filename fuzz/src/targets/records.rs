//! Stored records, and records that arrive from other nodes.

use quoral::replica::request_memory::RequestMemory;
use quoral::replica::stored::RecordState;
use quoral::replica::{apply, stored};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Storage as _, schema};
use quoral::version::codec;

use super::checks::{key, put, record};
use super::parts::Parts;

/// Stored records. The input has the content of a stored value (a local mark and a record), and another
/// record that arrives.
pub fn run(data: &[u8]) {
    let mut parts = Parts(data);
    let body = parts.part();
    let other = parts.0;
    let (_, storage_key) = key();
    // The raw bytes have a wrong checksum.
    let _ = stored::decode(&storage_key, data);
    let _ = stored::decode(data, body);
    let _ = schema::split_record_key(data);
    let sealed = schema::seal(&storage_key, body);
    let own = stored::decode(&storage_key, &sealed).ok();
    if let Some(own) = &own {
        let bytes = codec::encode_record(&own.record);
        let again = stored::encode(&storage_key, own.line, &bytes);
        assert_eq!(stored::decode(&storage_key, &again).as_ref(), Ok(own));
        let _ = record(&bytes);
    }
    let Some(incoming) = record(other) else { return };
    if let Some(own) = &own {
        for (mine, theirs) in [(&own.record, &incoming), (&incoming, &own.record)] {
            let mut merged = mine.clone();
            let Ok(changed) = merged.merge(theirs) else { continue };
            assert_eq!(merged.problem(), None, "a merge of valid records is valid");
            assert!(changed || merged == *mine);
            let _ = record(&codec::encode_record(&merged));
        }
    }
    // Applies the record as a node does, on top of what is stored.
    for fresh in [false, true] {
        let storage = MemoryStorage::new();
        put(&storage, &storage_key, sealed.clone());
        if let Ok(apply::ApplyResult { outcome: apply::ApplyOutcome::Changed(batch), .. }) =
            apply::apply(&storage, &storage_key, None, &incoming, other, fresh, &RequestMemory::default())
        {
            let was_set_aside = matches!(stored::place(&storage, &storage_key), Ok(RecordState::Damaged(_)));
            storage.write(&batch).expect("memory has no limit");
            match stored::place(&storage, &storage_key).expect("what was merged can be decoded") {
                RecordState::Sound(_) => assert!(!was_set_aside, "one replica's copy has healed a record"),
                RecordState::Damaged(damage) => {
                    assert!(was_set_aside && damage.since.is_some(), "{damage:?}")
                }
                RecordState::Nothing => panic!("the merged record is gone"),
            }
        }
    }
}
