//! Two sites under load live through a cut link, crashes and a change of the ring. Then one is lost, and comes back.

use super::load::{Ledger, Load};
use super::{IMPATIENT, KEYSPACES, Mirror, Site, WITHIN, until};
use crate::cluster::{eventually, http_get, in_one_line};
use crate::link::Link;
use crate::members::{commit, newcomer, wait_until_staged};
use crate::repair::metric;

struct Pair {
    eu: Site,
    us: Site,
    link: Link,
    ledger: Ledger,
}

impl Pair {
    /// Each site deletes keys that the other one keeps meanwhile.
    async fn cut_for_longer_than_the_grace(&self) {
        let Pair { eu, us, link, ledger } = self;
        link.cut();
        ledger.write_all(eu, 0..10, false).await;
        ledger.write_all(us, 10..20, false).await;
        tokio::join!(eu.outlast_the_grace(), us.outlast_the_grace());
        assert!(eu.has_record("siblings", "key/0").await && us.has_record("siblings", "key/10").await);
        for (site, other) in [(eu, us), (us, eu)] {
            eventually(WITHIN, || {
                let status = in_one_line(&site.shell.run("status").said);
                let parts = ["ombstones", &format!("quoral site remove {}", other.name)];
                if parts.iter().all(|part| status.contains(part)) { Ok(()) } else { Err(status) }
            });
        }
    }

    fn grow(&mut self) {
        let cluster = &mut self.us.cluster;
        let mut node = newcomer(cluster, "n2", "00000000000000b2");
        node.configure(IMPATIENT, &format!("join = [\"{}\"]\n", cluster.nodes[0].peer));
        node.start();
        wait_until_staged(&cluster.all_clients(), "n2");
        commit(&cluster.all_clients());
        node.wait_ready();
        cluster.nodes.push(node);
    }

    async fn assert_equal(&self) {
        self.eu.assert_equal(&self.us).await;
        self.ledger.check(&self.eu).await;
    }

    /// An echo would pass the link before the marks of both sites.
    async fn await_silence(&self) {
        assert!(self.link.keys_passed() > 0, "the link does not see keys");
        until(async || {
            let before = self.link.keys_passed();
            self.eu.await_marks().await;
            self.us.await_marks().await;
            let passed = self.link.keys_passed() - before;
            if passed == 0 { Ok(()) } else { Err(format!("{passed} keys have passed")) }
        })
        .await;
    }

    /// The mirror runs at the site that is left.
    async fn lose_a_site(&mut self, mirror: Mirror) {
        let Pair { eu, us, ledger, .. } = self;
        let (ours, theirs) = (Load::start(eu, ledger), Load::start(us, ledger));
        theirs.go_on().await;
        let written_ms = us.status().await.now_ms;
        until(async || {
            let sites = eu.status().await.sites;
            let has_passed = sites.iter().all(|site| site.received_ms > written_ms);
            if has_passed { Ok(()) } else { Err(format!("{sites:?}")) }
        })
        .await;
        us.cluster.kill_all();
        drop(theirs);
        ours.go_on().await;
        ours.stop().await;
        for site in eu.shell.json("site list")["sites"].as_array().expect("sites") {
            let mark = site["received_ms"].as_u64().expect("a mark");
            ledger.facts().retain(|(keyspace, _), fact| {
                site["keyspace"] != keyspace.as_str() || fact.site != "us" || fact.acknowledged_ms < mark
            });
        }
        ledger.check(eu).await;
        drop(mirror);
    }

    /// The lost site turns up with its disks, which have keys whose tombstones are purged.
    async fn come_back(&mut self) {
        let Pair { eu, us, ledger, link } = self;
        ledger.write_all(eu, 20..25, false).await;
        for keyspace in KEYSPACES {
            eu.shell.says(2, &format!("site remove us --keyspace {keyspace}"), "only after erasing its keys");
            eu.shell.exits(0, &format!("site remove us --keyspace {keyspace} --yes"));
        }
        await_no_tombstones(eu).await;
        us.cluster.start_all();
        assert!(us.keys("lww").await.contains("key/20"));
        us.shell.says(1, "mirror eu", "has removed this site");
        let at = format!("--at {} --no-discovery", link.address);
        eu.shell.says(1, &format!("site add us --as eu --keyspace lww {at}"), "--erase");
        eu.shell.says(2, &format!("site add us --as eu --keyspace lww {at} --erase"), "at site \"us\"");
        eu.add(us, &format!("{at} --erase --yes"));
        let _mirror = eu.mirror("us --no-discovery");
        self.assert_equal().await;
    }
}

/// Waits until the nodes hold no record but the replicas of live keys.
async fn await_no_tombstones(site: &Site) {
    let mut replicas = 0;
    for keyspace in KEYSPACES {
        let n = site.shell.json(&format!("keyspace show {keyspace}"))["n"].as_u64().expect("a number");
        replicas += n * site.keys(keyspace).await.len() as u64;
    }
    eventually(WITHIN, || {
        let items = site.cluster.nodes.iter().map(|node| metric(node, "quoral_repair_tree_items"));
        match items.sum::<Result<u64, String>>()? {
            items if items == replicas => Ok(()),
            items => Err(format!("{} holds {items} records, of which {replicas} are live", site.name)),
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "CI runs it: ./check tests"]
async fn two_sites_outlive_a_cut_link_crashes_and_the_loss_of_one() {
    let (eu, us) = (Site::start("eu", 0xa1, 3).await, Site::start("us", 0xb1, 1).await);
    let (link, ledger) = (Link::to(us.address()), Ledger::default());
    eu.create_keyspaces();
    ledger.write_all(&eu, 0..30, true).await;
    let ours = Load::start(&eu, &ledger);
    eu.add(&us, &format!("--at {} --no-discovery", link.address));
    let theirs = Load::start(&us, &ledger);
    let mirror = eu.mirror("us --no-discovery");
    eu.await_marks().await;

    let mut pair = Pair { eu, us, link, ledger };
    pair.cut_for_longer_than_the_grace().await;
    pair.us.cluster.kill_all();
    pair.us.cluster.start_all();
    pair.eu.cluster.nodes[0].kill();
    pair.link.mend();
    pair.eu.await_marks().await;
    drop(mirror);
    ours.go_on().await;
    let mirror = pair.eu.mirror("us --no-discovery");
    pair.eu.cluster.nodes[0].start();
    pair.grow();
    pair.us.await_marks().await;
    drop(mirror);
    std::fs::remove_file(pair.eu.shell.dir.path().join("quoral-mirror-us.json")).expect("its file");
    theirs.go_on().await;
    let mirror = pair.eu.mirror("us --no-discovery");
    for keyspace in KEYSPACES {
        pair.eu.shell.says(0, &format!("site compare us --keyspace {keyspace}"), "the sites are equal");
    }
    ours.stop().await;
    theirs.stop().await;

    pair.assert_equal().await;
    pair.await_silence().await;
    let (_, metrics) = http_get(pair.eu.cluster.nodes[0].http, "/metrics").expect("the metrics");
    assert!(metrics.contains("quoral_site_incoming_lag_seconds{keyspace=\"lww\",site=\"us\"} "), "{metrics}");
    await_no_tombstones(&pair.eu).await;
    await_no_tombstones(&pair.us).await;
    pair.assert_equal().await;

    assert!(!mirror.notes().contains("hints.window_ms"), "an import was refused like an old hint");
    pair.lose_a_site(mirror).await;
    pair.come_back().await;
    pair.eu.cluster.check();
    pair.us.cluster.check();
}
