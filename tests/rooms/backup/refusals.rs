//! Which restores are refused, and what the refusals name instead.

use quoral::types::time::WallMs;
use quoral_cli::backup::catalog::Catalog;

use super::{Place, Silent, manifest, saved};

/// Empty if the restore is allowed. The times in it are only their milliseconds.
async fn refusal(place: &Place, only: Option<&str>, at: Option<u64>) -> String {
    let at = at.map(WallMs);
    let catalog = Catalog::list(&place.store).await.expect("a folder");
    let (_, selection) = catalog.select(only, at, &Silent).await.expect("a backup");
    let checks = async {
        if let Some(at) = at {
            catalog.check_time(&selection, at, &[]).await?;
        }
        catalog.check_whole(&selection, only, at).await
    };
    checks.await.map_or_else(|error| error.message.replace("1970-01-01T00:00:00.", ""), |()| String::new())
}

#[tokio::test]
async fn a_time_without_saved_changes_is_refused_with_the_nearest_ones_that_work() {
    let place = Place::new();
    // The history begins after the first backup. There is a gap before the third, and the fourth has saved no changes.
    for (number, range) in [(1, None), (2, Some((150, 190))), (3, Some((250, 290))), (4, Some((290, 290)))] {
        place.add(manifest(number, vec![saved(number, "a", range), saved(number, "plain", None)])).await;
    }
    for (at, nearest) in [
        (120, "100Z and 150Z"),
        (195, "190Z and 200Z"),
        (220, "200Z and 250Z"),
        (350, "300Z and 400Z"),
        (450, "400Z"),
    ] {
        let said = refusal(&place, Some("a"), Some(at)).await;
        assert!(said.contains(&format!("can be restored: {nearest}.")), "at {at}: {said}");
        assert_eq!(refusal(&place, Some("plain"), Some(at)).await, "", "it has no history");
    }
    for at in [100, 150, 190, 200, 250, 300, 400] {
        assert_eq!(refusal(&place, Some("a"), Some(at)).await, "", "at {at}");
    }
}

#[tokio::test]
async fn a_part_of_a_transaction_is_refused_with_the_newest_whole_backup() {
    let place = Place::new();
    for (number, whole) in [(1, false), (2, true), (3, true), (4, false), (5, false)] {
        let mut both = manifest(number, vec![saved(number, "a", None), saved(number, "b", None)]);
        both.keyspaces.iter_mut().for_each(|saved| saved.whole = Some(whole));
        place.add(both).await;
    }
    for only in [None, Some("a")] {
        assert!(refusal(&place, only, None).await.contains("pass --at 300Z"));
        assert!(refusal(&place, only, Some(100)).await.contains("There is no whole backup up to that time"));
        assert_eq!(refusal(&place, only, Some(300)).await, "");
    }
    for (number, name, other) in [(6, "a", "b"), (7, "b", "a")] {
        let mut single = manifest(number, vec![saved(number, name, None)]);
        single.complete = false;
        single.left_out = vec![other.into()];
        place.add(single).await;
    }
    let said = refusal(&place, None, None).await;
    assert!(said.contains("different backups") && said.contains("pass --at 300Z"), "{said}");
    assert_eq!(refusal(&place, Some("a"), None).await, "");
}

#[tokio::test]
async fn a_dropped_keyspace_causes_no_refusal_if_no_backup_is_complete() {
    let place = Place::new();
    for (number, names, whole) in [(1, "a dropped", true), (2, "a", true), (3, "a", false)] {
        let mut partial = manifest(number, names.split(' ').map(|name| saved(number, name, None)).collect());
        partial.complete = false;
        partial.keyspaces.iter_mut().for_each(|saved| saved.whole = Some(whole));
        place.add(partial).await;
    }
    assert!(refusal(&place, None, None).await.contains("pass --at 200Z"));
    assert_eq!(refusal(&place, None, Some(200)).await, "");
    assert_eq!(place.select(None, 200).await.expect("a backup").1.unlisted, ["dropped"]);
}
