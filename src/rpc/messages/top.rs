//! The peer requests for the busiest and the largest keys of a node, and its slowest requests. Each answer is one `postcard` encoding.

use super::cas::encode;
use super::feed::decode;
use super::peer_request::{PeerRequest, on_keyspace};
use crate::proto::{self, answer, operation};
use crate::telemetry::top::largest::Largest;
use crate::telemetry::top::report::Report;
use crate::types::ids::KeyspaceId;
use crate::types::limits::TOP_REPORT_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskTop;

impl PeerRequest for AskTop {
    type Answer = Report;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::Top(true))
    }

    fn write_answer((): (), report: Report) -> answer::Kind {
        answer::Kind::Top(encode(&report))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Report> {
        let answer::Kind::Top(body) = answer else { return None };
        decode(&body, TOP_REPORT_BYTES)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AskLargest;

impl PeerRequest for AskLargest {
    type Answer = Largest;
    type Context = ();

    fn context(&self) {}

    fn into_wire(self) -> proto::Operation {
        on_keyspace(KeyspaceId(0), operation::Kind::Largest(true))
    }

    fn write_answer((): (), largest: Largest) -> answer::Kind {
        answer::Kind::Top(encode(&largest))
    }

    fn read_answer((): (), answer: answer::Kind) -> Option<Largest> {
        let answer::Kind::Top(body) = answer else { return None };
        decode(&body, TOP_REPORT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::top::largest::Large;
    use crate::telemetry::top::report::{Busy, SlowRequest, Subject};
    use crate::telemetry::top::timeline::{Stage, Wait};
    use crate::types::ids::NodeId;
    use crate::types::limits::{PARTITION_KEY_BYTES, SORT_KEY_BYTES, TOP_REPORTED, TOP_ROWS, TOP_WAITS};

    #[test]
    fn the_largest_report_travels_and_a_much_larger_one_is_refused() {
        let node = NodeId(u64::MAX);
        let subject = |key, sort| Subject::new(KeyspaceId(u32::MAX), &vec![255; key], &vec![255; sort]);
        let busy = |key| vec![Busy { subject: subject(key, 0), reads: 0.5, writes: 2.0 }; TOP_REPORTED];
        let slow = SlowRequest {
            verb: "delete if".into(),
            subject: subject(PARTITION_KEY_BYTES, SORT_KEY_BYTES),
            node,
            forwarded_by: Some(node),
            outcome: "too_few_acks".into(),
            ago_micros: u64::MAX,
            micros: u64::MAX,
            waits: vec![Wait { stage: Stage::Replica(node), micros: u64::MAX, is_answered: true }; TOP_WAITS],
        };
        let report =
            Report { keyspaces: busy(0), keys: busy(PARTITION_KEY_BYTES), slowest: vec![slow; TOP_ROWS] };
        let travel = |report| AskTop::read_answer((), AskTop::write_answer((), report));
        assert!(travel(report.clone()).as_ref() == Some(&report));
        assert!(travel(Report { keys: busy(2 * PARTITION_KEY_BYTES), ..report }).is_none());

        let large =
            Large { subject: subject(PARTITION_KEY_BYTES, SORT_KEY_BYTES), rows: u64::MAX, bytes: u64::MAX };
        let largest = Largest { partition_keys: vec![large.clone(); TOP_ROWS], rows: vec![large; TOP_ROWS] };
        assert!(AskLargest::read_answer((), AskLargest::write_answer((), largest.clone())) == Some(largest));
    }
}
