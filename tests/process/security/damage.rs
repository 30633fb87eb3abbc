//! A node without a usable storage can still ask the others over TLS.

use super::Secured;
use crate::aside::{MANIFEST, flip};

#[test]
fn a_node_with_a_key_replaces_its_damaged_storage() {
    let mut secured = Secured::made(3).start_with("");
    let node = &mut secured.cluster.nodes[2];
    node.kill();
    flip(&node.data().join(MANIFEST), 5);
    node.start();
    node.wait_ready();
    secured.wait_for_status("n3 has moved its damaged storage aside");
}
