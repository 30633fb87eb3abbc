//! `quoral.v1.Kv`: turns messages into validated requests, and passes them to the node.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::{mpsc, watch};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::batch;
use super::convert;
use super::direct::{DirectAnswer, DirectCall, DirectCalls};
use super::session::{self, Answers};
use crate::api::batch::ItemDone;
use crate::api::{HeldBytes, KvHandler, ScanEntry, ScanPage, ScanRequest, WriteDone, WriteRequest};
use crate::frontend::admission::{AdmittedCall, hold};
use crate::proto::{self, kv_server::Kv};
use crate::types::error::Failure;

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

/// The gRPC service `Kv` of one node.
pub struct KvService<H> {
    node: Arc<H>,
}

impl<H: KvHandler> KvService<H> {
    /// Makes the service that passes requests to `node`.
    pub fn new(node: Arc<H>) -> KvService<H> {
        KvService { node }
    }

    fn hold(&self, call: Option<&Arc<AdmittedCall>>, bytes: usize) -> Result<HeldBytes, Failure> {
        hold(&*self.node, call, bytes)
    }

    /// Runs a put or a delete, if its message was valid.
    async fn write(&self, request: Result<WriteRequest, Failure>) -> Result<WriteDone, Status> {
        let done = self.node.write(request.map_err(|f| convert::status(&f))?).await;
        done.map_err(|f| convert::status(&f))
    }

    /// Runs a get. What it has found counts as unread bytes of the client until the second result is dropped.
    async fn read(
        &self,
        message: proto::GetRequest,
        metadata: &MetadataMap,
        call: Option<&Arc<AdmittedCall>>,
    ) -> Result<(proto::GetResponse, HeldBytes), Status> {
        let request = convert::get_request(message, metadata).map_err(|f| convert::status(&f))?;
        let done = self.node.get(request).await.map_err(|f| convert::status(&f))?;
        let held = self.hold(call, done.bytes()).map_err(|f| convert::status(&f))?;
        Ok((convert::get_response(done), held))
    }
}

impl<H: KvHandler> DirectCalls for KvService<H> {
    async fn run(
        &self,
        call: DirectCall,
        metadata: &MetadataMap,
        admitted: &Arc<AdmittedCall>,
    ) -> Result<DirectAnswer, Status> {
        match call {
            DirectCall::Put(message) => {
                let done =
                    self.write(convert::put_request(message, metadata, self.node.value_limit())).await?;
                DirectAnswer::new(&convert::put_response(done), None)
            }
            DirectCall::Get(message) => {
                let (response, held) = self.read(message, metadata, Some(admitted)).await?;
                DirectAnswer::new(&response, Some(held))
            }
            DirectCall::Delete(message) => {
                let done = self.write(convert::delete_request(message, metadata)).await?;
                DirectAnswer::new(&convert::delete_response(done), None)
            }
        }
    }
}

/// Sends the pages of a scan, beginning with `page`. If the client has too many unread bytes for a page, the
/// scan waits until the client has read all pages before it. If the page still does not fit, the scan ends
/// with an error, and the client can continue after its last page.
async fn send_pages<H: KvHandler>(
    node: Arc<H>,
    call: Option<Arc<AdmittedCall>>,
    mut request: ScanRequest,
    mut page: ScanPage,
    send: mpsc::Sender<Page>,
    mut left: watch::Receiver<u64>,
) {
    let mut sent_pages = 0;
    loop {
        let cursor = page.cursor.clone();
        let count = u64::try_from(page.entries.len()).unwrap_or(u64::MAX);
        request.limit = request.limit.map(|limit| limit.saturating_sub(count));
        let bytes = page.entries.iter().map(ScanEntry::bytes).sum();
        let mut held = hold(&*node, call.as_ref(), bytes);
        if held.is_err() {
            if left.wait_for(|left| *left == sent_pages).await.is_err() {
                return;
            }
            held = hold(&*node, call.as_ref(), bytes);
        }
        let sent = match held {
            Ok(held) => send.send((Ok(convert::scan_response(page)), Some(held))).await,
            Err(failure) => {
                let _ = send.send((Err(convert::status(&failure)), None)).await;
                return;
            }
        };
        if sent.is_err() {
            return;
        }
        sent_pages += 1;
        let Some(cursor) = cursor.filter(|_| request.limit != Some(0)) else { return };
        request.cursor = cursor;
        page = match node.scan_page(request.clone()).await {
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
        let (metadata, _, message) = request.into_parts();
        let done = self.write(convert::put_request(message, &metadata, self.node.value_limit())).await?;
        Ok(Response::new(convert::put_response(done)))
    }

    async fn get(&self, request: Request<proto::GetRequest>) -> Result<Response<proto::GetResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let (response, held) = self.read(message, &metadata, extensions.get()).await?;
        let mut response = Response::new(response);
        response.extensions_mut().insert(held);
        Ok(response)
    }

    async fn delete(
        &self,
        request: Request<proto::DeleteRequest>,
    ) -> Result<Response<proto::DeleteResponse>, Status> {
        let (metadata, _, message) = request.into_parts();
        let done = self.write(convert::delete_request(message, &metadata)).await?;
        Ok(Response::new(convert::delete_response(done)))
    }

    type ScanStream = Pin<Box<dyn Stream<Item = Result<proto::ScanResponse, Status>> + Send>>;

    async fn scan(&self, request: Request<proto::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = convert::scan_request(message, &metadata).map_err(|f| convert::status(&f))?;
        let first = self.node.scan_page(request.clone()).await.map_err(|f| convert::status(&f))?;
        let (send, receive) = mpsc::channel::<Page>(SCAN_PAGES_AHEAD);
        let call = extensions.get::<Arc<AdmittedCall>>().cloned();
        let (left, pages_left) = watch::channel(0);
        tokio::spawn(send_pages(self.node.clone(), call, request, first, send, pages_left));
        let pages = Pages { receive, on_its_way: None, left };
        Ok(Response::new(Box::pin(pages)))
    }

    async fn batch(
        &self,
        request: Request<proto::BatchRequest>,
    ) -> Result<Response<proto::BatchResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = batch::batch_request(message, &metadata, self.node.value_limit());
        let outcomes = self.node.batch(request.map_err(|f| convert::status(&f))?).await;
        let mut outcomes = outcomes.map_err(|f| convert::status(&f))?;
        let found = outcomes.iter().flatten().map(ItemDone::bytes).sum();
        let held = self.hold(extensions.get(), found).or_else(|failure| {
            // If the result is too large to hold, the writes of the batch still succeed. Its gets fail, and
            // the client can repeat them.
            let found = outcomes.iter_mut().filter(|outcome| matches!(outcome, Ok(ItemDone::Get(_))));
            found.for_each(|outcome| *outcome = Err(failure.clone()));
            self.node.hold(0, true)
        });
        let mut response = Response::new(batch::batch_response(outcomes));
        response.extensions_mut().insert(held.map_err(|f| convert::status(&f))?);
        Ok(response)
    }

    type SessionStream = Answers<H>;

    async fn session(
        &self,
        request: Request<Streaming<proto::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let client = request.extensions().get::<Arc<AdmittedCall>>().cloned();
        Ok(Response::new(session::open(self.node.clone(), client, request.into_inner())))
    }
}
