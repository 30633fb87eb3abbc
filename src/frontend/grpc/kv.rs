//! `quoral.v1.Kv`: turns messages into validated requests, and passes them to the node.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use futures_util::stream;
use tokio::sync::{mpsc, watch};
use tonic::{Request, Response, Status, Streaming};

use super::batch;
use super::call::{Call, split};
use super::convert;
use super::direct::{DirectAnswer, DirectCall, DirectCalls};
use super::session::{self, Answers};
use crate::api::valid::Valid;
use crate::api::{HeldBytes, KvHandler, ScanEntry, ScanPage, ScanRequest, WriteDone, WriteRequest};
use crate::frontend::admission::{hold, hold_batch, hold_written};
use crate::proto::{self, kv_server::Kv};
use crate::types::error::Invalid;
use crate::version::cas::version::Register;
use crate::wire::conditional::{ConditionalMessage, conditional_response};
use crate::wire::{kv, transaction};

/// The most pages of one scan that wait for a slow client.
const SCAN_PAGES_AHEAD: usize = 2;

/// A page for the client, together with the object that counts its bytes as unread.
type Page = (Result<proto::ScanResponse, Status>, Option<HeldBytes>);

/// The pages of a scan, as the client reads them. The bytes of a page count until the next page is asked for,
/// because then the page has been passed on to the client.
struct Pages {
    receive: mpsc::Receiver<Page>,
    on_its_way: Option<HeldBytes>,
    /// How many pages the client has received. Their bytes are no longer counted.
    left: watch::Sender<u64>,
}

impl Stream for Pages {
    type Item = Result<proto::ScanResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(held) = self.on_its_way.take() {
            drop(held);
            self.left.send_modify(|left| *left += 1);
        }
        let page = std::task::ready!(self.receive.poll_recv(context));
        Poll::Ready(page.map(|(page, held)| {
            self.on_its_way = held;
            page
        }))
    }
}

type ConditionalAnswer = Result<Response<proto::ConditionalResponse>, Status>;

/// The gRPC service `Kv` of one node.
pub struct KvService<H> {
    node: Arc<H>,
}

impl<H: KvHandler> KvService<H> {
    /// Makes the service that passes requests to `node`.
    pub fn new(node: Arc<H>) -> KvService<H> {
        KvService { node }
    }

    /// Runs a put or a delete, if its message was valid.
    async fn write(
        &self,
        call: &Call,
        request: Result<Valid<WriteRequest>, Invalid>,
    ) -> Result<WriteDone, Status> {
        let done = self.node.write(&call.caller, request.map_err(convert::invalid)?).await;
        done.map_err(|f| convert::status(&f))
    }

    async fn run_put(&self, call: &Call, message: proto::PutRequest) -> Result<proto::PutResponse, Status> {
        self.write(call, kv::put_request(message, call.time, self.node.value_limit()))
            .await
            .map(kv::put_response)
    }

    async fn run_delete(
        &self,
        call: &Call,
        message: proto::DeleteRequest,
    ) -> Result<proto::DeleteResponse, Status> {
        self.write(call, kv::delete_request(message, call.time)).await.map(kv::delete_response)
    }

    /// Runs a conditional write.
    async fn run_conditional(
        &self,
        call: &Call,
        message: ConditionalMessage,
    ) -> Result<(proto::ConditionalResponse, Option<HeldBytes>), Status> {
        let done = self.write(call, message.request(call.time, self.node.value_limit())).await?;
        let held = hold_written(&*self.node, &call.admitted, &done).map_err(|f| convert::status(&f))?;
        Ok((conditional_response(done), held))
    }

    async fn conditional(&self, request: Request<ConditionalMessage>) -> ConditionalAnswer {
        let (call, message) = split(request)?;
        let (response, held) = self.run_conditional(&call, message).await?;
        let mut response = Response::new(response);
        if let Some(held) = held {
            response.extensions_mut().insert(held);
        }
        Ok(response)
    }

    /// Runs a get. What it has found counts as unread bytes of the client until the second result is dropped.
    async fn read(
        &self,
        call: &Call,
        message: proto::GetRequest,
    ) -> Result<(proto::GetResponse, HeldBytes), Status> {
        let request = kv::get_request(message, call.time).map_err(convert::invalid)?;
        let done = self.node.get(&call.caller, request).await.map_err(|f| convert::status(&f))?;
        let held = hold(&*self.node, Some(&call.admitted), done.bytes()).map_err(|f| convert::status(&f))?;
        Ok((kv::get_response(done), held))
    }
}

impl<H: KvHandler> DirectCalls for KvService<H> {
    async fn run(&self, call: &Call, message: DirectCall) -> Result<DirectAnswer, Status> {
        match message {
            DirectCall::Put(message) => DirectAnswer::new(&self.run_put(call, message).await?, None),
            DirectCall::Get(message) => {
                let (response, held) = self.read(call, message).await?;
                DirectAnswer::new(&response, Some(held))
            }
            DirectCall::Conditional(message) => {
                let (response, held) = Box::pin(self.run_conditional(call, *message)).await?;
                DirectAnswer::new(&response, held)
            }
            DirectCall::Delete(message) => DirectAnswer::new(&self.run_delete(call, message).await?, None),
        }
    }
}

/// The request for the page after this one; `None` if the scan has ended.
fn request_after(request: Valid<ScanRequest>, page: &ScanPage) -> Option<Valid<ScanRequest>> {
    request.next_page(page.entries.len(), page.cursor.clone()?)
}

/// Sends the pages of a scan, beginning with `page`. If the client has too many unread bytes for a page, the
/// scan waits until the client has read all pages before it. If the page still does not fit, the scan ends
/// with an error, and the client can continue after its last page.
async fn send_pages<H: KvHandler>(
    node: Arc<H>,
    call: Call,
    mut request: Valid<ScanRequest>,
    mut page: ScanPage,
    send: mpsc::Sender<Page>,
    mut left: watch::Receiver<u64>,
) {
    let mut sent_pages = 0;
    loop {
        let next = request_after(request, &page);
        let bytes = page.entries.iter().map(ScanEntry::bytes).sum();
        let mut held = hold(&*node, Some(&call.admitted), bytes);
        if held.is_err() {
            if left.wait_for(|left| *left == sent_pages).await.is_err() {
                return;
            }
            held = hold(&*node, Some(&call.admitted), bytes);
        }
        let sent = match held {
            Ok(held) => send.send((Ok(kv::scan_response(page)), Some(held))).await,
            Err(failure) => {
                let _ = send.send((Err(convert::status(&failure)), None)).await;
                return;
            }
        };
        if sent.is_err() {
            return;
        }
        sent_pages += 1;
        let Some(next) = next else { return };
        request = next;
        page = match node.scan_page(&call.caller, request.clone()).await {
            Ok(page) => page,
            Err(failure) => {
                let _ = send.send((Err(convert::status(&failure)), None)).await;
                return;
            }
        };
    }
}

#[tonic::async_trait]
impl<H: KvHandler> Kv for KvService<H> {
    async fn put(&self, request: Request<proto::PutRequest>) -> Result<Response<proto::PutResponse>, Status> {
        let (call, message) = split(request)?;
        self.run_put(&call, message).await.map(Response::new)
    }

    async fn get(&self, request: Request<proto::GetRequest>) -> Result<Response<proto::GetResponse>, Status> {
        let (call, message) = split(request)?;
        let (response, held) = self.read(&call, message).await?;
        let mut response = Response::new(response);
        response.extensions_mut().insert(held);
        Ok(response)
    }

    async fn delete(
        &self,
        request: Request<proto::DeleteRequest>,
    ) -> Result<Response<proto::DeleteResponse>, Status> {
        let (call, message) = split(request)?;
        self.run_delete(&call, message).await.map(Response::new)
    }

    async fn put_if(&self, request: Request<proto::PutIfRequest>) -> ConditionalAnswer {
        self.conditional(request.map(ConditionalMessage::PutIf)).await
    }

    async fn delete_if(&self, request: Request<proto::DeleteIfRequest>) -> ConditionalAnswer {
        self.conditional(request.map(ConditionalMessage::DeleteIf)).await
    }

    async fn add(&self, request: Request<proto::AddRequest>) -> ConditionalAnswer {
        self.conditional(request.map(ConditionalMessage::Add)).await
    }

    async fn touch(&self, request: Request<proto::TouchRequest>) -> ConditionalAnswer {
        self.conditional(request.map(ConditionalMessage::Touch)).await
    }

    async fn get_and_touch(&self, request: Request<proto::TouchRequest>) -> ConditionalAnswer {
        self.conditional(request.map(ConditionalMessage::GetAndTouch)).await
    }

    async fn put_typed(&self, request: Request<proto::PutTypedRequest>) -> ConditionalAnswer {
        self.conditional(request.map(ConditionalMessage::PutTyped)).await
    }

    type ScanStream = Pin<Box<dyn Stream<Item = Result<proto::ScanResponse, Status>> + Send>>;

    async fn scan(&self, request: Request<proto::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        let (call, message) = split(request)?;
        let request = kv::scan_request(message, call.time).map_err(convert::invalid)?;
        let first =
            self.node.scan_page(&call.caller, request.clone()).await.map_err(|f| convert::status(&f))?;
        // Most scans have only one page, which needs neither a task nor a channel.
        if request_after(request.clone(), &first).is_none() {
            let bytes = first.entries.iter().map(ScanEntry::bytes).sum();
            let held = hold(&*self.node, Some(&call.admitted), bytes).map_err(|f| convert::status(&f))?;
            let mut response =
                Response::new(Box::pin(stream::iter([Ok(kv::scan_response(first))])) as Self::ScanStream);
            response.extensions_mut().insert(held);
            return Ok(response);
        }
        let (send, receive) = mpsc::channel::<Page>(SCAN_PAGES_AHEAD);
        let (left, pages_left) = watch::channel(0);
        tokio::spawn(send_pages(self.node.clone(), call, request, first, send, pages_left));
        let pages = Pages { receive, on_its_way: None, left };
        Ok(Response::new(Box::pin(pages)))
    }

    async fn batch(
        &self,
        request: Request<proto::BatchRequest>,
    ) -> Result<Response<proto::BatchResponse>, Status> {
        let (call, message) = split(request)?;
        let request = batch::batch_request(message, call.time, self.node.value_limit());
        let outcomes = self.node.batch(&call.caller, request.map_err(|f| convert::status(&f))?).await;
        let mut outcomes = outcomes.map_err(|f| convert::status(&f))?;
        let held = hold_batch(&*self.node, &call.admitted, &mut outcomes);
        let mut response = Response::new(batch::batch_response(outcomes));
        response.extensions_mut().insert(held.map_err(|f| convert::status(&f))?);
        Ok(response)
    }

    async fn transact(
        &self,
        request: Request<proto::TransactRequest>,
    ) -> Result<Response<proto::TransactResponse>, Status> {
        let (call, message) = split(request)?;
        let request = transaction::transact_request(message, call.time, self.node.value_limit());
        let done = self.node.transact(&call.caller, request.map_err(convert::invalid)?).await;
        Ok(Response::new(transaction::transact_response(done.map_err(|f| convert::status(&f))?)))
    }

    async fn transact_get(
        &self,
        request: Request<proto::TransactGetRequest>,
    ) -> Result<Response<proto::TransactGetResponse>, Status> {
        let (call, message) = split(request)?;
        let request = transaction::get_request(message, call.time).map_err(convert::invalid)?;
        let registers =
            self.node.transact_get(&call.caller, request).await.map_err(|f| convert::status(&f))?;
        let held = hold(&*self.node, Some(&call.admitted), registers.iter().map(Register::bytes).sum());
        let mut response = Response::new(transaction::get_response(registers));
        response.extensions_mut().insert(held.map_err(|f| convert::status(&f))?);
        Ok(response)
    }

    type SessionStream = Answers<H>;

    async fn session(
        &self,
        request: Request<Streaming<proto::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (call, incoming) = split(request)?;
        Ok(Response::new(session::open(self.node.clone(), call.caller, Some(call.admitted), incoming)))
    }
}
