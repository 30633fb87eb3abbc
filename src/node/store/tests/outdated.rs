//! Tests of jobs whose turn comes too late.

use super::*;
use crate::replica::lease::LeaseEnd;
use crate::storage::Batch;
use crate::types::limits::SILENT_AFTER;
use crate::types::time::Mono;

/// The node stands still for this long whenever it reads its wall clock.
struct Pausing(Mutex<Mono>, std::time::Duration);

impl Clock for Pausing {
    fn mono(&self) -> Mono {
        *self.0.lock()
    }

    fn wall(&self) -> WallMs {
        let mut now = self.0.lock();
        *now = *now + self.1;
        WallMs(now.0 / 1_000)
    }
}

#[test]
fn a_pause_in_the_middle_of_a_job_makes_no_version() {
    for (pause, failure) in [(SILENT_AFTER / 2, None), (SILENT_AFTER, Some(Cause::NotBegun))] {
        let (storage, _maps, mut writer) = halted(map(3));
        writer.clock = Arc::new(Pausing(Mutex::new(Mono(0)), pause));
        let Job::Mint(write, ..) = jobs(1, &Arc::default()).remove(0) else { panic!("a mint") };
        let lease = LeaseEnd::default();
        lease.set(Mono(0) + SILENT_AFTER);
        let write = Mint { lease: Some(lease), ..write };
        assert_eq!(writer.mint(&write).err(), failure);
        assert_eq!(storage.get(&write.storage_key).expect("read").is_some(), failure.is_none());
    }
}

#[test]
fn an_older_map_is_not_stored_over_a_newer_one() {
    let (storage, _maps, writer) = halted(map(3));
    let key = schema::meta_key(schema::META_MAP);
    for step in [2, 1] {
        let (mut next, mut batch) = (map(3), Batch::new());
        next.version.0 += u64::from(step);
        batch.put(key.clone(), vec![step]);
        writer.follow_map(Arc::new(next), batch).expect("followed");
    }
    assert_eq!(storage.get(&key), Ok(Some(vec![2])));
}
