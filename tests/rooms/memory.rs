//! Budgets of memory, and the copies and buffers of large values. `bench/events memory` measures what they save.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use quoral::node::host::budget::{Budget, Gate};
use quoral::proto::peer_codec::{CountedLists, KEPT_BUFFER_BYTES};
use quoral::proto::{Answers, Operations};
use quoral::rpc::buffers::shrinking;
use quoral::types::limits::VALUE_BYTES_DEFAULT;
use quoral::version::cas::receipts::Receipts;
use quoral::version::cas::version::{CasVersion, Register};
use quoral::version::record::{Payload, Record};
use quoral::version::{codec, large};
use tonic::Streaming;
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::codegen::Body as _;

use crate::cas::ballot;

#[test]
fn a_budget_serves_those_who_wait_in_order_and_lets_nobody_pass_them() {
    let budget = Budget::new(100);
    let mut first = budget.nothing();
    assert!(first.try_grow_to(60));
    let mut large = pin!(budget.reserve(70));
    assert!(large.as_mut().now_or_never().is_none());
    assert!(!budget.nothing().try_grow_to(1), "small reads would starve a large one");
    first.shrink_to(30);
    let large = large.now_or_never().expect("its bytes are free");
    first.merge(large);
    assert_eq!((first.bytes(), budget.free_bytes()), (100, 0));
    drop(first);
    let whole = budget.reserve(1_000).now_or_never().expect("it would wait for ever");
    assert_eq!(whole.bytes(), 100);
}

#[test]
fn a_gate_counts_the_copies_of_a_record_once_and_tells_what_it_has_refused() {
    let budget = Budget::new(100);
    let _other = budget.reserve(50).now_or_never();
    let gate = Gate::new(budget.nothing());
    assert!(gate.admits(40) && gate.admits(40) && gate.refused().is_none());
    assert!(!gate.admits(70) && !gate.admits(60));
    assert_eq!((gate.refused(), gate.close().bytes()), (Some(70), 40));
    assert!(!gate.admits(1), "a late answer would keep memory that nobody counts");
    assert_eq!(budget.free_bytes(), 50);
}

fn record_with(value_bytes: usize) -> Record {
    let register = Register { payload: Payload::Value(vec![7; value_bytes].into()), ..Register::ABSENT };
    Record::Cas(Arc::new(CasVersion {
        ballot: ballot(1),
        is_vote: true,
        register,
        receipts: Receipts::default(),
    }))
}

#[test]
fn a_large_value_shares_its_buffer_unless_it_would_keep_much_more_alive() {
    let large_bytes = VALUE_BYTES_DEFAULT + 1;
    for (value_bytes, other_bytes, is_shared) in
        [(large_bytes, large_bytes, true), (large_bytes, 2 * large_bytes, false), (large_bytes - 1, 0, false)]
    {
        let record = record_with(value_bytes);
        let encoded = codec::encode_record(&record);
        let buffer = Bytes::from([&encoded[..], &vec![0; other_bytes]].concat());
        let decoded = large::sharing(&buffer, || codec::decode_record(&buffer[..encoded.len()]));
        assert_eq!(buffer.is_unique(), !is_shared);
        assert!(decoded == Ok(record));
    }
}

#[test]
fn a_value_from_other_bytes_than_the_shared_buffer_is_copied() {
    let record = record_with(2 * VALUE_BYTES_DEFAULT);
    let encoded = codec::encode_record(&record);
    let buffer = Bytes::from(encoded.clone());
    let decoded = large::sharing(&buffer, || codec::decode_record(&encoded));
    assert!(buffer.is_unique() && decoded == Ok(record));
}

/// A stream with messages whose frames have these lengths.
fn encoded(lengths: &[usize]) -> Body {
    let message =
        |bytes: &usize| Ok(Operations { frame: vec![7; *bytes].into(), checksum: 1, ..Default::default() });
    let encoder = CountedLists::<Operations, Answers>::default().encoder();
    let messages = stream::iter(Vec::from_iter(lengths.iter().map(message)));
    Body::new(EncodeBody::new_client(encoder, messages, None, None))
}

/// Whether the bytes after the first large ones lie in their buffer, although they were dropped before.
fn reuses_buffer(mut next: impl FnMut() -> Bytes) -> bool {
    let large = std::iter::repeat_with(&mut next).find(|bytes| bytes.len() > KEPT_BUFFER_BYTES);
    let large = large.expect("the search has no end").as_ptr_range();
    // Headers lie before a field, and the next message may follow it.
    (large.start.addr() - 256..large.end.addr() + 256).contains(&next().as_ptr().addr())
}

#[test]
fn a_link_keeps_no_buffer_of_a_large_message() {
    let lengths = [1, KEPT_BUFFER_BYTES + 1, 1];
    let sent = |mut body: Body| {
        move || {
            let frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).now_or_never().flatten();
            frame.expect("a message").expect("it is encoded").into_data().expect("no trailers")
        }
    };
    let received = |body: Body| {
        let decoder = CountedLists::<Answers, Operations>::default().decoder();
        let mut messages = Streaming::new_request(decoder, body, None, Some(2 * KEPT_BUFFER_BYTES));
        move || messages.next().now_or_never().flatten().expect("a message").expect("it is decoded").frame
    };
    assert!(reuses_buffer(sent(encoded(&lengths))) && reuses_buffer(received(encoded(&lengths))));
    assert!(!reuses_buffer(sent(shrinking(encoded(&lengths)))));
    assert!(!reuses_buffer(received(shrinking(encoded(&lengths)))));
}
