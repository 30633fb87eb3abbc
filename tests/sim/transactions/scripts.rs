//! Short scenarios with three nodes. A transaction writes one number to two keys, and its runner crashes at a chosen moment.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quoral::proto::{self, Sibling, TransactAction, transact_action::Kind};
use quoral::proto::{
    cluster_client::ClusterClient, feed_client::FeedClient, indexes_client::IndexesClient,
    kv_client::KvClient,
};
use quoral::quorum::transaction::ledger::State;
use quoral::types::limits::{BACKUP_DELAY_MAX, HOLD_PATIENCE, NOTES_KEPT};
use quoral::version::cas::version::Register;

use super::client::{KEYSPACE, send};
use super::stored::{leftover, registers, unfinished};
use super::suite::request::{Request, Response};
use crate::cas::client::KEYSPACE as OTHER_KEYSPACE;
use crate::cas::stage::{Stage, setup};
use crate::cluster::{Cluster, Setup};
use crate::full_disks::fill;
use crate::history::Space;
use crate::keyspaces::channel;

const KEYS: [&str; 2] = ["a", "b"];
/// It has all requests but those that are to be stranded.
const WITNESS: usize = 0;
const WITNESS_NAME: &str = "n1";
const SURVIVORS: [usize; 2] = [WITNESS, 1];
const RUNNER: usize = 2;
/// The field of the values, and the name of its index.
const FIELD: &str = "number";

/// How far a transaction has come on the disk of the witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Opened,
    Held,
    Committed,
    Releasing,
}

const MOMENTS: [Moment; 4] = [Moment::Opened, Moment::Held, Moment::Committed, Moment::Releasing];

struct Script {
    stage: Stage,
}

/// Both keys have the number 0 at the start.
fn play(script: impl Fn(&mut Script)) {
    for seed in crate::script::seeds() {
        println!("QUORAL_SIM_SEEDS={seed}..{}", seed + 1);
        // Slow syncs keep the moments several ticks apart.
        let mut setup = Setup { sync_ms: 15, journal_bytes: Some(1 << 30), ..setup(seed, 3, 3) };
        setup.spaces.push(Arc::new(Space { name: KEYSPACE.into(), ..(*setup.spaces[1]).clone() }));
        let mut own = Script { stage: Stage::new(setup) };
        own.ask(put_both(0));
        script(&mut own);
    }
}

fn put(key: &'static str, number: u8, ttl_ms: u64) -> TransactAction {
    let put =
        proto::TransactPut { value: format!(r#"{{"{FIELD}":{number}}}"#).into(), ttl_ms, keep_ttl: false };
    TransactAction { key: key.into(), kind: Some(Kind::Put(put)), ..Default::default() }
}

/// The number is also the request id.
fn put_both(number: u8) -> Request {
    Request::Transact { actions: KEYS.map(|key| put(key, number, 0)).into(), id: [number; 16] }
}

fn number_in(sibling: &Sibling) -> u8 {
    let json: serde_json::Value = serde_json::from_slice(&sibling.value).expect("JSON");
    serde_json::from_value(json[FIELD].clone()).expect("a small number")
}

impl Script {
    fn run<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        self.stage.operator.run(&mut self.stage.cluster, job)
    }

    #[track_caller]
    fn ask(&mut self, request: Request) -> Response {
        let response = self.run(send(self.stage.client.clone(), WITNESS, request)).expect("an answer");
        assert!(!response.is_refused, "{response:?}");
        response
    }

    /// This and the next three return the numbers of the keys that have a value.
    fn snapshot(&mut self) -> Vec<u8> {
        let found = self.ask(Request::TransactGet(KEYS.map(Into::into).into()));
        found.values.iter().flatten().map(number_in).collect()
    }

    fn gets(&mut self) -> Vec<u8> {
        let found = KEYS.map(|key| self.ask(Request::Get(key.into())).values);
        found.iter().flatten().flatten().map(number_in).collect()
    }

    fn scan(&mut self) -> Vec<u8> {
        self.run(async {
            let request = proto::ScanRequest { keyspace: KEYSPACE.into(), ..Default::default() };
            let mut pages = KvClient::new(channel(WITNESS_NAME)).scan(request).await.unwrap().into_inner();
            let mut numbers = Vec::new();
            while let Some(page) = pages.message().await.unwrap() {
                numbers.extend(page.entries.iter().flat_map(|entry| &entry.siblings).map(number_in));
            }
            numbers
        })
    }

    fn query(&mut self) -> Vec<u8> {
        let mut numbers = Vec::new();
        for row in self.try_query().unwrap().rows {
            let number = number_in(&row.entry.unwrap().siblings[0]);
            assert_eq!(row.term, number.to_string());
            numbers.push(number);
        }
        numbers
    }

    fn try_query(&mut self) -> Result<proto::QueryResponse, tonic::Status> {
        let request =
            proto::QueryRequest { keyspace: KEYSPACE.into(), index: FIELD.into(), ..Default::default() };
        self.run(async { Ok(IndexesClient::new(channel(WITNESS_NAME)).query(request).await?.into_inner()) })
    }

    fn create_index(&mut self) {
        let index = proto::IndexDefinition { name: FIELD.into(), field: FIELD.into(), ..Default::default() };
        let request = proto::CreateIndexRequest { keyspace: KEYSPACE.into(), index: Some(index) };
        self.run(async { IndexesClient::new(channel(WITNESS_NAME)).create_index(request).await }).unwrap();
        while self.try_query().is_err() {
            self.stage.cluster.run_for(100);
        }
    }

    fn holds(&self) -> usize {
        registers(&self.stage, WITNESS, KEYSPACE).iter().filter_map(Register::holder).count()
    }

    /// Sends a transaction to the runner, which crashes at this moment and stays down.
    fn strand(&mut self, request: Request, moment: Moment) {
        self.restart_runner();
        let earlier = Vec::from_iter(unfinished(&self.stage, WITNESS).iter().map(|entry| entry.attempt));
        let sent = send(self.stage.client.with_timeout(1_000), RUNNER, request);
        self.stage.spawn([async { assert!(sent.await.is_err_and(|failure| failure.may_apply)) }]);
        loop {
            self.stage.cluster.step();
            let mut entries = unfinished(&self.stage, WITNESS).into_iter();
            let reached = entries.find(|entry| !earlier.contains(&entry.attempt)).map(|entry| {
                match (entry.state, self.holds() == KEYS.len()) {
                    (State::Open, false) => Moment::Opened,
                    (State::Open, true) => Moment::Held,
                    (State::Committed(_), true) => Moment::Committed,
                    (State::Committed(_), false) => Moment::Releasing,
                    (state, _) => panic!("nothing has disturbed the transaction, but it is {state:?}"),
                }
            });
            if reached == Some(moment) {
                break;
            }
        }
        self.stage.cluster.crash(RUNNER, Cluster::LOSES_ALL, false);
        self.stage.join();
        self.stage.client.disconnect();
        self.stage.wait_out(Stage::unconnected).unwrap();
    }

    /// The others then can't tell that its transaction is dead, so they wait before they abort it.
    fn restart_runner(&mut self) {
        self.stage.cluster.bounce(RUNNER);
        self.stage.wait_out(Stage::unconnected).unwrap();
    }

    fn wait_for_job(&mut self) {
        self.stage.wait_out(|stage| leftover(stage, &SURVIVORS, KEYSPACE)).unwrap();
    }
}

#[test]
fn keys_are_whole_and_writable_soon_after_their_runner_has_crashed() {
    apart!();
    play(|script| {
        for (old, moment) in (0..).step_by(2).zip(MOMENTS) {
            script.strand(put_both(old + 1), moment);
            let crashed_ms = script.stage.cluster.now_ms();
            let expected = if moment >= Moment::Committed { old + 1 } else { old };
            assert_eq!(script.snapshot(), [expected; 2], "{moment:?}");
            script.ask(put_both(old + 2));
            assert!(script.stage.cluster.now_ms() - crashed_ms < 2_000, "{moment:?}");
        }
        script.strand(put_both(20), Moment::Held);
        let crashed_ms = script.stage.cluster.now_ms();
        script.restart_runner();
        script.ask(put_both(21));
        assert!(script.stage.cluster.now_ms() - crashed_ms < HOLD_PATIENCE.as_millis() as u64 + 1_000);
        assert_eq!(script.gets(), [21; 2]);
    });
}

#[test]
fn a_repeat_completes_the_transaction_of_a_crashed_runner_once() {
    apart!();
    play(|script| {
        for (number, moment) in (1..).step_by(2).zip(MOMENTS) {
            script.strand(put_both(number), moment);
            let pending = registers(&script.stage, WITNESS, KEYSPACE);
            let first = script.ask(put_both(number));
            assert_eq!(script.holds(), 0, "{moment:?}: success is told after the releases");
            assert_eq!(script.gets(), [number; 2], "{moment:?}");
            for change in pending.iter().filter_map(|register| register.hold.as_ref()?.change.as_ref()) {
                let is_applied = first.results.iter().any(|result| result.stamp == change.stamp.0);
                assert_eq!(is_applied, moment >= Moment::Committed, "{moment:?}");
            }
            script.ask(put_both(number + 1));
            assert_eq!(script.ask(put_both(number)), first, "{moment:?}");
            assert_eq!(script.gets(), [number + 1; 2], "{moment:?}");
        }
    });
}

#[test]
fn a_repeat_changes_nothing_after_the_clocks_have_jumped() {
    apart!();
    play(|script| {
        script.ask(put_both(1));
        for host in &script.stage.cluster.hosts {
            host.offset.store(3_600_000, Ordering::Relaxed);
        }
        script.ask(put_both(0));
        assert_eq!(script.gets(), [1; 2]);
    });
}

#[test]
fn the_job_aborts_an_open_transaction_without_any_client() {
    apart!();
    play(|script| {
        script.strand(put_both(1), Moment::Held);
        script.wait_for_job();
        let request = proto::WorkersRequest::default();
        let shown = script.run(async { ClusterClient::new(channel(WITNESS_NAME)).workers(request).await });
        let mut jobs = shown.unwrap().into_inner().nodes.into_iter().flat_map(|node| node.workers);
        assert!(jobs.any(|job| job.work == "transactions" && job.finished_ago_ms.is_some()));
        assert_eq!(script.gets(), [0; 2]);
    });
}

#[test]
fn the_job_applies_a_committed_transaction_although_one_of_its_keyspaces_is_dropped() {
    apart!();
    play(|script| {
        let other = TransactAction { keyspace: OTHER_KEYSPACE.into(), ..put("c", 1, 0) };
        let actions = vec![other, put(KEYS[0], 1, 0), put(KEYS[1], 1, 0)];
        script.strand(Request::Transact { actions, id: [1; 16] }, Moment::Committed);
        let request = proto::DropKeyspaceRequest { name: OTHER_KEYSPACE.into(), if_version: None };
        script.run(async { ClusterClient::new(channel(WITNESS_NAME)).drop_keyspace(request).await }).unwrap();
        assert_eq!(script.holds(), 2, "the keyspace was dropped before the job came");
        script.wait_for_job();
        assert_eq!(script.gets(), [1; 2]);
    });
}

#[test]
fn gets_scans_and_queries_show_only_committed_values() {
    apart!();
    play(|script| {
        script.create_index();
        let views = [Script::gets, Script::scan, Script::query];
        script.strand(put_both(1), Moment::Held);
        script.restart_runner();
        assert_eq!(views.map(|view| view(script)), [[0; 2]; 3]);
        assert_eq!(script.holds(), 2, "each of them has met the holds");
        script.ask(put_both(1));
        // The query comes first, because the others would release a key that is still held.
        assert_eq!(script.query(), [1; 2]);
        for (number, view) in (2..).zip([Script::gets, Script::scan]) {
            script.strand(put_both(number), Moment::Committed);
            assert_eq!(view(script), [number; 2]);
        }
    });
}

#[test]
fn held_keys_are_read_and_deleted_on_full_disks() {
    apart!();
    play(|script| {
        script.create_index();
        for (number, moment, expected) in [(10, Moment::Held, 0), (100, Moment::Committed, 100)] {
            script.strand(put_both(number), moment);
            (0..3).for_each(|node| fill(&script.stage.cluster, node));
            let views = [Script::gets, Script::scan, Script::query, Script::snapshot];
            assert_eq!(views.map(|view| view(script)), [[expected; 2]; 4], "{moment:?}");
            let delete = |key: &'static str| TransactAction {
                key: key.into(),
                kind: Some(Kind::Delete(proto::TransactDelete {})),
                ..Default::default()
            };
            script.ask(Request::Transact { actions: KEYS.map(delete).into(), id: [number + 1; 16] });
            assert!(script.gets().is_empty());
            script.stage.cluster.heal();
            script.stage.wait_out(Stage::unconnected).unwrap();
            script.ask(put_both(number + 2));
        }
    });
}

#[test]
fn on_full_disks_a_new_put_leaves_no_record_and_a_repeat_gets_its_answer() {
    apart!();
    play(|script| {
        let first = script.ask(put_both(1));
        (0..3).for_each(|node| fill(&script.stage.cluster, node));
        script.stage.cluster.run_for(2_500);
        let records = |script: &Script| registers(&script.stage, WITNESS, quoral::ring::ledger::LEDGER).len();
        let before = records(script);
        let failure = script.run(send(script.stage.client.clone(), WITNESS, put_both(20))).unwrap_err();
        assert!(!failure.may_apply && failure.why.contains("is full"), "{}", failure.why);
        assert_eq!(records(script), before);
        assert_eq!(script.ask(put_both(1)), first);
    });
}

#[test]
fn a_refusal_and_its_repeat_name_the_held_key_as_unjudged() {
    apart!();
    play(|script| {
        script.ask(Request::Transact { actions: vec![put("c", 1, 0)], id: [1; 16] });
        script.strand(put_both(2), Moment::Held);
        script.restart_runner();
        let if_absent = |key| {
            let condition = proto::Precondition { kind: Some(proto::precondition::Kind::Absent(true)) };
            TransactAction { condition: Some(condition), ..put(key, 3, 0) }
        };
        let request = Request::Transact { actions: ["d", KEYS[0], "c"].map(if_absent).into(), id: [3; 16] };
        for _ in 0..2 {
            let response = script.run(send(script.stage.client.clone(), WITNESS, request.clone())).unwrap();
            let told = Vec::from_iter(response.results.iter().map(|result| (result.failed, result.unjudged)));
            assert_eq!(told, [(false, false), (false, true), (true, false)]);
        }
    });
}

#[test]
fn a_feed_shows_only_committed_values() {
    apart!();
    play(|script| {
        let seen = Rc::<RefCell<BTreeSet<(u8, bytes::Bytes)>>>::default();
        let shared = seen.clone();
        let watch = async move {
            let begin = proto::WatchFrom::Start.into();
            let request = proto::WatchRequest { keyspace: KEYSPACE.into(), begin, ..Default::default() };
            let mut stream =
                FeedClient::new(channel(WITNESS_NAME)).watch(request).await.unwrap().into_inner();
            while let Some(response) = stream.message().await.unwrap() {
                let changes = response.changes.into_iter();
                shared
                    .borrow_mut()
                    .extend(changes.map(|change| (number_in(&change.siblings[0]), change.key)));
            }
        };
        let wait_for = |script: &mut Script, number: u8| {
            let is_shown = || KEYS.iter().all(|key| seen.borrow().contains(&(number, (*key).into())));
            script.stage.wait_out(|_| (!is_shown()).then(|| format!("the feed lacks {number}"))).unwrap();
        };
        // The watcher meets the first holds in its scan, and the others in the journal.
        script.strand(put_both(1), Moment::Held);
        script.restart_runner();
        script.run(async { drop(tokio::task::spawn_local(watch)) });
        wait_for(script, 0);
        script.ask(put_both(2));
        wait_for(script, 2);
        script.strand(put_both(3), Moment::Held);
        script.ask(put_both(4));
        wait_for(script, 4);
        script.strand(put_both(6), Moment::Committed);
        wait_for(script, 6);
        assert!(seen.borrow().iter().all(|(number, _)| number.is_multiple_of(2)), "{seen:?}");
    });
}

#[test]
fn the_scan_of_a_backup_passes_no_undecided_hold() {
    apart!();
    play(|script| {
        script.strand(put_both(1), Moment::Held);
        script.run(async {
            let request = proto::WatchRequest {
                keyspace: KEYSPACE.into(),
                whole: true,
                scan_only: true,
                ..Default::default()
            };
            let mut stream =
                FeedClient::new(channel(WITNESS_NAME)).watch(request).await.unwrap().into_inner();
            while stream.message().await.unwrap().is_some() {}
        });
        assert!(unfinished(&script.stage, WITNESS).iter().all(|entry| entry.state == State::Aborted));
        assert_eq!(script.holds(), 0);
    });
}

#[test]
fn the_pause_and_the_notes_of_a_killed_backup_go_away() {
    apart!();
    play(|script| {
        let service = script.stage.service(WITNESS);
        let keyspace_ids = vec![service.maps.current().keyspace(KEYSPACE).unwrap().id.0];
        let metrics = service.coordinator.metrics.clone();
        let mut cursor = bytes::Bytes::new();
        let mut catch_up = |script: &mut Script, pause| {
            let keyspace_ids = keyspace_ids.clone();
            let request =
                proto::CatchUpRequest { keyspace_ids, cursor: cursor.clone(), pause, ..Default::default() };
            let answer = script.run(async { FeedClient::new(channel(WITNESS_NAME)).catch_up(request).await });
            let answer = answer.unwrap().into_inner();
            cursor = answer.cursor.clone();
            (answer.state(), answer.noted.len())
        };
        catch_up(script, 0);
        catch_up(script, 1);
        assert_eq!(script.gets(), [0, 0]);
        assert_eq!(metrics.transactions.paused.get(), 0);
        catch_up(script, 2);
        script.ask(put_both(1));
        assert_eq!(metrics.transactions.paused.get(), 1);
        let waited = metrics.transactions.pause_longest_seconds.get();
        assert!(waited > 0.0 && waited < BACKUP_DELAY_MAX.as_secs_f64() + 0.01, "{waited}");
        assert_eq!(catch_up(script, 0), (proto::CatchUpState::Behind, KEYS.len()));
        assert_eq!(catch_up(script, 0).0, proto::CatchUpState::Quiet);
        script.stage.cluster.run_for(NOTES_KEPT.as_millis() as u64 + 1_000);
        assert_eq!(catch_up(script, 0).0, proto::CatchUpState::Lost);
    });
}

#[test]
fn a_time_to_live_that_ends_during_a_hold_takes_only_the_old_value() {
    const TTL_MS: u64 = 800;
    apart!();
    play(|script| {
        let cases = [(1, Moment::Held, [1, 1], vec![]), (3, Moment::Committed, [4, 4], vec![4, 4])];
        for (number, moment, while_held, afterwards) in cases {
            script.restart_runner();
            let actions = KEYS.map(|key| put(key, number, TTL_MS)).into();
            script.ask(Request::Transact { actions, id: [number; 16] });
            script.strand(put_both(number + 1), moment);
            script.stage.cluster.run_for(TTL_MS);
            let held = registers(&script.stage, WITNESS, KEYSPACE);
            assert!(held.iter().all(|one| one.hold.is_some() && one.expires_at.is_some()), "{held:?}");
            assert_eq!(script.scan(), while_held, "{moment:?}");
            script.wait_for_job();
            assert_eq!(script.scan(), afterwards, "{moment:?}");
            assert_eq!(script.snapshot(), afterwards, "{moment:?}");
        }
    });
}
