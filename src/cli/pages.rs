//! Reads the pages of a scan, and continues at another node when one fails.
//!
//! Invariants:
//! 1. Each entry is returned once. A page is taken as a whole or not at all. After a broken stream the scan
//!    continues after the last page that was taken, at the next endpoint.
//! 2. The scan ends. After `patience` without a page it returns the last answer of a node, or the last error
//!    if no node has answered. It keeps the cursor, so that a later scan can continue. Before it gives up, it
//!    has asked at least as many endpoints as the user gave.
//! 3. Memory is bounded: there is one page, and what the connection buffers.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::client::{Client, Worst};
use super::global::Global;
use super::output::{CliError, Exit, Op, Reached, note};
use super::request::millis;
use crate::proto::kv_client::KvClient;
use crate::proto::{ScanRequest, ScanResponse, StatusRequest};
use crate::types::limits;

/// How long a scan pauses after all endpoints have failed, before it tries them again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long an answer may take to arrive after the deadline that was sent to the node.
const GRACE: Duration = Duration::from_millis(500);

/// A scan in progress.
pub struct Pages {
    clients: Vec<Client>,
    /// How many of the clients are for endpoints that the user gave. These clients come first in the list.
    given: usize,
    /// The index of the client in use.
    at: usize,
    /// The request for the rest of the scan. Its cursor and limit change with each page.
    request: ScanRequest,
    stream: Option<Streaming<ScanResponse>>,
    page_timeout: Duration,
    patience: Duration,
    /// When the caller asked for the next page.
    waiting_since: Instant,
    /// The number of failed attempts since the last page arrived.
    failures: usize,
    /// The errors of the failed attempts since the last page arrived.
    worst: Worst,
    /// Whether any page of the scan has arrived.
    started: bool,
    /// Whether a page has arrived from the stream in use.
    stream_gave: bool,
    done: bool,
}

impl Pages {
    /// Prepares a scan for `request`, and sets its `timeout_ms`. It gives up after `patience` without a page.
    pub fn new(
        global: &Global,
        known: &Known,
        mut request: ScanRequest,
        patience: Duration,
    ) -> Result<Pages, CliError> {
        let clients = known
            .endpoints
            .iter()
            .map(|endpoint| {
                Client::connect(std::slice::from_ref(endpoint), global.timeout(), &global.access()?)
            })
            .collect::<Result<Vec<_>, _>>()?;
        request.timeout_ms = millis(global.timeout());
        Ok(Pages {
            clients,
            given: global.endpoints.len(),
            at: 0,
            request,
            stream: None,
            page_timeout: global.timeout(),
            patience,
            waiting_since: Instant::now(),
            failures: 0,
            worst: Worst::default(),
            started: false,
            stream_gave: false,
            done: false,
        })
    }

    /// The cursor after the last page that was returned. It is empty before the first page and after the last
    /// one.
    pub fn cursor(&self) -> &Bytes {
        &self.request.cursor
    }

    /// Reads the next page. Returns `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<ScanResponse>, CliError> {
        self.waiting_since = Instant::now();
        while !self.done {
            match self.attempt().await {
                Ok(Some(page)) => {
                    self.take(&page);
                    return Ok(Some(page));
                }
                Ok(None) => self.ended(),
                Err(error) => self.failed(error).await?,
            }
        }
        Ok(None)
    }

    /// Reads the next page from the stream in use, which it opens if there is none.
    async fn attempt(&mut self) -> Result<Option<ScanResponse>, CliError> {
        let page_timeout = self.page_timeout.as_millis();
        let late = |_| {
            let text = format!("no page of rows came within {page_timeout} ms");
            let error = CliError::new(Exit::Unavailable, text);
            CliError { reached: Reached::Connection, ..error }
        };
        let wait = self.page_timeout + GRACE;
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                let channel = self.clients[self.at].channel().await?;
                let mut kv = KvClient::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES_MAX);
                let request = self.clients[self.at].request(self.request.clone());
                let opened = timeout(wait, kv.scan(request)).await.map_err(late)?;
                let opened = opened.map_err(|status| CliError::from_status(&status, Op::Read))?;
                self.stream_gave = false;
                self.stream.insert(opened.into_inner())
            }
        };
        let page = timeout(wait, stream.message()).await.map_err(late)?;
        page.map_err(|status| CliError::from_status(&status, Op::Read))
    }

    /// Changes the request so that the scan continues after a page that has arrived.
    fn take(&mut self, page: &ScanResponse) {
        self.started = true;
        self.stream_gave = true;
        self.failures = 0;
        self.worst = Worst::default();
        let entries = page.entries.len() as u64;
        let all_wanted = self.request.limit > 0 && entries >= self.request.limit;
        self.request.limit = self.request.limit.saturating_sub(entries);
        self.request.cursor = page.cursor.clone();
        self.done = page.cursor.is_empty() || all_wanted;
    }

    /// Handles a stream that ended without an error. If the stream gave pages and a cursor is left, the
    /// server has closed it early, and the scan continues with a new stream. If the stream gave no page,
    /// there are no more rows.
    fn ended(&mut self) {
        self.stream = None;
        if !self.stream_gave {
            self.request.cursor = Bytes::new();
        }
        self.done = self.request.cursor.is_empty();
    }

    /// Handles an error: chooses the next endpoint, or gives up.
    async fn failed(&mut self, error: CliError) -> Result<(), CliError> {
        self.stream = None;
        self.failures += 1;
        let round_over = self.failures.is_multiple_of(self.clients.len());
        // As long as no page has arrived, no progress would be lost. So the scan gives up earlier in this
        // case.
        let patience = if self.started { self.patience } else { self.page_timeout };
        // TLS may fail at one address only, for example because a node of another cluster listens there now.
        let is_untrusted = self.started && error.exit == Exit::Denied && error.reached == Reached::Nobody;
        if error.exit != Exit::Unavailable && !is_untrusted {
            return Err(error);
        }
        let message = error.to_string();
        let delay = error.retry_after;
        self.worst.add(error);
        // One slow node may have used up all the time. So the other endpoints are still asked once.
        if self.waiting_since.elapsed() >= patience && self.failures >= self.given {
            return Err(std::mem::take(&mut self.worst).into_error());
        }
        if self.failures == 1 && self.started {
            note(format!("quoral: {message}; going on at another endpoint"));
        }
        self.at = (self.at + 1) % self.clients.len();
        if let Some(delay) = delay {
            sleep(delay.min(patience)).await;
        } else if round_over {
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }
}

/// What a command must know about the cluster, so that it can continue when a node dies.
#[derive(Debug, Clone)]
pub struct Known {
    /// The endpoints that the user gave, followed by those of the other nodes of the cluster. The others are
    /// used when the given ones fail.
    pub endpoints: Vec<String>,
    /// The id of the cluster.
    pub cluster_id: String,
}

impl Known {
    /// Asks the cluster. Returns an error if none of the given endpoints can be reached.
    pub async fn ask(global: &Global) -> Result<Known, CliError> {
        let client = global.client()?;
        let status = client
            .call_cluster(Op::Read, |mut cluster| async move { cluster.status(StatusRequest {}).await })
            .await?;
        let mut endpoints = global.endpoints.clone();
        for node in status.nodes {
            let address = node.client_address;
            // An address that can't be parsed is left out.
            let usable =
                Client::connect(std::slice::from_ref(&address), global.timeout(), &global.access()?).is_ok();
            if node.state != "left" && usable && !endpoints.contains(&address) {
                endpoints.push(address);
            }
        }
        Ok(Known { endpoints, cluster_id: status.cluster_id })
    }
}
