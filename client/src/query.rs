//! Queries find keys through an index. Each page is a request of its own, with its own timeout and retries.

use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};

use crate::attempt::{Attempt, Boxed};
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto;
use crate::route::RoutingKey;
use crate::scan::Entry;
use crate::values::Level;

impl Keyspace {
    /// Finds keys by the field of an index, in the order of their terms. Without a condition it finds all that have a term.
    ///
    /// ```no_run
    /// # async fn f(users: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// use futures_util::TryStreamExt;
    /// users.create_index(quoral_client::NewIndex::text("by_email", "contact.email")).await?;
    /// let mut rows = users.query("by_email").equal("ada@example.com").rows();
    /// while let Some(row) = rows.try_next().await? {
    ///     println!("{:?}", row.entry.key);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn query(&self, index: impl Into<String>) -> Query {
        let message = proto::QueryRequest {
            keyspace: self.name().to_owned(),
            index: index.into(),
            ..Default::default()
        };
        Query { keyspace: self.clone(), message, timeout: None, is_done: false }
    }
}

/// A key has a row for each of its terms.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Row {
    /// As a value has it, without quotes and escapes.
    pub term: String,
    /// What a get of the key has returned. At least one of its siblings has the term.
    pub entry: Entry,
}

/// The rows of one answer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryPage {
    /// There may be none, even if more pages follow.
    pub rows: Vec<Row>,
    /// For [`Query::cursor`]. Empty if there are no more rows.
    pub cursor: Bytes,
}

/// A query, made by [`Keyspace::query`]. A term must meet all its conditions. It can't be part of a session.
#[derive(Debug, Clone)]
#[must_use = "a query is sent when its pages or rows are read"]
pub struct Query {
    keyspace: Keyspace,
    message: proto::QueryRequest,
    timeout: Option<Duration>,
    is_done: bool,
}

impl Query {
    /// The partition key. Only an index per key takes one, and needs it.
    pub fn key(mut self, partition: impl Into<Bytes>) -> Query {
        self.message.key = partition.into();
        self
    }

    /// Finds only this term, which is text or a number.
    pub fn equal(mut self, term: impl ToString) -> Query {
        self.message.eq = Some(term.to_string());
        self
    }

    /// Finds only text that begins with this.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Query {
        self.message.prefix = Some(prefix.into());
        self
    }

    /// Finds only this term and greater ones.
    pub fn start(mut self, term: impl ToString) -> Query {
        self.message.start = Some(term.to_string());
        self
    }

    /// Finds only terms that are less than this one.
    pub fn end(mut self, term: impl ToString) -> Query {
        self.message.end = Some(term.to_string());
        self
    }

    /// The largest number of rows. The default is 0, which means no limit.
    pub fn limit(mut self, limit: u64) -> Query {
        self.message.limit = limit;
        self
    }

    /// Reads from the last term to the first.
    pub fn reverse(mut self) -> Query {
        self.message.reverse = true;
        self
    }

    /// Continues after a [`QueryPage`] of a query with the same key, conditions and direction.
    pub fn cursor(mut self, cursor: impl Into<Bytes>) -> Query {
        self.message.cursor = cursor.into();
        self
    }

    /// How many replicas of each key must answer. The default is the keyspace's `r`.
    pub fn r(mut self, r: impl Into<Level>) -> Query {
        self.message.answers = Some(r.into().for_query());
        self
    }

    /// How long each page may take, with all attempts. The default is the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Query {
        self.timeout = Some(timeout);
        self
    }

    /// Returns `None` after the last page. After an error it may be called again, and continues where it was.
    pub async fn next_page(&mut self) -> Result<Option<QueryPage>, Error> {
        if self.is_done { Ok(None) } else { self.boxed_page().await.map(Some) }
    }

    /// The stream holds one page in memory at a time, and ends after the first error.
    pub fn rows(self) -> impl Stream<Item = Result<Row, Error>> + Send + Unpin {
        let next = |mut query: Query| async move { Ok(query.next_page().await?.map(|page| (page, query))) };
        stream::try_unfold(self, next)
            .map_ok(|page: QueryPage| stream::iter(page.rows).map(Ok))
            .try_flatten()
            .boxed()
    }

    /// Reads all rows, and counts them. That is exact if nobody writes meanwhile.
    pub async fn count(self) -> Result<u64, Error> {
        self.rows().try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await
    }

    #[inline(never)]
    fn boxed_page(&mut self) -> Boxed<'_, QueryPage> {
        Box::pin(async move {
            let Query { keyspace, message, timeout, is_done } = self;
            if keyspace.session.is_some() {
                return Err(Error::invalid("query: can't be part of a session"));
            }
            let send = |attempt: Attempt| {
                let request = attempt
                    .request(proto::QueryRequest { timeout_ms: attempt.timeout_ms(), ..message.clone() });
                async move { attempt.indexes().query(request).await }
            };
            let key = RoutingKey { keyspace: keyspace.name(), partition_key: &message.key };
            let key = (!message.key.is_empty()).then_some(key);
            let sent =
                keyspace.client.send_request(Op::Read, key, keyspace.client.deadline(*timeout), send).await;
            let proto::QueryResponse { rows, cursor } = sent?.answer;
            *is_done = cursor.is_empty() || (1..=rows.len() as u64).contains(&message.limit);
            message.limit = message.limit.saturating_sub(rows.len() as u64);
            message.cursor = cursor.clone();
            let row = |row: proto::QueryRow| Row {
                term: row.term,
                entry: Entry::of(row.entry.unwrap_or_default()),
            };
            Ok(QueryPage { rows: rows.into_iter().map(row).collect(), cursor })
        })
    }
}
