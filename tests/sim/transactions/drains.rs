//! What the drain of a history does with the holds of a dead runner.

use quoral::ring::release::ReleaseLevel;

use super::client::KEYSPACE;
use super::script::{FIELD, Moment, WITNESS, play_at, put_both};
use crate::changes::readers::Reader;

#[test]
fn a_drain_files_a_commit_whose_releases_were_lost_and_leaves_an_undecided_one() {
    apart!();
    play_at(ReleaseLevel::NEWEST, |script| {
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
