//! Asserts that this node sends no more than the decoder of another one takes. The decoder counts the elements of each list
//! before it spends memory on them, and its crate can't see the limits of the server.

use crate::antientropy::exchange;
use crate::proto::peer_codec as decoder;
use crate::types::limits;

const _: () = {
    assert!(limits::ENVELOPE_OPS <= decoder::ENTRIES);
    assert!(limits::EXCHANGE_ROOTS <= decoder::ROOTS);
    assert!(exchange::NODES <= decoder::TREE_NODES);
    assert!(limits::COPIES_ASKED <= decoder::TREES);
    assert!(limits::REAP_RECORDS <= decoder::DEAD_RECORDS);
    assert!(limits::SCAN_PAGE_ITEMS <= decoder::RECORDS);
    assert!(limits::TRANSFER_LARGE * limits::TRANSFER_RECORDS <= decoder::RECORDS);
    assert!(exchange::LIST_ALL <= decoder::RECORDS);
    assert!(limits::GOSSIP_MEMBERS_MAX <= decoder::NODES);
    assert!(2 * limits::KEYSPACES_MAX <= decoder::KEYSPACES);
    assert!(limits::PARTITIONS_MAX as usize <= decoder::PARTITIONS);
};
