//! Votes on the versions of `cas` keys.

use std::sync::mpsc::{Receiver, channel};

use super::*;
use crate::node::store::job::{Vote, Voter};
use crate::quorum::cas::messages::Response;
use crate::replica::promises::KeyHash;
use crate::types::ids::Nonce;
use crate::types::time::Mono;
use crate::version::cas::receipts::Receipts;
use crate::version::cas::version::{BallotNumber, CasBallot, CasVersion, Register};

/// With this clock, no new bound becomes due.
struct Still;

impl Clock for Still {
    fn mono(&self) -> Mono {
        Mono(0)
    }

    fn wall(&self) -> WallMs {
        WallMs(0)
    }
}

/// A job that asks for a vote with this ballot number, on the key with this sort key.
fn accept(voter: &Arc<Voter>, key: u8, number: u64) -> (Job, Receiver<Result<Response, Cause>>) {
    let Some(Job::Mint(write, ..)) = jobs(1, &Arc::default()).into_iter().next() else { panic!("a mint") };
    let (partition, keyspace) = schema::split_range(&write.storage_key).expect("a record");
    let tree = TreeId { partition, keyspace };
    let epoch = map(3).owners_of(tree).expect("a tree").epoch;
    let ballot = CasBallot { epoch, number: BallotNumber(number), process: Nonce(1), sequel: 0 };
    let version = Arc::new(CasVersion {
        ballot,
        is_vote: true,
        register: Register { stamp: Stamp(1), ..Register::ABSENT },
        receipts: Receipts::default(),
    });
    let bytes = codec::encode_record(&Record::Cas(version.clone())).into();
    let storage_key = [&write.storage_key[..], &[key]].concat();
    let vote =
        Vote { voter: voter.clone(), hash: KeyHash::of(&storage_key), storage_key, tree, version, bytes };
    let (send, answer) = channel();
    (Job::Accept(vote, Box::new(move |done| drop(send.send(done)))), answer)
}

#[test]
fn votes_on_different_keys_share_a_batch_and_those_on_one_key_follow_each_other() {
    let storage = Arc::new(MemoryStorage::default());
    let mut parts = samples::parts(storage.clone(), watch::channel(Arc::new(map(3))).1);
    parts.clock = Arc::new(Still);
    let writer = Writer::new(parts);
    let voter =
        Arc::new(Voter { promises: Arc::default(), held: Mutex::default(), has_holds: Notify::new() });
    // Returns the number of batches, and which votes were given.
    let vote = |asked: &[(u8, u64)]| {
        let (mut jobs, answers): (Vec<_>, Vec<_>) =
            asked.iter().map(|(key, number)| accept(&voter, *key, *number)).unzip();
        let group = writer.write_group(&mut jobs).expect("not failed");
        let batches = storage.unsynced();
        writer.sync_and_acknowledge(group);
        (
            batches,
            Vec::from_iter(answers.iter().map(|answer| answer.try_recv() == Ok(Ok(Response::Accepted)))),
        )
    };
    // The first group also stores the bound of the clock.
    vote(&[(0, 1)]);
    assert_eq!(vote(&[(1, 5), (2, 5), (3, 5)]), (1, vec![true; 3]));
    assert_eq!(vote(&[(1, 7), (2, 4), (1, 6), (1, 8)]), (2, vec![true, false, false, true]));
}
