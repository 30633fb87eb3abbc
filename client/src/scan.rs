//! Scans read many keys, page by page. If the node that sends the pages fails, the scan continues through
//! another node.
//!
//! Invariants:
//! 1. Each entry is returned once. A page is taken as a whole or not at all. When its stream breaks, the scan
//!    continues after the last page that was taken, through another endpoint.
//! 2. The timeout of a scan counts for each page. Between two pages the caller may take any time.

use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status, Streaming};

use crate::attempt::{Attempt, Boxed};
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto::{self, ScanResponse};
use crate::route::RoutingKey;
use crate::values::{Context, Key, Level, Sibling};

impl Keyspace {
    /// Reads all keys of the keyspace. They come in the order of their partitions, then of a hash of the
    /// partition key.
    pub fn scan(&self) -> Scan {
        self.scan_key(Bytes::new())
    }

    /// Reads the sort keys of one partition key, in byte order. An empty partition key reads the whole
    /// keyspace.
    ///
    /// ```no_run
    /// # async fn f(rooms: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// use futures_util::TryStreamExt;
    /// let mut messages = rooms.scan_key("room:7").prefix("2026-").limit(10).reverse().entries();
    /// while let Some(message) = messages.try_next().await? {
    ///     println!("{:?}: {:?}", message.key.sort, message.siblings[0].value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn scan_key(&self, partition: impl Into<Bytes>) -> Scan {
        let message = proto::ScanRequest {
            keyspace: self.name().to_owned(),
            key: partition.into(),
            ..Default::default()
        };
        Scan { keyspace: self.clone(), message, timeout: None }
    }
}

/// One key that a scan found. It has what a get of this key would return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The partition key and the sort key.
    pub key: Key,
    /// The concurrent values of the key: at least one, and exactly one in an `lww` keyspace.
    pub siblings: Vec<Sibling>,
    /// The context that covers all these values.
    pub context: Context,
}

impl Entry {
    pub(crate) fn of(entry: proto::ScanEntry) -> Entry {
        Entry {
            key: Key { partition: entry.key, sort: entry.sort },
            siblings: entry.siblings.into_iter().map(Sibling::from).collect(),
            context: entry.context.into(),
        }
    }
}

/// Some entries of a scan, as a node sent them in one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The entries, in the order of the scan.
    pub entries: Vec<Entry>,
    /// The cursor with which a later scan can continue after this page; see [`Scan::cursor`]. Empty if there
    /// are no more entries.
    pub cursor: Bytes,
}

/// A scan, made by [`Keyspace::scan`] or [`Keyspace::scan_key`]. It is sent when its pages or entries are
/// read.
///
/// A scan can't be part of a session.
#[derive(Debug, Clone)]
#[must_use = "a scan is sent when its pages or entries are read"]
pub struct Scan {
    pub(crate) keyspace: Keyspace,
    pub(crate) message: proto::ScanRequest,
    pub(crate) timeout: Option<Duration>,
}

impl Scan {
    /// Reads only sort keys that begin with these bytes.
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Scan {
        self.message.prefix = prefix.into();
        self
    }

    /// Reads only this sort key and greater ones.
    pub fn start(mut self, start: impl Into<Bytes>) -> Scan {
        self.message.start = start.into();
        self
    }

    /// Reads only sort keys that are less than this one.
    pub fn end(mut self, end: impl Into<Bytes>) -> Scan {
        self.message.end = end.into();
        self
    }

    /// The largest number of entries that the scan returns. The default is 0, which means no limit.
    pub fn limit(mut self, limit: u64) -> Scan {
        self.message.limit = limit;
        self
    }

    /// Reads from the last sort key to the first. This is only possible in a scan of one partition key.
    pub fn reverse(mut self) -> Scan {
        self.message.reverse = true;
        self
    }

    /// Continues after a [`Page`] of an earlier scan, by its cursor. All other options must be those of the
    /// earlier scan.
    pub fn cursor(mut self, cursor: impl Into<Bytes>) -> Scan {
        self.message.cursor = cursor.into();
        self
    }

    /// How many replicas must answer for each key. The default is the keyspace's `r`.
    pub fn r(mut self, r: impl Into<Level>) -> Scan {
        self.message.answers = Some(r.into().for_scan());
        self
    }

    /// Whether fallbacks may answer in place of home replicas that can't be reached. This is only possible in a scan of one
    /// partition key. The default is the keyspace's setting. [`Pages::is_sloppy`] tells whether they did.
    pub fn sloppy(mut self, sloppy: bool) -> Scan {
        self.message.sloppy = Some(sloppy);
        self
    }

    /// How long each page may take, with all attempts. The default is the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Scan {
        self.timeout = Some(timeout);
        self
    }

    /// Reads page by page. Each page is one message of a node. Programs that store the cursor, to continue
    /// the scan later, need this.
    pub fn pages(self) -> Pages {
        Pages { scan: self, stream: None, is_done: false, is_sloppy: false }
    }

    /// Reads the entries as a stream. The stream holds one page in memory at a time, and ends after the first
    /// error.
    pub fn entries(self) -> impl Stream<Item = Result<Entry, Error>> + Send {
        let next = |mut pages: Pages| async move { Ok(pages.next().await?.map(|page| (page, pages))) };
        stream::try_unfold(self.pages(), next)
            .map_ok(|page: Page| stream::iter(page.entries).map(Ok))
            .try_flatten()
            .boxed()
    }
}

/// A scan in progress, made by [`Scan::pages`].
#[derive(Debug)]
pub struct Pages {
    /// The request for the rest of the scan. Its cursor and limit change with each page.
    scan: Scan,
    stream: Option<Streaming<ScanResponse>>,
    is_done: bool,
    is_sloppy: bool,
}

impl Pages {
    /// The cursor with which a later scan can continue after the last page that was returned; see
    /// [`Scan::cursor`].
    pub fn cursor(&self) -> &Bytes {
        &self.scan.message.cursor
    }

    /// Whether fallbacks have answered for any page so far. Entries may then be old or missing.
    pub fn is_sloppy(&self) -> bool {
        self.is_sloppy
    }

    /// Reads the next page. Returns `None` after the last one.
    ///
    /// After an error it may be called again, and then the scan continues where it was.
    pub async fn next(&mut self) -> Result<Option<Page>, Error> {
        self.boxed_next().await
    }

    #[inline(never)]
    fn boxed_next(&mut self) -> Boxed<'_, Option<Page>> {
        Box::pin(async move {
            if self.scan.keyspace.session.is_some() {
                return Err(Error::invalid("scan: can't be part of a session"));
            }
            if self.is_done {
                return Ok(None);
            }
            let deadline = self.scan.keyspace.client.deadline(self.scan.timeout);
            let received = match &mut self.stream {
                Some(stream) => timeout_at(deadline, stream.message()).await,
                None => Ok(Ok(None)),
            };
            let message = match received {
                Ok(Ok(Some(message))) => Some(message),
                // There is no stream yet, or it ended, broke or was too slow. A new one continues after the last
                // page.
                _ => {
                    self.stream = None;
                    self.open_stream(deadline).await?
                }
            };
            Ok(message.map(|message| self.take_page(message)))
        })
    }

    /// Opens a new stream and returns its first page, or `None` if the stream has none.
    async fn open_stream(&mut self, deadline: Instant) -> Result<Option<ScanResponse>, Error> {
        let Scan { keyspace, message, .. } = &self.scan;
        let send = |attempt: Attempt| {
            let message = proto::ScanRequest { timeout_ms: attempt.timeout_ms(), ..message.clone() };
            async move {
                let mut stream = attempt.kv().scan(attempt.request(message)).await?.into_inner();
                // The attempt includes the first page, so an error before it is handled like that of any
                // request.
                let first = stream.message().await?;
                Ok::<_, Status>(Response::new((first, stream)))
            }
        };
        let is_one_key = !message.key.is_empty();
        let key = is_one_key.then_some(RoutingKey { keyspace: keyspace.name(), partition_key: &message.key });
        let (first, stream) = keyspace.client.send_request(Op::Read, key, deadline, send).await?.answer;
        self.stream = Some(stream);
        Ok(first)
    }

    /// Makes the page that the caller gets, and notes that the scan continues after it.
    fn take_page(&mut self, message: ScanResponse) -> Page {
        let remaining = &mut self.scan.message;
        self.is_done = message.cursor.is_empty();
        self.is_sloppy |= message.sloppy;
        if remaining.limit > 0 {
            match remaining.limit.saturating_sub(message.entries.len() as u64) {
                // A limit of 0 would mean no limit.
                0 => self.is_done = true,
                left => remaining.limit = left,
            }
        }
        remaining.cursor = message.cursor.clone();
        Page { entries: message.entries.into_iter().map(Entry::of).collect(), cursor: message.cursor }
    }
}
