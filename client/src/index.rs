//! Creates, lists and drops the indexes of a keyspace.

use crate::attempt::Attempt;
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::proto::{self, IndexInfo};

/// The definition of an index, for [`Keyspace::create_index`]. A field is a path into JSON objects, like `contact.email`.
#[derive(Debug, Clone, PartialEq)]
pub struct NewIndex(proto::IndexDefinition);

impl NewIndex {
    /// Strings, numbers and booleans in the field are terms, ordered as text.
    pub fn text(name: impl Into<String>, field: impl Into<String>) -> NewIndex {
        NewIndex(proto::IndexDefinition { name: name.into(), field: field.into(), ..Default::default() })
    }

    /// Only numbers in the field are terms, ordered by their values.
    pub fn number(name: impl Into<String>, field: impl Into<String>) -> NewIndex {
        NewIndex(proto::IndexDefinition { number: true, ..NewIndex::text(name, field).0 })
    }

    /// Each query then needs a [`Query::key`](crate::Query::key), and asks only the replicas of that key.
    pub fn per_key(mut self) -> NewIndex {
        self.0.per_key = true;
        self
    }
}

impl Keyspace {
    /// Declares an index, unless the keyspace has it. Fails with `ABORTED` if another index has its name.
    ///
    /// The nodes build it in the background. Until enough of them have finished, queries fail with `UNAVAILABLE`.
    pub async fn create_index(&self, new: NewIndex) -> Result<(), Error> {
        let request = proto::CreateIndexRequest { keyspace: self.name().to_owned(), index: Some(new.0) };
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move { attempt.indexes().create_index(request).await }
        };
        self.client.call(Op::NamedWrite, send).await.map(drop)
    }

    /// The indexes of the keyspace, and how far each node has built them. It needs the right `monitor`.
    pub async fn indexes(&self) -> Result<Vec<IndexInfo>, Error> {
        self.list_indexes(true).await
    }

    /// The indexes without their builds. Any right on the keyspace is enough.
    pub async fn index_definitions(&self) -> Result<Vec<IndexInfo>, Error> {
        self.list_indexes(false).await
    }

    async fn list_indexes(&self, builds: bool) -> Result<Vec<IndexInfo>, Error> {
        let send = |attempt: Attempt| {
            let request =
                attempt.request(proto::ListIndexesRequest { keyspace: self.name().to_owned(), builds });
            async move { attempt.indexes().list_indexes(request).await }
        };
        Ok(self.client.call(Op::Read, send).await?.indexes)
    }

    /// Fails with `NOT_FOUND` if there is no such index. The records stay.
    pub async fn drop_index(&self, name: impl Into<String>) -> Result<(), Error> {
        let request = proto::DropIndexRequest { keyspace: self.name().to_owned(), name: name.into() };
        let send = |attempt: Attempt| {
            let request = attempt.request(request.clone());
            async move { attempt.indexes().drop_index(request).await }
        };
        self.client.call(Op::Write, send).await.map(drop)
    }
}
