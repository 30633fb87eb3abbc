//! Short scenarios about one key with three replicas. Each says what must happen, and the checker judges all its answers too.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quoral::canary::Canary;
use quoral::storage::Storage as _;
use quoral::types::limits::CAS_PINNED_RECEIPTS;
use quoral::types::policy::Durability;
use tonic::Code;

use super::client::Id;
use super::history::Action::{self, Delete, Get, Put};
use super::history::{Answer, Condition, Request};
use super::scenario::purging;
use super::stage::{Stage, setup};
use crate::canaries::has_canaries;
use crate::clock::now_ms;
use crate::cluster::{Cluster, Setup};
use crate::nemesis::{Deed, HostFault, NetFault, Plan};
use crate::script::seeds;
use crate::upkeep::Upkeep;

const KEY: &str = "k";
const ADD: Action = Action::Add { amount: 1, max: None };

/// The home replicas of the key. The first is its usual coordinator.
type Homes = [usize; 3];

/// Returns the checker's verdict for each seed. There are no hints, so a replica that misses a write stays behind.
fn verdicts(adjust: impl Fn(&mut Setup), script: impl Fn(&mut Stage, Homes)) -> Vec<Result<(), String>> {
    let verdict = |seed| {
        println!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
        let mut setup = Setup { upkeep: Upkeep { window_ms: Some(0), ..Upkeep::USUAL }, ..setup(seed, 3, 3) };
        adjust(&mut setup);
        let mut stage = Stage::new(setup);
        let homes = stage.homes(KEY).try_into().expect("three replicas");
        script(&mut stage, homes);
        stage.judge()
    };
    seeds().map(verdict).collect()
}

fn play_with(adjust: impl Fn(&mut Setup), script: impl Fn(&mut Stage, Homes)) {
    verdicts(adjust, script)
        .into_iter()
        .for_each(|verdict| verdict.unwrap_or_else(|story| panic!("{story}")));
}

fn play(script: impl Fn(&mut Stage, Homes)) {
    play_with(|_| {}, script);
}

fn request(action: Action) -> Request {
    Request::new(KEY, action)
}

impl Stage {
    /// Returns the stamp.
    #[track_caller]
    fn write(&mut self, node: usize, request: Request) -> u64 {
        match self.ask(node, request) {
            Answer::Applied { stamp, .. } => stamp,
            other => panic!("the write is not applied: {other:?}"),
        }
    }

    #[track_caller]
    fn read(&mut self, node: usize) -> Option<i64> {
        match self.ask(node, request(Get)) {
            Answer::Read(found) => found.map(|found| found.value),
            other => panic!("the get fails: {other:?}"),
        }
    }

    fn stop(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.crash(*node, Cluster::LOSES_ALL, false));
        self.client.disconnect();
        self.wait_out(Stage::unconnected).unwrap();
    }

    fn start(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.cluster.bounce(*node));
        self.wait_out(Stage::unconnected).unwrap();
    }

    fn act(&mut self, deed: Deed) {
        Plan::new(self.cluster.setup.seed, vec![(0, deed)]).act(&mut self.cluster);
    }

    /// How often a node has asked for promises, and how often for votes.
    fn rounds(&self, node: usize) -> (u64, u64) {
        let service = self.service(node);
        (service.coordinator.metrics.cas_prepares.get(), service.coordinator.metrics.cas_versions.get())
    }

    /// Starts a client at each of these nodes, which adds without a pause.
    fn keep_adding(&mut self, nodes: [usize; 2], for_ms: u64) {
        let until_ms = self.cluster.now_ms() + for_ms;
        self.spawn(nodes.map(|node| {
            let client = self.client.clone();
            async move {
                while now_ms() < until_ms {
                    client.once(node, request(ADD)).await;
                }
            }
        }));
    }

    /// Waits for all clients. Each request must have succeeded within this time.
    fn all_succeed_within(&mut self, most_ms: u64) {
        self.join();
        for operation in &self.client.history.borrow().operations {
            assert!(
                operation.answered().is_some_and(|one| one.end.ms - operation.begin.ms <= most_ms),
                "{operation}"
            );
        }
    }

    /// Afterwards the third replica has the value 1, and the others have 2.
    fn leave_behind(&mut self, [a, _, c]: Homes) {
        self.write(a, request(Put(1)));
        self.wait_out(Stage::unequal).unwrap();
        self.stop(&[c]);
        self.write(a, request(Put(2)));
        self.start(&[c]);
    }
}

#[test]
fn a_value_that_nobody_reads_expires_and_is_purged() {
    apart!();
    let adjust = |setup: &mut Setup| setup.upkeep = purging(0);
    play_with(adjust, |stage, [a, b, c]| {
        // The clocks are set back after the purge, so the wall clock alone would give a smaller stamp.
        stage.ahead_ms = 60_000;
        for node in [a, b, c] {
            stage.act(Deed::Fail(node, HostFault::Clock { offset: stage.ahead_ms }));
        }
        let first = stage.write(a, request(Put(1)).with_ttl(200));
        stage
            .wait_out(|stage| {
                (0..3).find_map(|node| stage.record(node, KEY)).map(|left| format!("{left:?} is left"))
            })
            .unwrap();
        stage.stop(&[a, b, c]);
        stage.cluster.heal();
        stage.wait_out(Stage::unconnected).unwrap();
        assert_eq!(stage.read(c), None);
        assert!(stage.write(b, request(Put(2)).when(Condition::Absent)) > first);
    });
}

/// The usual coordinator's clock is an hour ahead or behind, and the third replica is down.
#[test]
fn one_wrong_clock_ends_no_value_early_whichever_nodes_restart() {
    apart!();
    const HOUR_MS: u64 = 3_600_000;
    for wrong in [2 * HOUR_MS, 0] {
        let adjust = |setup: &mut Setup| setup.offsets = vec![HOUR_MS; 3];
        play_with(adjust, |stage, [a, b, c]| {
            stage.write(a, request(Put(0)).with_ttl(HOUR_MS / 2));
            stage.ahead_ms = 2 * HOUR_MS;
            stage.act(Deed::Fail(a, HostFault::Clock { offset: wrong }));
            stage.stop(&[c]);
            // After this time, the clock of the stopped node does not count any more.
            stage.cluster.run_for(11_000);
            for (value, restarted) in (0..).zip([&[][..], &[a], &[b], &[a, b]]) {
                stage.stop(restarted);
                stage.start(restarted);
                assert_eq!(stage.read(a), Some(value), "after a restart of {restarted:?}");
                stage.write(a, request(Put(value + 1)).with_ttl(HOUR_MS / 2));
            }
            stage.start(&[c]);
            assert_eq!(stage.read(c), Some(4), "a TTL has counted from the clock that is behind");
        });
    }
}

#[test]
fn only_the_first_write_of_a_node_needs_promises_and_a_busy_key_keeps_its_coordinator() {
    apart!();
    play(|stage, [a, b, c]| {
        // Its quick votes are declined, because it has no tickets yet.
        let stamp = stage.write(a, request(Put(1)));
        assert_eq!(stage.rounds(a), (1, 2));
        stage.write(b, request(Put(2)).when(Condition::Stamp(stamp)));
        stage.wait_out(Stage::unequal).unwrap();
        assert_eq!(stage.read(c), Some(2));
        assert_eq!([a, b, c].map(|node| stage.rounds(node)), [(1, 3), (0, 0), (0, 0)]);
    });
}

#[test]
fn a_key_whose_condition_keeps_failing_keeps_its_coordinator_too() {
    apart!();
    play(|stage, [a, b, _]| {
        stage.write(a, request(Put(1)));
        stage.cluster.run_for(1_500);
        for _ in 0..4 {
            assert!(matches!(stage.ask(b, request(Put(2)).when(Condition::Absent)), Answer::Unchanged(_)));
        }
        assert_eq!(stage.rounds(b), (1, 0), "it has coordinated only while the key was quiet");
    });
}

#[test]
fn a_quiet_key_with_a_pinned_receipt_keeps_its_coordinator() {
    apart!();
    play(|stage, [a, b, _]| {
        let client = stage.client.clone();
        stage.spawn([async move { drop(client.attempt(client.begin(request(ADD)), a, Id::Chosen).await) }]);
        stage.all_succeed_within(1_000);
        stage.cluster.run_for(1_500);
        stage.write(b, request(ADD));
        assert_eq!(
            stage.rounds(b),
            (0, 0),
            "the receipt grows old only while one process makes the versions"
        );
    });
}

#[test]
fn five_replicas_have_no_quick_votes() {
    apart!();
    let mut stage = Stage::new(setup(1, 5, 5));
    for key in ["a", "b", "c"] {
        stage.write(0, Request::new(key, ADD));
    }
    let (prepares, versions) =
        (0..5).map(|node| stage.rounds(node)).fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    assert!(prepares >= 3 && versions == 3, "{prepares} prepares, {versions} versions");
}

/// A replica builds on its quick vote, of which the coordinator never hears. So the coordinator must find its write among later ones.
#[test]
fn a_wrong_clock_of_a_quiet_keys_coordinator_neither_loses_nor_doubles_a_write() {
    apart!();
    const HOUR_MS: u64 = 3_600_000;
    for offset in [HOUR_MS, HOUR_MS.wrapping_neg()] {
        let adjust = |setup: &mut Setup| setup.sync_ms = 20;
        play_with(adjust, |stage, [a, b, c]| {
            stage.ahead_ms = HOUR_MS;
            stage.cluster.hosts[b].offset.store(offset, Ordering::Relaxed);
            // This write brings the tickets.
            stage.write(b, Request::new("other", Put(0)));
            stage.cluster.run_for(200);
            let (prepares, versions) = stage.rounds(b);
            stage.act(Deed::Begin(NetFault::Slow(vec![(b, c)], 200)));
            let client = stage.client.clone();
            // Without an id from the client, the wrong clock says for how long the receipt is kept.
            stage.spawn([async move { drop(client.attempt(client.begin(request(ADD)), b, Id::None).await) }]);
            while stage.record(a, KEY).is_none() {
                stage.cluster.step();
            }
            assert_eq!(stage.rounds(b), (prepares, versions + 1), "it has asked for quick votes");
            // The vote still waits for its sync, so its answer is lost.
            stage.act(Deed::Begin(NetFault::Cut(vec![(a, b)])));
            stage.keep_adding([a, a], 500);
            stage.join();
            assert!(stage.rounds(b).0 > prepares, "it has begun again");
            let adds = stage.client.history.borrow().of_key(KEY).count();
            assert_eq!(stage.read(c), Some(adds as i64));
        });
    }
}

#[test]
fn adds_that_wait_share_versions() {
    apart!();
    let adjust = |setup: &mut Setup| setup.sync_ms = 20;
    play_with(adjust, |stage, [a, ..]| {
        let add_at_once = |stage: &mut Stage| {
            let clients = vec![stage.client.clone(); 48].into_iter().enumerate();
            stage.spawn(
                clients.map(async |(number, client)| drop(client.once(number % 3, request(ADD)).await)),
            );
            stage.all_succeed_within(1_000);
        };
        // All three replicas begin to coordinate the quiet key, and chance decides how many versions they lose to each other.
        add_at_once(stage);
        let versions = |stage: &Stage| (0..3).map(|node| stage.rounds(node).1).sum::<u64>();
        let before = versions(stage);
        add_at_once(stage);
        assert!(versions(stage) - before <= 3, "{} versions", versions(stage) - before);
        assert_eq!(stage.read(a), Some(96));
    });
}

#[test]
fn a_repeat_whose_receipt_is_dropped_does_not_count_again() {
    apart!();
    play(|stage, [a, b, c]| {
        let client = stage.client.clone();
        let operation = stage.operator.run(&mut stage.cluster, async move {
            let operation = client.begin(request(ADD));
            let first = client.attempt(operation, a, Id::First).await;
            client.batch(a, vec![request(ADD); 40]).await;
            assert_eq!(client.attempt(operation, b, Id::Repeat).await, first, "an annex has the outcome");
            operation
        });
        stage.stop(&[a, b, c]);
        stage.start(&[a, b, c]);
        let client = stage.client.clone();
        let answer = stage
            .operator
            .run(&mut stage.cluster, async move { client.attempt(operation, b, Id::Repeat).await });
        assert!(matches!(&answer, Answer::Unknown(why) if why.contains("forgotten")), "{answer:?}");
        assert_eq!(stage.read(a), Some(41));
    });
}

/// A node repeats a write because its coordinator is silent. The repeat is refused, but the first attempt is still on its way.
#[test]
fn a_write_stays_in_doubt_when_its_repeat_finds_no_room_for_a_receipt() {
    apart!();
    play(|stage, [a, b, _]| {
        let clients = vec![stage.client.clone(); CAS_PINNED_RECEIPTS].into_iter();
        stage.spawn(clients.map(|client| async move {
            client.attempt(client.begin(request(ADD)), a, Id::Chosen).await;
        }));
        stage.all_succeed_within(5_000);
        stage.act(Deed::Begin(NetFault::Hold(vec![(a, b)])));
        let answer = stage.ask(b, request(ADD));
        assert!(matches!(answer, Answer::Unknown(_)), "{answer:?}");
    });
}

#[test]
fn a_busy_key_goes_on_within_a_second_without_its_coordinator() {
    apart!();
    let faults: [fn(Homes) -> Deed; 3] = [
        |[a, ..]| Deed::Fail(a, HostFault::Crash { silent: false }),
        |[a, ..]| Deed::Fail(a, HostFault::Crash { silent: true }),
        |[a, b, c]| Deed::Begin(NetFault::Pause(a, vec![(a, b), (a, c)])),
    ];
    for fault in faults {
        play(|stage, [a, b, c]| {
            stage.keep_adding([b, c], 1_200);
            stage.cluster.run_for(200);
            stage.act(fault([a, b, c]));
            stage.all_succeed_within(1_000);
            // A frozen coordinator now gets the first attempts of writes that were repeated.
            stage.cluster.heal();
            stage.cluster.run_for(200);
            stage.read(b);
        });
    }
}

#[test]
fn two_coordinators_that_do_not_see_each_other_both_make_progress() {
    apart!();
    play(|stage, [a, b, c]| {
        stage.act(Deed::Begin(NetFault::Cut(vec![(a, b)])));
        stage.keep_adding([a, b], 3_000);
        stage.all_succeed_within(2_000);
        assert!(stage.rounds(a).1 > 0 && stage.rounds(b).1 > 0, "both have coordinated");
        stage.read(c);
    });
}

#[test]
fn a_damaged_record_is_healed_only_with_all_other_replicas() {
    apart!();
    play(|stage, [a, b, c]| {
        stage.leave_behind([a, b, c]);
        stage.stop(&[b]);
        assert!(stage.damage(a, KEY));
        assert!(stage.ask(a, request(Get)).is_error());
        stage.start(&[b]);
        stage.wait_out(|stage| stage.record(a, KEY).is_none().then(|| "it is not healed".into())).unwrap();
        stage.stop(&[b]);
        assert_eq!(stage.read(c), Some(2));
    });
}

#[test]
fn a_lost_range_is_healed_only_with_all_other_replicas_and_has_no_votes() {
    apart!();
    play(|stage, [a, b, c]| {
        stage.leave_behind([a, b, c]);
        stage.stop(&[b]);
        stage.cluster.hosts[a].storage.lose(&quoral::replica::lost::all_records(), Vec::new());
        assert!(stage.ask(a, request(Get)).is_error());
        stage.start(&[b]);
        crate::lost::until_healed(&mut stage.cluster);
        assert!(!stage.record(a, KEY).unwrap().cas().unwrap().is_vote);
        stage.stop(&[b]);
        assert_eq!(stage.read(c), Some(2));
    });
}

/// The only replica that still has the last write can't be reached while the empty one is asked.
fn lose_a_disk(stage: &mut Stage, [a, b, c]: Homes) {
    stage.leave_behind([a, b, c]);
    stage.stop(&[a]);
    stage.cluster.lose_disk(a);
    stage.cluster.bounce(a);
    // Both others must admit the node. With slow messages, its refill has not got far by then.
    stage.act(Deed::Begin(NetFault::Slow(vec![(a, b)], 100)));
    stage.cluster.until_ready(10_000);
    stage.stop(&[b]);
    stage.ask(c, request(ADD));
    stage.cluster.heal();
    stage.wait_out(Stage::unfilled).unwrap();
    stage.stop(&[b]);
    stage.write(c, request(ADD));
}

#[test]
fn a_lost_disk_votes_only_after_its_refill() {
    apart!();
    play(lose_a_disk);
}

fn cut_all_power(stage: &mut Stage, homes: Homes) {
    stage.write(homes[0], request(Put(1)));
    stage.cluster.hosts.iter().for_each(|host| host.storage.set_sync_takes(Duration::from_millis(100)));
    stage.write(homes[0], request(Put(2)));
    stage.stop(&homes);
    stage.start(&homes);
    stage.read(homes[1]);
}

#[test]
fn a_power_cut_loses_no_write_with_any_durability() {
    apart!();
    for durability in [Durability::Always, Durability::Interval] {
        play_with(|setup| setup.durability = durability, cut_all_power);
    }
}

#[test]
fn the_checker_finds_planted_bugs() {
    apart!();
    let is_found = |canary, script: fn(&mut Stage, Homes)| {
        verdicts(|setup| setup.canary = Some(canary), script).iter().all(Result::is_err)
    };
    if has_canaries() {
        assert!(is_found(Canary::AckBeforeSync, cut_all_power));
        assert!(is_found(Canary::LostDiskAnswers, lose_a_disk));
    }
}

#[test]
fn without_a_majority_a_write_is_surely_not_applied() {
    apart!();
    play(|stage, [a, b, c]| {
        stage.write(a, request(Put(1)));
        stage.stop(&[b, c]);
        for action in [Put(2), ADD, Delete, Get] {
            let answer = stage.ask(a, request(action));
            assert!(matches!(answer, Answer::Refused(Code::Unavailable, _)), "{action:?}: {answer:?}");
        }
        stage.start(&[b]);
        assert_eq!(stage.read(a), Some(1));
    });
}

#[test]
fn one_full_disk_stops_nothing_and_three_stop_only_new_values() {
    apart!();
    let fill = |stage: &Stage, node: usize| {
        let storage = &stage.cluster.hosts[node].storage;
        storage.set_reserve(2 << 20);
        storage.set_capacity(Some(storage.disk_bytes() + (1 << 20)));
    };
    play(|stage, [a, b, c]| {
        stage.write(a, request(Put(1)));
        fill(stage, a);
        stage.write(a, request(Put(20)));
        fill(stage, b);
        fill(stage, c);
        let answer = stage.ask(a, request(Put(300)));
        assert!(
            matches!(&answer, Answer::Refused(Code::Unavailable, why) if why.contains("is full")),
            "{answer:?}"
        );
        assert_eq!(stage.read(a), Some(20));
        stage.write(b, request(Delete).when(Condition::Value(20)));
        stage.cluster.heal();
        // The nodes ask each other once a second whether they have room.
        stage.cluster.run_for(1_100);
        stage.write(c, request(Put(300)).when(Condition::Absent));
    });
}

/// A real thread would end its sync at any moment of the simulation.
#[test]
fn a_seed_decides_everything_also_with_syncs_at_intervals() {
    apart!();
    let play = || {
        let mut stage = Stage::new(Setup { durability: Durability::Interval, ..setup(1, 5, 3) });
        let readings_before = crate::clock::readings();
        let answers = Vec::from_iter((0..20).map(|number| stage.ask(number % 5, Request::new(KEY, Put(1)))));
        format!("{answers:?}, with {} readings of clocks", crate::clock::readings() - readings_before)
    };
    assert_eq!(play(), play());
}
