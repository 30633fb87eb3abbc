//! A put, get or delete as part of a batch or a pipeline, and its successful outcome.

use std::time::Duration;

use crate::attempt::Attempt;
use crate::copies::Copies;
use crate::covering::FirstContext;
use crate::op::Op;
use crate::proto::{self, batch_item, session_request};
use crate::request::{Delete, Get, Put};
use crate::route::RoutingKey;
use crate::values::{Context, Found, Written};

/// A [`Put`], [`Get`] or [`Delete`] with its options, as a part of a [`Batch`](crate::Batch) or
/// [`Pipeline`](crate::Pipeline). In a batch the timeout of a single item is ignored.
#[derive(Debug, Clone)]
pub struct Item {
    pub(crate) request: batch_item::Request,
    pub(crate) op: Op,
    pub(crate) timeout: Option<Duration>,
    /// Whether the request was made in a session. Batches and pipelines refuse such a request.
    pub(crate) in_session: bool,
    copies: Copies,
    /// For a delete without a context: the read that finds one.
    pub(crate) read_before: Option<Box<Get>>,
    first_context: Option<FirstContext>,
}

macro_rules! item_from {
    ($($request:ident => $read_before:expr),*) => {$(
        impl From<$request> for Item {
            fn from(request: $request) -> Item {
                let read_before: fn(&$request) -> Option<(Get, FirstContext)> = $read_before;
                let (get, first_context) = read_before(&request).unzip();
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
    Some((delete.read_before()?, delete.first_context.clone()))
});

impl Item {
    /// Gives a delete its context.
    pub(crate) fn cover(&mut self, context: Context) {
        if let (batch_item::Request::Delete(delete), Some(first)) = (&mut self.request, &self.first_context) {
            delete.context = first.or(context).into();
        }
    }

    pub(crate) fn routing_key(&self) -> RoutingKey<'_> {
        let (keyspace, partition_key) = match &self.request {
            batch_item::Request::Put(put) => (&put.keyspace, &put.key),
            batch_item::Request::Delete(delete) => (&delete.keyspace, &delete.key),
            batch_item::Request::Get(get) => (&get.keyspace, &get.key),
            _ => unreachable!("no item is a conditional write"),
        };
        RoutingKey { keyspace, partition_key }
    }

    /// The request as a message for this attempt of a batch.
    pub(crate) fn for_batch(&self, attempt: &Attempt) -> batch_item::Request {
        let mut request = self.request.clone();
        match &mut request {
            batch_item::Request::Put(put) => put.age_ms = attempt.age_ms(&self.copies),
            batch_item::Request::Delete(delete) => delete.age_ms = attempt.age_ms(&self.copies),
            batch_item::Request::Get(_) => {}
            _ => unreachable!("no item is a conditional write"),
        }
        request
    }

    /// The request as a message for this attempt on a stream.
    pub(crate) fn for_stream(&self, attempt: &Attempt) -> session_request::Request {
        let timeout_ms = attempt.timeout_ms();
        let first_sent = attempt.first_sent().filter(|_| self.copies.are_none());
        match self.for_batch(attempt) {
            batch_item::Request::Put(put) => {
                session_request::Request::Put(proto::PutRequest { timeout_ms, first_sent, ..put })
            }
            batch_item::Request::Get(get) => {
                session_request::Request::Get(proto::GetRequest { timeout_ms, ..get })
            }
            batch_item::Request::Delete(delete) => {
                session_request::Request::Delete(proto::DeleteRequest { timeout_ms, first_sent, ..delete })
            }
            _ => unreachable!("no item is a conditional write"),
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
