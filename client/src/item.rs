//! A request as part of a batch or a pipeline, and its successful outcome.

use std::time::Duration;

use bytes::Bytes;

use crate::attempt::Attempt;
use crate::copies::Copies;
use crate::covering::FirstContext;
use crate::op::Op;
use crate::proto::{self, batch_item, session_request};
use crate::request::{Delete, Get, Put};
use crate::route::RoutingKey;
use crate::values::{Context, Found, Verdict, Written};

/// A [`Put`], [`Get`] or [`Delete`] with its options, as a part of a [`Batch`](crate::Batch) or
/// [`Pipeline`](crate::Pipeline). In a batch the timeout of a single item is ignored.
#[derive(Debug, Clone)]
pub struct Item {
    pub(crate) request: batch_item::Request,
    pub(crate) op: Op,
    pub(crate) timeout: Option<Duration>,
    /// Whether the request was made in a session. Batches and pipelines refuse such a request.
    pub(crate) in_session: bool,
    pub(crate) copies: Copies,
    /// For a delete without a context: the read that finds one.
    pub(crate) read_before: Option<Box<Get>>,
    first_context: Option<FirstContext>,
}

macro_rules! item_from {
    ($($request:ident => $read_before:expr),*) => {$(
        impl From<$request> for Item {
            fn from(mut request: $request) -> Item {
                let read_before: fn(&mut $request) -> Option<(Get, FirstContext)> = $read_before;
                let (get, first_context) = read_before(&mut request).unzip();
                Item {
                    read_before: get.map(Box::new),
                    first_context,
                    op: request.op(),
                    timeout: request.timeout,
                    in_session: request.keyspace.session.is_some(),
                    copies: request.copies,
                    request: batch_item::Request::$request(request.message),
                }
            }
        }
    )*};
}

item_from!(Put => |_| None, Get => |_| None, Delete => |delete| {
    delete.keep_empty_context();
    Some((delete.read_before()?, delete.first_context.clone()))
});

/// The fields that the messages of all writes have.
pub(crate) struct WriteFields<'a> {
    pub request_id: &'a mut Bytes,
    first_attempt: &'a mut bool,
    timeout_ms: &'a mut u64,
}

impl WriteFields<'_> {
    /// `None` for a get.
    pub fn of(request: &mut batch_item::Request) -> Option<WriteFields<'_>> {
        macro_rules! fields {
            ($write:ident) => {
                WriteFields {
                    request_id: &mut $write.request_id,
                    first_attempt: &mut $write.first_attempt,
                    timeout_ms: &mut $write.timeout_ms,
                }
            };
        }
        match request {
            batch_item::Request::Get(_) => None,
            batch_item::Request::Put(put) => Some(fields!(put)),
            batch_item::Request::Delete(delete) => Some(fields!(delete)),
            batch_item::Request::PutIf(write) => write.put.as_mut().map(|put| fields!(put)),
            batch_item::Request::DeleteIf(write) => write.delete.as_mut().map(|delete| fields!(delete)),
            batch_item::Request::Add(add) => Some(fields!(add)),
            batch_item::Request::Touch(touch) => Some(fields!(touch)),
        }
    }
}

impl Item {
    /// Programs can't make such an item, because [`Outcome`] could not hold its answer. It needs no session: every answer of a `cas`
    /// keyspace is the latest.
    pub(crate) fn conditional(
        mut request: batch_item::Request,
        timeout: Option<Duration>,
        copies: Copies,
    ) -> Item {
        let has_id = WriteFields::of(&mut request).is_some_and(|fields| !fields.request_id.is_empty());
        let op = if has_id { Op::NamedWrite } else { Op::Write };
        Item { request, op, timeout, in_session: false, copies, read_before: None, first_context: None }
    }

    pub(crate) fn is_conditional(&self) -> bool {
        use batch_item::Request;
        !matches!(self.request, Request::Put(_) | Request::Get(_) | Request::Delete(_))
    }

    /// Gives a delete its context.
    pub(crate) fn cover(&mut self, context: Context) {
        if let (batch_item::Request::Delete(delete), Some(first)) = (&mut self.request, &self.first_context) {
            delete.context = first.or(context).into();
        }
    }

    pub(crate) fn routing_key(&self) -> RoutingKey<'_> {
        let (keyspace, partition_key, _) = self.full_key();
        RoutingKey { keyspace, partition_key }
    }

    /// The keyspace, the partition key and the sort key.
    pub(crate) fn full_key(&self) -> (&str, &[u8], &[u8]) {
        use batch_item::Request;
        match &self.request {
            Request::Put(put) | Request::PutIf(proto::PutIfRequest { put: Some(put), .. }) => {
                (&put.keyspace, &put.key, &put.sort)
            }
            Request::Delete(delete)
            | Request::DeleteIf(proto::DeleteIfRequest { delete: Some(delete), .. }) => {
                (&delete.keyspace, &delete.key, &delete.sort)
            }
            Request::Get(get) => (&get.keyspace, &get.key, &get.sort),
            Request::Add(add) => (&add.keyspace, &add.key, &add.sort),
            Request::Touch(touch) => (&touch.keyspace, &touch.key, &touch.sort),
            // Any node refuses a condition without its write.
            Request::PutIf(_) | Request::DeleteIf(_) => ("", &[], &[]),
        }
    }

    /// The request as a message for this attempt of a batch.
    pub(crate) fn for_batch(&self, attempt: &Attempt) -> batch_item::Request {
        let mut request = self.request.clone();
        match &mut request {
            batch_item::Request::Put(put) => put.age_ms = attempt.age_ms(&self.copies),
            batch_item::Request::Delete(delete) => delete.age_ms = attempt.age_ms(&self.copies),
            _ => {}
        }
        if let Some(fields) = WriteFields::of(&mut request) {
            *fields.first_attempt = attempt.is_first(&self.copies);
        }
        request
    }

    /// The request as a message for this attempt on a stream.
    pub(crate) fn for_stream(&self, attempt: &Attempt) -> session_request::Request {
        let timeout_ms = attempt.timeout_ms();
        let first_sent = attempt.first_sent().filter(|_| self.copies.are_none());
        let mut request = self.for_batch(attempt);
        if let Some(fields) = WriteFields::of(&mut request) {
            *fields.timeout_ms = timeout_ms;
        }
        match request {
            batch_item::Request::Put(put) => {
                session_request::Request::Put(proto::PutRequest { first_sent, ..put })
            }
            batch_item::Request::Get(get) => {
                session_request::Request::Get(proto::GetRequest { timeout_ms, ..get })
            }
            batch_item::Request::Delete(delete) => {
                session_request::Request::Delete(proto::DeleteRequest { first_sent, ..delete })
            }
            batch_item::Request::PutIf(write) => session_request::Request::PutIf(write),
            batch_item::Request::DeleteIf(write) => session_request::Request::DeleteIf(write),
            batch_item::Request::Add(write) => session_request::Request::Add(write),
            batch_item::Request::Touch(write) => session_request::Request::Touch(write),
        }
    }
}

/// The answer to one successful request of a batch or pipeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The answer to a put or a delete.
    Written(Written),
    /// The answer to a get.
    Found(Found),
}

/// The answer to one successful request of a [`MixedBatch`](crate::MixedBatch).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MixedOutcome {
    /// The answer to a put or a delete without a condition.
    Written(Written),
    /// The answer to a get.
    Found(Found),
    /// The answer to a conditional write, whether it was applied or not.
    Verdict(Verdict),
}
