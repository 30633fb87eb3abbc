//! Several clusters with mirrors between them. This file has what their tests share. `security/sites.rs` has the logins.

mod compare;
mod disaster;
mod ending;
mod load;
mod passage;
mod refusals;
mod three;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::process::Command;
use std::time::{Duration, Instant};

use futures_util::TryStreamExt as _;
use quoral_client::{Client, Entry, NewKeyspace, StatusResponse};

use crate::backup::place::{Place, Running};
use crate::client::wait_for_all;
use crate::cluster::{BINARY, Cluster};
use crate::feed::builder;

const WITHIN: Duration = Duration::from_secs(90);
/// One for each policy that can have sites.
const KEYSPACES: [&str; 2] = ["lww", "siblings"];
/// Tombstones are due after three seconds.
const IMPATIENT: &str =
    "[hints]\nwindow_ms = 0\n[repair]\ntombstone_grace_ms = 3000\nmessage_age_ms = 2000\ninterval_ms = 300\n";

/// Like `eventually`, for a question that is async.
async fn until<T>(mut what: impl AsyncFnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + WITHIN;
    loop {
        match what().await {
            Ok(value) => return value,
            Err(why) => assert!(Instant::now() < end, "not within {WITHIN:?}: {why}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// A cluster that is not started. The ids of its nodes count from `first_id`.
fn made(first_id: u64, nodes: u16, partitions: u32) -> Cluster {
    let mut cluster = Cluster::made(nodes);
    for (node, id) in cluster.nodes.iter_mut().zip(first_id..) {
        node.id = format!("{id:016x}");
    }
    let bootstrap = cluster.bootstrap().replace("partitions = 32", &format!("partitions = {partitions}"));
    cluster.nodes.iter().for_each(|node| node.configure(IMPATIENT, &bootstrap));
    cluster
}

/// A cluster, with a client and a command line for it.
struct Site {
    name: &'static str,
    cluster: Cluster,
    client: Client,
    shell: Place,
}

impl Site {
    async fn start(name: &'static str, first_id: u64, nodes: u16) -> Site {
        let mut cluster = made(first_id, nodes, 16);
        cluster.start_all();
        Site::of(name, cluster).await
    }

    async fn of(name: &'static str, cluster: Cluster) -> Site {
        wait_for_all(&cluster.all_clients(), cluster.nodes.len() as u32).await;
        let mut shell = Place::folder();
        shell.use_cluster(&cluster);
        let client = builder(&cluster).connect().await.expect("a cluster");
        Site { name, cluster, client, shell }
    }

    fn address(&self) -> std::net::SocketAddr {
        self.cluster.nodes[0].client
    }

    fn create_keyspaces(&self) {
        for name in KEYSPACES {
            self.shell.exits(0, &format!("keyspace create {name} --conflicts {name}"));
        }
    }

    /// `how` has the further words of `site add`.
    fn add(&self, other: &Site, how: &str) {
        for keyspace in KEYSPACES {
            self.shell
                .exits(0, &format!("site add {} --as {} --keyspace {keyspace} {how}", other.name, self.name));
        }
    }

    fn mirror(&self, words: &str) -> Mirror {
        Mirror::start(&self.shell, words)
    }

    async fn status(&self) -> StatusResponse {
        until(async || self.client.status().await.map_err(|error| error.to_string())).await
    }

    /// Waits until all other sites have what this one has now.
    async fn await_marks(&self) {
        let now_ms = self.status().await.now_ms;
        until(async || {
            let sites = self.status().await.sites;
            let has_passed = !sites.is_empty() && sites.iter().all(|site| site.sent_ms > now_ms);
            if has_passed { Ok(()) } else { Err(format!("{} at {now_ms}: {sites:?}", self.name)) }
        })
        .await;
    }

    /// The keys that have a value.
    async fn keys(&self, keyspace: &str) -> BTreeSet<String> {
        let entries: Vec<Entry> = until(async || {
            let entries = self.client.keyspace(keyspace).scan().entries();
            entries.try_collect::<Vec<Entry>>().await.map_err(|error| error.to_string())
        })
        .await;
        entries.iter().map(|entry| String::from_utf8_lossy(&entry.key.partition).into_owned()).collect()
    }

    /// Only in a `siblings` keyspace does the context show a tombstone.
    async fn has_record(&self, keyspace: &str, key: &'static str) -> bool {
        !self.client.keyspace(keyspace).get(key).await.expect("a get").context.is_empty()
    }

    async fn await_purge(&self, keyspace: &str, key: &'static str) {
        until(async || match self.has_record(keyspace, key).await {
            true => Err(format!("{} still has a record of {key}", self.name)),
            false => Ok(()),
        })
        .await;
    }

    /// Returns when all earlier tombstones would be purged, if they did not wait for a site.
    async fn outlast_the_grace(&self) {
        self.client.create_keyspace(NewKeyspace::siblings("unlinked")).await.expect("a keyspace");
        let keys = self.client.keyspace("unlinked");
        keys.put("last", "1").await.expect("a put");
        keys.delete("last").await.expect("a delete");
        assert!(self.has_record("unlinked", "last").await);
        self.await_purge("unlinked", "last").await;
    }

    /// `site compare` must agree with a scan of each site, so nothing may write.
    async fn assert_equal(&self, other: &Site) {
        self.await_marks().await;
        other.await_marks().await;
        for keyspace in KEYSPACES {
            let found = self.shell.json(&format!("site compare {} --keyspace {keyspace}", other.name));
            let keys = self.keys(keyspace).await;
            assert_eq!(found["keys"], keys.len(), "{found}");
            assert_eq!(keys, other.keys(keyspace).await);
        }
    }
}

/// The keyspace `lww` has the key `a` at the first site, and no mirror has run.
async fn linked() -> (Site, Site) {
    let (eu, us) = (Site::start("eu", 0xa1, 1).await, Site::start("us", 0xb1, 1).await);
    eu.create_keyspaces();
    eu.shell.exits(0, "put a 1 --keyspace lww");
    eu.add(&us, &format!("--at {}", us.address()));
    (eu, us)
}

/// A running `quoral mirror`. It is killed when it is dropped, and a test that fails prints its notes.
pub struct Mirror {
    process: Running,
    log: tempfile::NamedTempFile,
}

impl Mirror {
    pub fn start(shell: &Place, words: &str) -> Mirror {
        let log = tempfile::NamedTempFile::new().expect("a file");
        let mut command = shell.command(Command::new(BINARY), &format!("mirror {words}"));
        command.stderr(File::create(log.path()).expect("a file"));
        Mirror { process: Running(command.spawn().expect("quoral starts")), log }
    }

    fn notes(&self) -> String {
        std::fs::read_to_string(self.log.path()).unwrap_or_default()
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = writeln!(std::io::stderr(), "--- a mirror has said:\n{}", self.notes());
        } else {
            assert!(matches!(self.process.0.try_wait(), Ok(None)), "a mirror has ended: {}", self.notes());
        }
    }
}
