//! Which backup a restore to a time takes for each keyspace.

use quoral::ring::histories::ClockStep;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;

use super::{Place, manifest, saved};

/// Each keyspace with the number of its backup, and with a `!` if it gets the time itself.
async fn taken(place: &Place, only: Option<&str>, at: u64) -> String {
    let Ok((_, selection)) = place.select(only, at).await else { return "nothing".into() };
    let mark = |name: &String| if selection.exact.contains_key(name) { "!" } else { "" };
    let all = selection.keyspaces.iter().map(|(name, (number, _))| format!("{name}{number}{}", mark(name)));
    all.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_time_comes_from_the_first_backup_that_covers_it_or_from_the_last_one_before_it() {
    let place = Place::new();
    place.add(manifest(1, vec![saved(1, "a", Some((20, 90))), saved(1, "plain", None)])).await;
    let second =
        vec![saved(2, "a", Some((90, 190))), saved(2, "new", Some((150, 190))), saved(2, "plain", None)];
    place.add(manifest(2, second)).await;
    // The third could save no changes, so the fourth has them. The fifth comes after a gap.
    place.add(manifest(3, vec![saved(3, "a", Some((190, 190)))])).await;
    place.add(manifest(4, vec![saved(4, "a", Some((190, 390)))])).await;
    place.add(manifest(5, vec![saved(5, "a", Some((450, 490)))])).await;
    for (at, expected) in [
        (10, "nothing"),
        (50, "a1!"),
        (95, "a2!"),
        (100, "a1 plain1"),
        (120, "a2! plain1"),
        (160, "a2! new2! plain1"),
        (195, "a4! plain1"),
        (250, "a4! new2 plain2"),
        (420, "a4"),
        (460, "a5!"),
        (600, "a5"),
    ] {
        assert_eq!(taken(&place, None, at).await, expected, "at {at}");
    }
    assert_eq!(taken(&place, Some("new"), 160).await, "new2!", "a dropped keyspace");
    assert_eq!(taken(&place, Some("new"), 120).await, "nothing");
    let (_, first) = place.select(None, 50).await.expect("a backup");
    assert!(first.lack().is_some_and(|lack| lack.contains("plain")));
}

#[tokio::test]
async fn only_keyspaces_that_one_backup_covers_are_whole_together() {
    let place = Place::new();
    let both = |number, range| vec![saved(number, "a", Some(range)), saved(number, "b", Some(range))];
    place.add(manifest(1, both(1, (0, 90)))).await;
    let mut of_another_job = manifest(2, vec![saved(2, "a", Some((0, 190)))]);
    of_another_job.complete = false;
    place.add(of_another_job).await;
    let split = async || place.select(None, 150).await.expect("a backup").1.split();
    assert!(split().await.is_some_and(|why| why.contains("different backups")));
    let mut third = manifest(3, both(3, (90, 290)));
    third.keyspaces[0].whole = Some(false);
    place.add(third).await;
    assert_eq!(taken(&place, None, 150).await, "a3! b3!");
    assert_eq!(split().await, None);
}

#[tokio::test]
async fn a_later_backup_that_is_damaged_or_of_another_cluster_is_not_used() {
    let place = Place::new();
    place.add(manifest(1, vec![saved(1, "a", Some((0, 90)))])).await;
    let second = place.add(manifest(2, vec![saved(2, "a", Some((90, 190)))])).await;
    std::fs::write(place.dir.path().join(second.path()), "{").expect("written");
    let mut foreign = manifest(3, vec![saved(3, "a", Some((0, 290)))]);
    foreign.cluster = "other".into();
    place.add(foreign).await;
    assert_eq!(taken(&place, None, 150).await, "a1");
}

#[tokio::test]
async fn backups_that_were_made_while_the_clocks_were_ahead_yield_to_one_that_knows_it() {
    let place = Place::new();
    for (number, range) in [(1, (20, 1_090)), (2, (1_090, 1_190))] {
        let mut misdated = manifest(number, vec![saved(number, "a", Some(range))]);
        misdated.ended_ms.0 += 1_000;
        place.add(misdated).await;
    }
    let mut right = saved(3, "a", Some((20, 290)));
    let step = ClockStep { stamp: Stamp::at(WallMs(1_210)), from: WallMs(1_210), to: WallMs(210) };
    right.changes.as_mut().expect("a history").clock_steps.push(step);
    place.add(manifest(3, vec![right])).await;
    assert_eq!(taken(&place, None, 250).await, "a3!");
}
