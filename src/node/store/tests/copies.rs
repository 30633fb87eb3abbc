//! What a replica answers when it has a newer version of an `lww` key than the one that arrives.

use std::sync::Arc;

use super::{halted, map};
use crate::node::store::job::{Incoming, Job, Origin};
use crate::replica::apply::ApplyOutcome;
use crate::storage::schema;
use crate::types::ids::{KeyspaceId, NodeId, PartitionId};
use crate::types::key::Key;
use crate::version::codec;
use crate::version::hlc::Stamp;
use crate::version::record::{LwwVersion, Payload, Record};

#[test]
fn a_version_that_came_from_a_read_and_was_replaced_counts_as_stored() {
    let (_storage, _maps, writer) = halted(map(1));
    let key = Key::new(&b"key"[..], &b""[..]).expect("a valid key");
    let apply = |stamp, origin| {
        let record = Record::Lww(LwwVersion {
            stamp: Stamp(stamp),
            node: NodeId(2),
            payload: Payload::Tombstone,
            expires_at: None,
            request: None,
        });
        let incoming = Incoming {
            storage_key: schema::record_key(PartitionId(3), KeyspaceId(1), &key),
            bytes: codec::encode_record(&record).into(),
            record: Arc::new(record),
            origin,
            old_hint: None,
            entry: None,
        };
        let (send, receive) = std::sync::mpsc::channel();
        let job = Job::Apply(incoming, Box::new(move |done| drop(send.send(done))));
        let group = writer.write_group(&mut vec![job]).expect("not failed");
        writer.sync_and_acknowledge(group);
        receive.recv().expect("answered").expect("applied")
    };
    assert!(matches!(apply(5, Origin::Read), ApplyOutcome::Changed(_)));
    assert!(matches!(apply(9, Origin::Write), ApplyOutcome::Changed(_)));
    assert_eq!(apply(5, Origin::Write), ApplyOutcome::Unchanged, "a write that has lost is acknowledged");
    assert_eq!(
        apply(5, Origin::Read),
        ApplyOutcome::Superseded(Stamp(9)),
        "the read must learn of the newer version"
    );
    assert_eq!(apply(5, Origin::Copy), ApplyOutcome::Unchanged, "a repair needs no such answer");
}
