//! For each canary, a script that builds the situation in which its bug does harm.
//!
//! Every script ends with all faults repaired and, where reads repair, a get of all replicas (`Stage::finish`).

use quoral::canary::Canary;
use quoral::types::limits::REAP_MARGIN;

use crate::check::lives;
use crate::history::ChangeKind;
use crate::script::Request::{BlindPut, Delete, Get, Put};
use crate::script::Role::{A, B, C, D};
use crate::script::Step::{
    Age, Answers, Change, Clock, Create, Cut, Done, Heal, Hold, InDoubt, Key, LoseDisk, Refused, Send,
    Session, ShowPlan, SlowDisk, SlowLinks, Start, Stop, Wait,
};
use crate::script::{Step, TIMEOUT_MS, World};
use crate::upkeep::{APART_MS, BRIEF, BRIEF_TTL_MS, Purge, Upkeep};

/// A script, and the guarantee that a canary breaks in it.
pub struct Script {
    pub rule: &'static str,
    pub world: World,
    pub steps: &'static [Step],
}

/// A sync that outlasts a request.
const STUCK_MS: u64 = TIMEOUT_MS + 500;

const GRACE_MS: u64 = 2_000;
const MESSAGE_AGE_MS: u64 = 800;
/// A tombstone is purged at most this long after it is due, because its time is rounded up, and the job looks only now and then.
const SLACK_MS: u64 = 500;
/// How long after a delete its tombstone is due: the grace, and a probation and five sixteenths.
const DUE_MS: u64 = GRACE_MS + (MESSAGE_AGE_MS + REAP_MARGIN.as_secs() * 1_000) * 21 / 16;

/// Tombstones are purged after seconds, and there are no hints.
const PURGING: World = World {
    upkeep: Upkeep {
        purge: Some(Purge { grace_ms: GRACE_MS, age_ms: MESSAGE_AGE_MS }),
        ..World::NO_HINTS.upkeep
    },
    ..World::LWW
};
/// Only anti-entropy makes replicas equal.
const EXCHANGING: World = World {
    upkeep: Upkeep { interval_ms: 300, read_repair: false, ..World::NO_HINTS.upkeep },
    ..World::SIBLINGS
};

/// The script of a canary.
#[rustfmt::skip]
pub fn script(canary: Canary) -> Script {
    let (rule, world, steps): (_, _, &[Step]) = match canary {
        Canary::AckBeforeSync => ("G1", World::LWW, &[
            SlowDisk(&[A, B, C], 300), Done(Put(A, 2)), Stop(&[A, B, C]),
        ]),
        // Only a read of a single replica can return a copy that is lost later. Others write back what they find.
        Canary::UnsyncedRead => ("G3", World { n: 1, ..World::LWW }, &[
            SlowDisk(&[A], STUCK_MS), Send(Put(A, 1)), Wait(100), Refused(Get(A, 1)), Answers, Stop(&[A]),
        ]),
        Canary::NotFoundWins => ("G2", World::NO_HINTS, &[
            Stop(&[C]), Done(Put(A, 2)), Start(&[C]), Done(Get(C, 2)),
        ]),
        // Only A has the value. The first get can't store it on B, and the second one does not ask A.
        Canary::WriteBackOff => ("G3", World::NO_HINTS, &[
            Stop(&[B, C]), Done(Put(A, 1)), Start(&[B]), SlowDisk(&[B], STUCK_MS), Refused(Get(A, 2)),
            Stop(&[A, B]), Start(&[B, C]), Done(Get(B, 2)),
        ]),
        // A has not heard of the first put, whose stamp is ahead of its clock.
        Canary::SupersededIgnored => ("G4", World::LWW, &[
            Hold(A, &[B]), Clock(&[B], 240), Done(Put(B, 2)), Send(BlindPut(A, 2)), Answers,
        ]),
        // A follows the jump when it has heard the other clocks. The second put is for another key, because a stored
        // record would raise its stamp.
        Canary::ClockBoundForgotten => ("F13", World::SIBLINGS, &[
            Clock(&[A, B, C], 60_000), Wait(1_500), Done(Put(A, 3)), Stop(&[A, B, C]), Start(&[A, B, C]),
            Key("other"), Done(Put(A, 3)),
        ]),
        Canary::DotTwice => ("G1", World::SIBLINGS, &[
            Done(Put(A, 3)), Stop(&[A]), Start(&[A]), Done(BlindPut(A, 3)),
        ]),
        // B gets the tombstone from A, and C misses it.
        Canary::TombstoneDropped => ("G5", World::NO_HINTS, &[
            Done(Put(A, 3)), Stop(&[C]), Done(Delete(A, 2)), Start(&[C]), Stop(&[A]), Done(Get(B, 2)),
        ]),
        // A dies after it has sent the forwarded put to B and C, and before they have answered.
        Canary::ForwardRetried => ("G8", World { nodes: 4, ..World::SIBLINGS }, &[
            SlowDisk(&[B, C], 200), Send(Put(D, 2)), Wait(100), Stop(&[A]), Answers,
        ]),
        Canary::FailureSaidNo | Canary::DeadlineIgnored => ("G8", World::LWW, &[
            SlowDisk(&[C], STUCK_MS), InDoubt(Put(A, 3)),
        ]),
        // Each replica has one of two concurrent versions when the other arrives.
        Canary::SiblingForgotten => ("G1", World::SIBLINGS, &[
            Hold(A, &[B, C]), Done(Put(A, 1)), Done(BlindPut(B, 2)),
        ]),
        Canary::VotesIgnored => ("F23", World::LWW, &[
            Stop(&[B, C]), Create(A, "one"), Stop(&[A]), Start(&[B, C]), Create(B, "two"),
        ]),
        // C can't store the new map, and is the only node that A can ask for the newest one.
        Canary::StaleMap => ("F23", World::LWW, &[
            SlowDisk(&[C], STUCK_MS), Create(A, "one"), Stop(&[B]), ShowPlan(A),
        ]),
        // The connection breaks while the put waits for the answer of C.
        Canary::BytesLeaked => ("G9", World::LWW, &[
            SlowDisk(&[C], STUCK_MS), Done(Put(A, 2)), Stop(&[C]),
        ]),
        Canary::HintDropped => ("G7", World::LWW, &[
            Stop(&[C]), Done(Put(A, 2)), Wait(100),
        ]),
        // C misses the drop, so it still has the record when the keyspace is created again.
        Canary::KeyspaceIdReused => ("G8", World { name: lives::NAME, ..World::LWW }, &[
            Done(Put(A, 3)), Stop(&[C]), Change(A, ChangeKind::Drop), Change(A, ChangeKind::Create),
        ]),
        Canary::SessionForgotten => ("G3", World::NO_HINTS, &[
            Session, Stop(&[C]), Done(Put(A, 1)), Done(Get(A, 1)), Start(&[C]), Done(Get(C, 1)),
        ]),
        Canary::PurgedUnasked => ("G5", PURGING, &[
            Done(Put(A, 3)), Stop(&[C]), Done(Delete(A, 2)), Age(GRACE_MS + 2 * SLACK_MS),
        ]),
        // C has missed the delete, and answers the first get with the value. The second get brings it the tombstone.
        // The first one reaches A and B only after the bug has purged the tombstone.
        Canary::PurgedAtOnce => ("G5", World { nodes: 4, ..PURGING }, &[
            Done(Put(A, 3)), Stop(&[C]), Done(Delete(A, 2)), Start(&[C]), Age(GRACE_MS - 100),
            Hold(D, &[A, B]), Send(Get(D, 3)), Wait(40), Done(Get(A, 3)), Age(GRACE_MS + SLACK_MS), Heal,
        ]),
        // The put comes after the pass that chooses the tombstone for the purge. The bug then waits for a second
        // before the other replicas purge, and for another one before A does.
        Canary::PurgedBlindly => ("G5", PURGING, &[
            Done(Put(A, 3)), Done(Delete(A, 3)), Age(DUE_MS + SLACK_MS), Done(Put(A, 3)), Wait(2_500),
        ]),
        // The fallback D keeps the put as a hint for C, and is away for longer than a purge takes.
        Canary::FallbacksNotAwaited => ("G5", World {
            nodes: 4, sloppy: true, upkeep: Upkeep { window_ms: Some(600), ..PURGING.upkeep }, ..World::LWW
        }, &[
            Stop(&[C]), Done(Put(A, 3)), Stop(&[D]), Start(&[C]), Done(Delete(A, 3)), Age(DUE_MS + 2 * SLACK_MS),
        ]),
        // Each replica has a version that the others lack, so it does not matter which one begins an exchange.
        Canary::ExchangeOneWay | Canary::RecordForgotten => ("G7", EXCHANGING, &[
            Cut(A, &[B, C]), Cut(B, &[C]), Done(Put(A, 1)), Done(BlindPut(B, 1)), Done(BlindPut(C, 1)),
        ]),
        // The value is on A and C. Then C loses its disk. A admits it, and stops before it has refilled it. The
        // nodes need the first seconds to note each other's disks.
        Canary::LostDiskAnswers => ("G2", World::NO_HINTS, &[
            Wait(3_000), Stop(&[B]), Done(Put(A, 2)), Start(&[B]), Stop(&[C]), LoseDisk(C),
            SlowLinks(A, &[C], 100), Start(&[C]), Stop(&[A]), Refused(Get(B, 2)),
        ]),
        // C gets the value from a hint.
        Canary::ExpiryForgotten => ("G5", World { name: BRIEF, ..World::LWW }, &[
            Stop(&[C]), Done(Put(A, 2)), Start(&[C]), Age(TIMEOUT_MS + BRIEF_TTL_MS + APART_MS + 10), Done(Get(C, 1)),
        ]),
        _ => unreachable!("{canary:?} needs a watcher, see tests/sim/feed"),
    };
    Script { rule, world, steps }
}
