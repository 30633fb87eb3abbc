//! What a dead runner has left on one replica alone. The jobs must remove it without any client.

use std::time::Duration;

use quoral::proto::TransactAction;
use quoral::replica::hold_list::HoldList;
use quoral::ring::ledger::LEDGER;
use quoral::types::time::Mono;
use quoral::version::cas::version::Register;

use super::client::{KEYSPACE, send};
use super::script::{Moment, RUNNER, Script, WITNESS, WITNESS_NAME, play, put, put_both};
use super::stored::{damage, entries, leftover, registers};
use super::suite::request::Request;
use crate::cas::client::KEYSPACE as OTHER_KEYSPACE;
use crate::cas::stage::Stage;
use crate::cluster::Cluster;

/// The node that is neither the witness nor the runner.
const THIRD: usize = 1;

fn pointers(stage: &Stage) -> usize {
    HoldList::stored(&*stage.cluster.hosts[WITNESS].storage).unwrap().len()
}

fn wait_until_no_pointer(stage: &mut Stage) {
    stage.wait_out(|stage| (pointers(stage) > 0).then(|| "the witness has a pointer".into())).unwrap();
}

fn set_next_try(script: &Script, at: Mono) {
    let service = script.stage.service(WITNESS);
    for listed in service.coordinator.consensus.acceptor.voter.held.lock().0.values_mut() {
        listed.next_try = at;
    }
}

/// Otherwise anti-entropy could copy the hold to the other replicas, and none of them would list it.
#[test]
fn a_hold_that_only_a_minority_has_is_outvoted_before_its_pointer_goes() {
    apart!();
    play(|script| {
        let holds = |stage: &Stage| {
            [WITNESS, THIRD, RUNNER].map(|node| {
                registers(stage, node, OTHER_KEYSPACE).iter().filter_map(Register::holder).count()
            })
        };
        let mut keys = (0..).map(|number| format!("k{number}"));
        let key = keys.find(|key| script.stage.homes(key)[0] == RUNNER).unwrap();
        let action = TransactAction { keyspace: OTHER_KEYSPACE.into(), key: key.into(), ..put("", 1, 0) };
        script.ask(Request::Transact { actions: vec![action.clone()], id: [1; 16] });
        script.stage.cluster.run_for(200);

        // The runner coordinates the key. It loses its own vote, and the third node never gets the request.
        script.stage.cluster.sim.partition("n2", "n3");
        script.stage.cluster.hosts[RUNNER].storage.set_sync_takes(Duration::from_secs(1));
        let sent = send(
            script.stage.client.with_timeout(500),
            RUNNER,
            Request::Transact { actions: vec![action], id: [2; 16] },
        );
        script.stage.spawn([async { assert!(sent.await.is_err()) }]);
        while pointers(&script.stage) == 0 {
            script.stage.cluster.step();
        }
        set_next_try(script, Mono(u64::MAX));
        script.stage.cluster.crash(RUNNER, Cluster::LOSES_ALL, false);
        script.stage.join();
        script.stage.cluster.heal();
        script.stage.wait_out(Stage::unconnected).unwrap();
        script.stage.cluster.run_for(2_000);
        assert_eq!(holds(&script.stage), [1, 0, 0]);

        // Over this slow link, the witness is not among the majority that answers first. A slower link would count as silent.
        script.stage.cluster.sim.set_link_latency(WITNESS_NAME, "n3", Duration::from_millis(30));
        set_next_try(script, Mono(0));
        wait_until_no_pointer(&mut script.stage);
        assert_eq!(holds(&script.stage), [0, 0, 0]);
        let bans = entries(&script.stage, THIRD).iter().map(|entry| entry.bans.len()).sum::<usize>();
        assert_eq!(bans, 0, "no majority has seen the hold, so it needs no ban");
    });
}

/// Healing replaces a damaged record, but neither its pointer nor its entry in the ledger's index.
#[test]
fn a_transaction_whose_records_were_damaged_does_not_stay_unfinished() {
    apart!();
    play(|script| {
        script.strand(put_both(1), Moment::Held);
        // The votes for the holds are synced meanwhile.
        script.stage.cluster.run_for(100);
        script.stage.cluster.crash(WITNESS, Cluster::LOSES_ALL, false);
        assert_eq!(pointers(&script.stage), 2);
        damage(&script.stage, WITNESS, KEYSPACE);
        damage(&script.stage, WITNESS, LEDGER);
        script.restart_runner();
        script.stage.wait_out(|stage| leftover(stage, &[THIRD, RUNNER], KEYSPACE)).unwrap();

        script.stage.cluster.bounce(WITNESS);
        script.stage.client.disconnect();
        script.stage.wait_out(Stage::unconnected).unwrap();
        // The metrics begin with 0, and are set every two seconds.
        script.stage.cluster.run_for(2_500);
        wait_until_no_pointer(&mut script.stage);
        script.wait_for_job();
        assert_eq!(script.stage.service(WITNESS).coordinator.metrics.transactions.oldest_seconds.get(), 0);
        assert_eq!(script.gets(), [0; 2]);
        script.ask(put_both(2));
    });
}
