//! Scripts for faults that the swarm has found, in the product or in a checker.

use crate::check::honest::g9_bounded;
use crate::script::Request::{BlindPut, Get, Gets, NamedPut, Put, RetriedPut, StreamedPut};
use crate::script::Role::{A, B, C, D};
use crate::script::Step::{
    Answers, Done, Found, Hold, InDoubt, Refused, Send, SlowDisk, SlowLinks, Start, Stop, Wait,
};
use crate::script::{Stage, Step, World, play, seeds};
use crate::upkeep::Upkeep;

/// One put in progress overloads a node.
const NARROW: World = World { bytes_limit: 1, ..World::SIBLINGS };

fn is_clean(world: World, steps: &[Step]) {
    for seed in seeds() {
        assert_eq!(play(world, steps, seed, None), [], "seed {seed}");
    }
}

/// C lacks the value, and so does the fallback D. Their two answers must not make a quorum.
#[test]
fn a_fallback_does_not_answer_for_a_slow_home_replica() {
    apart!();
    let miss = [Stop(&[C]), Done(Put(A, 2)), Start(&[C])];
    let read = [SlowLinks(C, &[A, B], 200), Done(Get(C, 2)), Found(1)];
    is_clean(World { nodes: 4, sloppy: true, ..World::NO_HINTS }, &[miss, read].concat());
}

/// A gives no answer, and B reaches too few replicas. D forwards the write to B, and B takes it over itself.
#[test]
fn a_forwarded_write_stays_in_doubt_when_the_next_home_replica_refuses_it() {
    apart!();
    for node in [D, B] {
        let steps = [Stop(&[C]), Refused(Put(B, 3)), Hold(node, &[A]), InDoubt(NamedPut(node, 3))];
        is_clean(World { nodes: 4, ..World::SIBLINGS }, &steps);
    }
}

/// A gives no answer, and B is busy with a put that waits for the disk of C.
#[test]
fn a_forwarded_write_stays_in_doubt_when_the_next_home_replica_is_overloaded() {
    apart!();
    let overload = [SlowDisk(&[C], 1_500), Send(Put(B, 3)), Wait(50), Refused(Put(B, 2))];
    let forward = [Hold(D, &[A]), InDoubt(NamedPut(D, 2))];
    is_clean(World { nodes: 4, ..NARROW }, &[&overload[..], &forward].concat());
}

/// The second put waits for half of its time until the first has failed, and then for the disk of C.
#[test]
fn a_request_on_a_stream_keeps_its_deadline_while_the_node_is_overloaded() {
    apart!();
    let overload = [SlowDisk(&[C], 2_000), Send(Put(A, 3)), Wait(500), Refused(Put(A, 2))];
    is_clean(NARROW, &[&overload[..], &[InDoubt(StreamedPut(A, 3))]].concat());
}

/// C loses the first attempt. The attempt that is acknowledged must have stored the write there.
#[test]
fn a_repeated_write_reaches_its_quorum_without_read_repair() {
    apart!();
    let upkeep = Upkeep { read_repair: false, ..World::NO_HINTS.upkeep };
    let lose = [SlowDisk(&[C], 500), Send(RetriedPut(A, 3)), Wait(100), Stop(&[C])];
    let repeat = [Start(&[C]), Answers, Done(Get(C, 1)), Found(1)];
    is_clean(World { upkeep, ..World::SIBLINGS }, &[lose, repeat].concat());
}

/// A batch counts with the largest recent answer for each of its gets, and an answer grows with the siblings of
/// its key. The node accepts such a batch far above its limit, but nothing beside it.
#[test]
fn a_batch_above_the_limit_of_bytes_is_accepted_alone() {
    apart!();
    const SIBLINGS: usize = 13;
    for seed in seeds() {
        let mut stage = Stage::new(World { bytes_limit: 64, ..World::SIBLINGS }, seed, None);
        stage.play(&[Done(BlindPut(A, 3)); SIBLINGS]);
        stage.play(&[Done(Gets(A, 1)), Found(SIBLINGS)]);
        let node = stage.cluster.hosts[stage.node(A)].service().expect("it runs");
        let admission = node.coordinator.admission.clone();
        drop(node);
        let answer = admission.usual_get();
        assert!(answer > 32 * SIBLINGS, "each sibling counts: {answer} bytes");
        stage.play(&[SlowLinks(A, &[B, C], 30), Send(Gets(A, 8)), Wait(100)]);
        assert_eq!((admission.requests(), admission.bytes()), (8, 8 * answer));
        stage.play(&[Refused(Put(A, 2)), Refused(Get(A, 2))]);
        assert_eq!(g9_bounded(&stage.cluster.gauges()).iter().find(|f| f.text.starts_with("over")), None);

        // The checker must notice one more byte.
        let beside = admission.hold(1, true).expect("it is forced");
        stage.cluster.gauges();
        drop(beside);
        let found = stage.finish();
        assert!(matches!(&found[..], [over] if over.text.starts_with("over its limit")), "{found:?}");
    }
}
