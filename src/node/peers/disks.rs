//! Stores which data directory each other node has, and judges greetings by the rules of `src/ring/disks.rs`.
//!
//! The node that is called stores the directory of its caller. The caller judges the answer in the same way,
//! but stores nothing, so a node with a full disk can still call the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::node::host::log_pace::hash;
use crate::node::store::Committer;
use crate::node::store::job::Job;
use crate::replica::mint::stored_number;
use crate::ring::disks::{Greeting, KnownDisk, Verdict, judge};
use crate::ring::layout::ClusterMap;
use crate::rpc::messages::hello::Hello;
use crate::storage::{Batch, schema};
use crate::types::ids::NodeId;
use crate::version::hlc::Stamp;

fn disk_key(node: NodeId) -> Vec<u8> {
    schema::meta_key(&format!("{}{node}", schema::META_PEERS))
}

/// The name under which the durable clock of another node is stored.
fn clock_name(node: NodeId) -> String {
    format!("{}{node}", schema::META_PEER_CLOCKS)
}

fn put_clock(batch: &mut Batch, node: NodeId, clock: Stamp) {
    let key = schema::meta_key(&clock_name(node));
    batch.put(key.clone(), schema::seal(&key, &clock.0.to_be_bytes()));
}

/// What a greeting says about the data directory.
pub fn greeting_of(hello: &Hello) -> Greeting {
    Greeting {
        disk: hello.disk,
        joined: hello.joined,
        born: hello.born,
        incarnation: hello.incarnation,
        is_new: hello.is_new,
        starts: hello.starts,
        nonce: hash(&hello.nonce.to_string()),
    }
}

/// A verdict, and the directory that was known before it.
pub struct Judged {
    pub known: Option<KnownDisk>,
    pub verdict: Verdict,
}

/// The data directories of the other nodes.
pub struct KnownDisks {
    committer: Committer,
    map: watch::Receiver<Arc<ClusterMap>>,
    /// The directories that this process has stored.
    taken: watch::Sender<BTreeMap<NodeId, KnownDisk>>,
    /// The greatest bound of its clock that each node has reported since this process started. If a disk
    /// comes back with a lower bound, it has lost something.
    durable_clocks: Mutex<BTreeMap<NodeId, Stamp>>,
}

impl KnownDisks {
    pub fn new(committer: Committer, map: watch::Receiver<Arc<ClusterMap>>) -> KnownDisks {
        KnownDisks { committer, map, taken: watch::Sender::default(), durable_clocks: Mutex::default() }
    }

    /// Judges the directory in a greeting, and changes nothing. Fails if the known one can't be read.
    pub async fn judge(&self, hello: &Hello) -> Result<Judged, String> {
        let node = hello.node;
        // The clocks are read first. Those of a later start than the known one would look like a loss.
        let went_back = self.went_back(node, hello.durable_clock).await;
        let key = disk_key(node);
        let value = self.committer.get(&key).await.map_err(|error| error.to_string())?;
        let known = value.map(|value| {
            let body = schema::open(&key, &value).map_err(|damaged| damaged.to_string());
            body.and_then(|body| KnownDisk::decode(body).map_err(|bad| bad.to_string()))
        });
        let damaged = |bad: String| format!("what this node remembers about node {node} is damaged: {bad}");
        let known = known.transpose().map_err(damaged)?;
        let floor = self.map.borrow().floor(node);
        Ok(Judged { known, verdict: judge(known, floor, &greeting_of(hello), went_back) })
    }

    /// Stores the directory of a caller, together with `batch`.
    pub async fn take(&self, hello: &Hello, disk: KnownDisk, mut batch: Batch) -> Result<(), String> {
        let key = disk_key(hello.node);
        batch.put(key.clone(), schema::seal(&key, &disk.encode()));
        // The node tells its clock only every second, and may end before it has.
        put_clock(&mut batch, hello.node, hello.durable_clock);
        self.committer.write(batch).await.map_err(|cause| cause.to_string())?;
        self.durable_clocks.lock().remove(&hello.node);
        self.taken.send_modify(|taken| _ = taken.insert(hello.node, disk));
        Ok(())
    }

    /// Whether a directory that was accepted has been retired since.
    pub fn is_retired(&self, node: NodeId, disk: &KnownDisk) -> bool {
        let floor = self.map.borrow().floor(node);
        disk.is_retired(floor, self.taken.borrow().get(&node))
    }

    /// Waits until a directory that was accepted is retired.
    pub async fn until_retired(&self, node: NodeId, disk: KnownDisk) {
        let mut maps = self.map.clone();
        let mut taken = self.taken.subscribe();
        while !self.is_retired(node, &disk) {
            tokio::select! {
                biased;
                Ok(()) = maps.changed() => {}
                _ = taken.changed() => {}
            }
        }
    }

    /// Notes the bound of the clock that another node has on its disk.
    pub fn observe_clock(&self, from: NodeId, durable: Stamp) {
        let mut clocks = self.durable_clocks.lock();
        let greatest = clocks.entry(from).or_default();
        *greatest = durable.max(*greatest);
    }

    /// Stores the last durable clock of a node whose streams have all ended. This process may end before that
    /// node is back, and would forget it otherwise.
    pub fn keep_clock(&self, node: NodeId) {
        let told = self.told_clock(node);
        if told == Stamp::default() {
            return;
        }
        let mut batch = Batch::new();
        put_clock(&mut batch, node, told);
        // If this write fails, a copy of the other node's disk may not be noticed. The same is true if this
        // process is killed.
        self.committer.submit(Job::Write(batch, Box::new(|_| {})));
    }

    fn told_clock(&self, node: NodeId) -> Stamp {
        self.durable_clocks.lock().get(&node).copied().unwrap_or_default()
    }

    /// Whether the clock on a node's disk is older than what the node has reported before. Then the disk has
    /// lost something.
    async fn went_back(&self, node: NodeId, durable_clock: Stamp) -> bool {
        let told = self.told_clock(node);
        let stored =
            self.committer.read_in_background(move |_, storage| stored_number(storage, &clock_name(node)));
        // If the stored bound can't be read, it proves nothing.
        let stored = Stamp(stored.await.unwrap_or(0));
        durable_clock > Stamp::default() && told.max(stored) > durable_clock
    }
}
