//! Starts real nodes with real directories and ports. In each node a different task panics, and then the node
//! must stop.

use std::net::UdpSocket;

use tokio::task::JoinSet;

use super::*;
use crate::effort::effort;
use crate::node::store::job::Job;

/// How soon a node must stop after a task has panicked. It takes far less, but test machines can be slow.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

/// Starts one node of a cluster of two. The other node does not run.
async fn start_one() -> (tempfile::TempDir, Running) {
    loop {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = UdpSocket::bind("127.0.0.1:0").expect("loopback");
        let peer = socket.local_addr().expect("bound");
        drop(socket);
        let text = format!(
            "[node]\nid = \"0000000000000001\"\nname = \"a\"\ndata_dir = \"data\"\n\
             durability = \"interval\"\n[listen]\npeer = \"{peer}\"\n\
             [bootstrap]\ncluster = \"c\"\nnodes = [\n\
             {{ id = \"0000000000000001\", name = \"a\", address = \"{peer}\" }},\n\
             {{ id = \"0000000000000002\", name = \"b\", address = \"127.0.0.1:9\" }},\n]\n"
        );
        let file = dir.path().join("quoral.toml");
        std::fs::write(&file, text).expect("written");
        let mut config = Config::load(&file).expect("a valid configuration");
        config.listen.client.set_port(0);
        config.listen.http.set_port(0);
        let started = match prepare(config, &Env::system()).await {
            Ok(prepared) => start(prepared).await,
            Err(error) => Err(error),
        };
        match started {
            Ok(running) => return (dir, running),
            // Another process has taken the port in the meantime.
            Err(StartError::Port { .. } | StartError::Gossip { .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_when_any_of_its_long_lived_tasks_panics() {
    let mut names = start_one().await.1.node.tasks().planted.names();
    // The log thread runs no code that this test could plant. `store/tests/shards.rs` makes it panic.
    let log_thread = names.iter().position(|name| name == "commit-log");
    names.remove(log_thread.expect("the log thread has the name that the manual gives"));
    let some = ["commit", "gossip", "link to b", "hints for 0000000000000002", "compactor"].map(String::from);
    for some in &some {
        assert!(names.contains(some), "{some} is not among {names:?}");
    }
    // Starting a node blocks a thread that other nodes may need. So all nodes start first, and the timeouts begin afterwards.
    let mut cases = Vec::new();
    for name in effort(some.to_vec(), names) {
        cases.push(stops_when_it_panics(name, start_one().await));
    }
    let mut nodes = JoinSet::from_iter(cases);
    while let Some(node) = nodes.join_next().await {
        node.expect("its node stops");
    }
}

async fn stops_when_it_panics(name: String, (_dir, mut running): (tempfile::TempDir, Running)) {
    if name == "commit" {
        // This is a thread, not a task. It refuses a job with too long a key, and the function that gets the result panics.
        let mut batch = Batch::new();
        batch.delete(vec![0; 1 << 20]);
        let committer = &running.node.service().coordinator.committer;
        committer.submit(Job::Write(batch, Box::new(|_| panic!("planted in commit"))));
    } else {
        running.node.tasks().planted.panic_in(&name);
    }
    let stopped =
        tokio::time::timeout(NOTICED_WITHIN, serve(&running.config, &running.node, &mut running.dir)).await;
    let error = stopped.unwrap_or_else(|_| panic!("nobody noticed that {name} had panicked"));
    let error = error.expect_err("it can't go on").to_string();
    assert!(error.contains(&format!("{name:?} panicked: planted in {name}")), "{error}");
}
