//! No node of a new cluster listens beyond loopback without a key, unless its operator has chosen that.

use super::WITHIN;
use crate::cluster::{Cluster, Node, run};
use crate::fixtures::cluster_of_level_9;
use crate::members::{commit, newcomer, wait_until_staged};

fn edit(node: &Node, change: impl FnOnce(String) -> String) {
    let text = std::fs::read_to_string(&node.config).expect("a configuration");
    std::fs::write(&node.config, change(text)).expect("written");
}

fn expose(node: &Node) {
    edit(node, |text| text.replace("http = \"127.0.0.1", "http = \"0.0.0.0"));
}

fn choose_open(node: &Node) {
    edit(node, |text| text + "[security]\nmode = \"off\"\n");
}

fn assert_refused(node: &mut Node) {
    assert_eq!(node.ended(WITHIN).and_then(|status| status.code()), Some(1));
    assert!(node.log_tail(1).contains("set security.mode = \"off\""), "{}", node.log_tail(1));
}

#[test]
fn a_new_cluster_is_open_to_the_network_only_by_choice() {
    let mut cluster = Cluster::made(1);
    let node = &mut cluster.nodes[0];
    expose(node);
    // A file that `config show` has written makes no choice either.
    let shown = run(&["config", "show", node.config.to_str().expect("UTF-8")], WITHIN).0.stdout;
    std::fs::write(&node.config, shown).expect("written");
    node.start();
    assert_refused(node);
    edit(node, |text| text.replace("# mode = ", "mode = "));
    node.start();
    node.wait_ready();
}

#[test]
fn each_start_and_each_new_node_is_checked() {
    let mut cluster = Cluster::start(1);
    let mut joiner = newcomer(&cluster, "j1", "00000000000000b1");
    expose(&joiner);
    joiner.start();
    assert_refused(&mut joiner);
    choose_open(&joiner);
    joiner.start();
    wait_until_staged(&cluster.all_clients(), "j1");

    let first = &mut cluster.nodes[0];
    first.kill();
    expose(first);
    first.start();
    assert_refused(first);
}

#[test]
fn a_refilled_node_is_checked_before_it_serves() {
    let mut cluster = Cluster::start(2);
    let node = &mut cluster.nodes[0];
    node.kill();
    std::fs::remove_dir_all(node.data()).expect("removed");
    expose(node);
    node.start();
    assert_refused(node);
    assert_eq!(node.log_text().matches("this node takes requests").count(), 1);
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_cluster_of_an_older_release_stays_open_also_for_new_and_refilled_nodes() {
    let mut cluster = cluster_of_level_9();
    expose(&cluster.nodes[0]);
    cluster.start_all();
    let mut joiner = newcomer(&cluster, "j1", "00000000000000b1");
    expose(&joiner);
    joiner.start();
    wait_until_staged(&cluster.all_clients(), "j1");
    commit(&cluster.all_clients());
    joiner.wait_ready();

    joiner.kill();
    std::fs::remove_dir_all(joiner.data()).expect("removed");
    joiner.start();
    joiner.wait_serving();
}
