//! Three sites, of which one has wrong clocks. One link has two mirrors, and one of these is paused.

use std::process::Command;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::load::{Ledger, Load};
use super::{Mirror, Site, WITHIN, made};
use crate::cluster::{BINARY, eventually, in_one_line};
use crate::link::Link;

/// Its clock is five minutes ahead. `./check` installs the library for that, and without it the clock is right.
async fn start_ahead(name: &'static str, first_id: u64) -> Site {
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    if !std::path::Path::new(&library).exists() {
        let _ =
            std::io::Write::write_all(&mut std::io::stderr(), b"SKIPPED: wrong clocks need libfaketime\n");
        return Site::start(name, first_id, 1).await;
    }
    let mut cluster = made(first_id, 1, 16);
    let mut command = Command::new("/usr/bin/env");
    command.args(["QUORAL_BOOTSTRAP_FOUNDING_WAIT_MS=0", "FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME=+5m"]);
    command.args([&format!("LD_PRELOAD={library}"), BINARY]);
    let log = std::fs::File::create(&cluster.nodes[0].log).expect("a log");
    cluster.nodes[0].start_as(command, log.into());
    cluster.wait_ready();
    let site = Site::of(name, cluster).await;
    let real = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as u64;
    assert!(site.status().await.now_ms > real + 240_000, "the clock is not wrong");
    site
}

/// Each place at which an operator looks must name the site, if its clock is wrong.
async fn assert_clock_is_named(eu: &Site, asia: &Site, mirror: &Mirror) {
    if asia.status().await.now_ms < eu.status().await.now_ms + 240_000 {
        return;
    }
    let named = "the clock of site asia is ";
    for line in ["site add asia --keyspace lww", "site compare asia"] {
        eu.shell.says(0, line, named);
    }
    eventually(WITHIN, || {
        let said = [mirror.notes(), in_one_line(&eu.shell.run("status").said)];
        if said.iter().all(|text| text.contains(named)) { Ok(()) } else { Err(said.concat()) }
    });
}

/// The mirror gets a value from `sites[1]`, but never its tombstone. It goes on when all sites have purged that.
async fn pause_with_a_record_in_hand(mirror: &Mirror, link: &Link, sites: [&Site; 3]) {
    let pid = Pid::from_child(&mirror.process.0);
    kill_process(pid, Signal::STOP).expect("it runs");
    waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT).expect("it stops");
    let (keys, before) = (sites[1].client.keyspace("siblings"), link.keys_passed());
    keys.put("key/late", "1").await.expect("a put");
    eventually(WITHIN, || if link.keys_passed() > before { Ok(()) } else { Err("no record".into()) });
    link.cut();
    keys.delete("key/late").await.expect("a delete");
    sites[1].await_marks().await;
    for site in sites {
        site.await_purge("siblings", "key/late").await;
    }
    let before = mirror.notes().len();
    kill_process(pid, Signal::CONT).expect("it runs");
    eventually(WITHIN, || if mirror.notes().len() > before { Ok(()) } else { Err("no complaint".into()) });
    link.mend();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn three_sites_end_equal_in_spite_of_wrong_clocks_and_a_paused_mirror() {
    let (eu, us) = (Site::start("eu", 0xa1, 1).await, Site::start("us", 0xb1, 1).await);
    let asia = start_ahead("asia", 0xc1).await;
    let sites = [&eu, &us, &asia];
    let pairs = [(&eu, &us), (&eu, &asia), (&us, &asia)];
    eu.create_keyspaces();
    for (site, other) in pairs {
        site.add(other, &format!("--at {}", other.address()));
    }
    let link = Link::to(us.address());
    let paused = eu.mirror(&format!("us --state paused.json --at {}", link.address));
    eventually(WITHIN, || match paused.notes() {
        notes if notes.matches("has caught up").count() >= 4 => Ok(()),
        notes => Err(notes),
    });
    let [second, to_asia, _from_us] = pairs.map(|(site, other)| site.mirror(other.name));
    pause_with_a_record_in_hand(&paused, &link, sites).await;

    // Each site deletes keys that another one has stamped, by a clock that is ahead or behind.
    let ledger = Ledger::default();
    let loads = sites.map(|site| Load::start(site, &ledger));
    for (writer, deleter, first) in [(&asia, &eu, 0), (&us, &asia, 10)] {
        ledger.write_all(writer, first..first + 10, true).await;
        writer.await_marks().await;
        ledger.write_all(deleter, first..first + 5, false).await;
    }
    drop(second);
    for load in loads {
        load.go_on().await;
        load.stop().await;
    }
    asia.await_marks().await;
    for (site, other) in pairs {
        site.assert_equal(other).await;
    }
    ledger.check(&eu).await;
    assert_clock_is_named(&eu, &asia, &to_asia).await;
    assert!(!eu.keys("siblings").await.contains("key/late"), "the paused mirror has revived a key");
}
