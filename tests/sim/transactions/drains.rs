//! What the drain of a history and a restore do with the holds of a dead runner.

use quoral::ring::ledger::LEDGER;

use super::client::KEYSPACE;
use super::script::{FIELD, Moment, WITNESS, number_in, play, put_both};
use super::stored::{damage, registers};
use crate::changes::admin::{begin_restore, drop_keyspace, kept, restored};
use crate::changes::readers::Reader;
use crate::index::channel;

#[test]
fn a_drain_files_a_commit_whose_releases_were_lost_and_leaves_an_undecided_one() {
    apart!();
    play(|script| {
        let reader = Reader::open(&mut script.stage, KEYSPACE, WITNESS);
        let committed = vec![format!(r#"{{"{FIELD}":1}}"#); 2];
        script.strand(put_both(1), Moment::Committed);
        assert_eq!(script.holds(), 2);
        let end = reader.drain(&mut script.stage).unwrap();
        assert_eq!(reader.values(&mut script.stage, Some(end)), committed);

        script.strand(put_both(2), Moment::Held);
        let end = reader.drain(&mut script.stage).unwrap();
        assert_eq!(reader.values(&mut script.stage, Some(end)), committed);
        assert_eq!(script.holds(), 2, "the drain has ended the transaction, or waited for its end");
    });
}

#[test]
fn a_commit_that_is_not_released_at_the_drop_is_restored() {
    apart!();
    play(|script| {
        Reader::open(&mut script.stage, KEYSPACE, WITNESS);
        script.strand(put_both(1), Moment::Committed);
        // The ledger has no majority now, so the drain before the drop can't release the keys.
        damage(&script.stage, 1, LEDGER);
        script.run(async { drop_keyspace(channel(WITNESS), KEYSPACE).await }).unwrap();
        let hidden = kept(&script.stage.cluster, KEYSPACE).expect("its history can restore it");
        let records = registers(&script.stage, WITNESS, &hidden);
        assert_eq!(records.iter().filter(|record| record.hold.is_some()).count(), 2, "{records:?}");

        script.restart_runner();
        script.run(async { begin_restore(channel(WITNESS), KEYSPACE, "copy", None).await }).unwrap();
        let rows = restored(&mut script.stage, "copy").unwrap();
        assert_eq!(Vec::from_iter(rows.values().map(number_in)), [1, 1]);
    });
}
