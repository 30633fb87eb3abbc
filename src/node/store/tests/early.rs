//! Tests of versions that leave the node before they are durable.

use super::*;
use crate::node::store::group::Group;
use crate::replica::mint::{Minted, stored_number};

type Heard = Arc<Mutex<Vec<Minted>>>;

/// A job that makes a version. The lists get the version when it may leave the node, and when it is stored.
fn mint(conflicts: Conflicts) -> (Job, Heard, Heard) {
    let Some(Job::Mint(mint, ..)) = jobs(1, &Arc::default()).into_iter().next() else { panic!("a mint") };
    let key = Key::new(conflicts.to_string().into_bytes(), &b""[..]).expect("a valid key");
    let storage_key = schema::record_key(PartitionId(3), KeyspaceId(1), &key);
    let (made, stored) = (Heard::default(), Heard::default());
    let on_made = {
        let made = made.clone();
        Box::new(move |minted| made.lock().push(minted))
    };
    let done = {
        let stored = stored.clone();
        Box::new(move |result: Result<Minted, Cause>| stored.lock().push(result.expect("no failure")))
    };
    (Job::Mint(Mint { storage_key: storage_key.into(), conflicts, ..mint }, on_made, done), made, stored)
}

/// Carries out a job, and announces its version if that may leave early. The job is not synced yet.
fn write_and_announce(writer: &Writer, job: Job) -> Group {
    let mut group = writer.write_group(&mut vec![job]).expect("not failed");
    std::mem::take(&mut group.early).announce();
    group
}

/// A crash may take a version from the node that made it, when others have it already. So its name must never be given
/// to another version.
#[test]
fn a_version_leaves_early_only_if_its_name_is_never_used_again() {
    let (storage, _maps, writer) = halted(map(3));
    let count = |heard: &Heard| heard.lock().len();
    for (conflicts, leaves_early, why) in [
        (Conflicts::Lww, false, "the bound above its stamp is not durable yet"),
        (Conflicts::Lww, true, "the bound is durable"),
        (Conflicts::Siblings, true, "the incarnation of its dot is durable"),
    ] {
        let (job, made, stored) = mint(conflicts);
        let group = write_and_announce(&writer, job);
        assert_eq!((count(&made), count(&stored)), (usize::from(leaves_early), 0), "{why}");
        writer.sync_and_acknowledge(group);
        assert_eq!((count(&made), count(&stored)), (usize::from(leaves_early), 1), "{why}");
    }

    let (job, made, _) = mint(Conflicts::Lww);
    let _never_synced = write_and_announce(&writer, job);
    storage.crash_with(1);
    let bound = stored_number(&*storage, schema::META_CLOCK_BOUND).expect("readable");
    let lost = made.lock()[0].stamp;
    assert!(Stamp(bound) > lost, "after the crash the clock continues above {lost:?}");
}

/// A context can make the node take a new incarnation. After a crash that loses it, the node could take the same one again.
#[test]
fn a_sibling_waits_for_its_sync_if_its_incarnation_is_new() {
    let (_storage, _maps, writer) = halted(map(3));
    let run = |job| writer.sync_and_acknowledge(write_and_announce(&writer, job));
    let (job, _, stored) = mint(Conflicts::Siblings);
    run(job);
    let mut later = stored.lock()[0].dot.expect("a sibling");
    later.actor.incarnation.0 += 1;

    let (mut job, made, stored) = mint(Conflicts::Siblings);
    let Job::Mint(write, ..) = &mut job else { panic!("a mint") };
    write.seen.insert(later);
    run(job);
    assert_eq!((made.lock().len(), stored.lock().len()), (0, 1));
}
