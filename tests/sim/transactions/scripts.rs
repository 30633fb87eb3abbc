//! Short scenarios with one subject each, on the stage of `script.rs`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use quoral::proto::{self, TransactAction, transact_action::Kind};
use quoral::proto::{cluster_client::ClusterClient, feed_client::FeedClient};
use quoral::quorum::transaction::ledger::State;
use quoral::types::limits::{BACKUP_DELAY_MAX, HOLD_PATIENCE, NOTES_KEPT};
use quoral::version::hlc::Stamp;

use super::client::{KEYSPACE, send};
use super::script::{
    KEYS, MOMENTS, Moment, RUNNER, SURVIVORS, Script, WITNESS, WITNESS_NAME, number_in, play, put, put_both,
};
use super::stored::{entries, registers};
use super::suite::request::Request;
use crate::cas::client::KEYSPACE as OTHER_KEYSPACE;
use crate::cas::stage::Stage;
use crate::cluster::Cluster;
use crate::full_disks::fill;
use crate::keyspaces::channel;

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
            let commits = entries(&script.stage, WITNESS).into_iter().filter_map(|entry| entry.commit_stamp);
            let commits = Vec::from_iter(commits);
            let first = script.ask(put_both(number));
            assert_eq!(script.gets(), [number; 2], "{moment:?}");
            if pending.iter().any(|register| register.hold.is_some()) {
                let is_told = |stamp: &Stamp| first.results.iter().any(|result| result.stamp == stamp.0);
                assert_eq!(commits.iter().any(is_told), moment >= Moment::Committed, "{moment:?}");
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
        let request = proto::DropKeyspaceRequest { name: OTHER_KEYSPACE.into(), ..Default::default() };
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
        // A client may have heard of a commit whose keys are still held.
        for (number, view) in (2..).zip(views) {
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
        assert!(entries(&script.stage, WITNESS).iter().any(|entry| entry.state == State::Aborted));
        assert!(entries(&script.stage, WITNESS).iter().all(|entry| entry.state != State::Open));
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
        let cases = [
            (1, Moment::Held, vec![]),
            (3, Moment::Committed, vec![4, 4]),
            (5, Moment::Held, vec![]),
            (7, Moment::Committed, vec![8, 8]),
        ];
        for (number, moment, afterwards) in cases {
            script.restart_runner();
            let actions = KEYS.map(|key| put(key, number, TTL_MS)).into();
            script.ask(Request::Transact { actions, id: [number; 16] });
            script.strand(put_both(number + 1), moment);
            script.stage.cluster.run_for(TTL_MS);
            let held = registers(&script.stage, WITNESS, KEYSPACE);
            assert!(held.iter().all(|one| one.hold.is_some() && one.expires_at.is_some()), "{held:?}");
            let first = if number < 5 { script.scan() } else { script.snapshot() };
            assert_eq!(first, afterwards, "{moment:?}: a dead hold keeps no expired value readable");
            script.wait_for_job();
            assert_eq!(script.scan(), afterwards, "{moment:?}");
            assert_eq!(script.snapshot(), afterwards, "{moment:?}");
        }
    });
}

#[test]
fn all_holds_of_a_runner_end_soon_whether_it_dies_or_restarts_and_leave_one_ban() {
    apart!();
    play(|script| {
        script.delays_job = false;
        for (number, restarts) in [(1, false), (2, true)] {
            script.strand(put_both(number), Moment::Held);
            if restarts {
                script.stage.cluster.bounce(RUNNER);
            }
            let crashed_ms = script.stage.cluster.now_ms();
            while script.holds() > 0 {
                script.stage.cluster.step();
            }
            let took_ms = script.stage.cluster.now_ms() - crashed_ms;
            assert!(took_ms < 400, "the holds have lasted {took_ms} ms, with syncs of 15 ms");
            script.stage.join();
            script.stage.client.disconnect();
            script.wait_for_job();
            let metrics = script.stage.service(WITNESS).coordinator.metrics.clone();
            let bans = || metrics.transactions.bans.get();
            script
                .stage
                .wait_out(|_| (bans() != i64::from(number)).then(|| format!("{} bans", bans())))
                .unwrap();
        }
        assert_eq!(script.gets(), [0; 2]);
    });
}

#[test]
fn holds_are_found_after_all_nodes_have_crashed() {
    apart!();
    play(|script| {
        script.strand(put_both(1), Moment::Held);
        // The votes for the holds are synced meanwhile.
        script.stage.cluster.run_for(100);
        for node in SURVIVORS {
            script.stage.cluster.crash(node, Cluster::LOSES_ALL, false);
            script.stage.cluster.bounce(node);
        }
        script.restart_runner();
        assert_eq!(script.holds(), 2);
        script.wait_for_job();
    });
}

#[test]
fn top_names_the_replica_for_which_a_transaction_has_waited() {
    apart!();
    play(|script| {
        ["n2", "n3"].into_iter().for_each(|other| script.stage.cluster.sim.hold(WITNESS_NAME, other));
        let sent = send(script.stage.client.clone(), WITNESS, put_both(1));
        script.stage.spawn([async { assert!(sent.await.is_ok()) }]);
        script.stage.cluster.run_for(500);
        ["n2", "n3"].into_iter().for_each(|other| script.stage.cluster.sim.release(WITNESS_NAME, other));
        script.stage.join();
        let shown = script
            .run(async { ClusterClient::new(channel(WITNESS_NAME)).top(proto::TopRequest::default()).await });
        let shown = shown.unwrap().into_inner();
        let transactions = Vec::from_iter(shown.slowest.iter().filter(|request| request.verb == "transact"));
        let names_peer =
            |wait: &proto::NodeWait| ["n2", "n3"].contains(&&*wait.node) && wait.took_us > 300_000;
        assert!(
            transactions
                .iter()
                .flat_map(|request| request.replicas.iter().chain(&request.forwarded_to))
                .any(names_peer),
            "{transactions:?}"
        );
    });
}

#[test]
fn a_runner_that_one_replica_can_not_reach_still_commits() {
    apart!();
    play(|script| {
        script.stage.cluster.sim.partition(WITNESS_NAME, "n2");
        script.stage.cluster.run_for(2_000);
        // With so many keys, n2 is the first home replica of some. Each attempt lasts for several syncs.
        let keys = ["c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
        for number in 1..4 {
            script.ask(Request::Transact {
                actions: keys.map(|key| put(key, number, 0)).into(),
                id: [number; 16],
            });
        }
    });
}
