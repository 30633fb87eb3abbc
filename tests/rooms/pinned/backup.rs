//! The faults of the clocks in the manifest of a backup. `tests/process/backup/format-4-0.4.0` has the other fields of saved changes.

use quoral::ring::histories::ClockStep;
use quoral::types::time::WallMs;
use quoral::version::hlc::Stamp;
use quoral_cli::backup::manifest::SavedChanges;
use serde_json::json;

#[test]
fn the_steps_of_the_clocks_have_these_names() {
    let stored = json!({
        "log": 3,
        "after": {"ms": 1, "stamp": 2},
        "until": {"ms": 8, "stamp": 9},
        "clock_steps": [{"stamp": 4, "from": 5, "to": 6}],
        "doubts": [{"first": 2, "last": 3}],
        "max_skew_ms": 250,
        "chain": "changes-00000001-1798919357028-8ef3175b-stock",
        "tip": {"segment": null, "cursor": "", "scan_only": false, "pieces": 0, "records": 0,
            "scanned_bytes": 0, "changed_bytes": 0, "stored_bytes": 0},
    });
    let changes: SavedChanges = serde_json::from_value(stored.clone()).expect("saved changes");
    assert_eq!(changes.clock_steps, [ClockStep { stamp: Stamp(4), from: WallMs(5), to: WallMs(6) }]);
    assert_eq!(serde_json::to_value(&changes).expect("encoded"), stored);
}
