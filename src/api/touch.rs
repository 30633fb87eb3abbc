//! Describes which keys each kind of request reads or writes. `src/api/guard.rs` uses this to check the rights.

use super::feed::WatchRequest;
use super::index::QueryRequest;
use super::operation::Operation;
use super::requests::{ExplainRequest, GetRequest, ScanRequest, WriteRequest};
use super::transaction::{Action, NamedKey, TransactGetRequest, TransactRequest};
use crate::types::ids::RequestId;

/// What a request does, as far as rights and the audit log care.
pub struct Touch<'a> {
    /// Its name for operators.
    pub verb: &'static str,
    pub(super) is_write: bool,
    /// Whether the answer tells something about what is stored.
    pub(super) is_read: bool,
    pub(super) keyspace: &'a str,
    /// Empty for a scan of the whole keyspace.
    pub(super) partition_key: &'a [u8],
    pub(super) sort_key: &'a [u8],
}

/// A request for keys.
pub trait KeyRequest {
    /// What it does.
    fn touch(&self) -> Touch<'_>;
    /// Its request id, if it has one.
    fn request_id(&mut self) -> Option<&mut RequestId> {
        None
    }
    /// Whether it needs the right `scripts`.
    fn needs_scripts(&self) -> bool {
        false
    }
    /// Whether this accesses the record of loaded scripts (`src/frontend/redis/scripts.rs`). That needs no `read` or `write`.
    fn is_on_scripts(&self) -> bool {
        false
    }
}

impl KeyRequest for WriteRequest {
    fn is_on_scripts(&self) -> bool {
        matches!(self.operation, Operation::Redis(_)) && !self.key.sort_key().is_empty()
    }

    fn needs_scripts(&self) -> bool {
        matches!(&self.operation, Operation::Redis(program) if program.has_script()) || self.is_on_scripts()
    }

    fn touch(&self) -> Touch<'_> {
        let (partition_key, sort_key) = (self.key.partition_key(), self.key.sort_key());
        Touch {
            verb: self.operation.verb(),
            is_write: true,
            is_read: self.operation.reads(),
            keyspace: &self.keyspace,
            partition_key,
            sort_key,
        }
    }

    fn request_id(&mut self) -> Option<&mut RequestId> {
        let of_sdk = self.idempotency.invocation.as_mut().map(|call| &mut call.id);
        self.idempotency.request_id.as_mut().or(of_sdk)
    }
}

impl KeyRequest for GetRequest {
    fn touch(&self) -> Touch<'_> {
        let (partition_key, sort_key) = (self.key.partition_key(), self.key.sort_key());
        Touch {
            verb: "get",
            is_write: false,
            is_read: true,
            keyspace: &self.keyspace,
            partition_key,
            sort_key,
        }
    }
}

impl KeyRequest for NamedKey {
    fn touch(&self) -> Touch<'_> {
        Touch {
            verb: "transact get",
            is_write: false,
            is_read: true,
            keyspace: &self.keyspace,
            partition_key: self.key.partition_key(),
            sort_key: self.key.sort_key(),
        }
    }
}

impl KeyRequest for Action {
    fn touch(&self) -> Touch<'_> {
        Touch {
            verb: "transact",
            is_write: !self.mutation.is_check(),
            is_read: self.reads(),
            ..self.target.touch()
        }
    }
}

/// A request whose keys are allowed together or not at all.
pub trait AtomicRequest {
    fn parts(&mut self) -> &mut [impl KeyRequest];
    fn request_id(&mut self) -> Option<&mut RequestId> {
        None
    }
}

impl AtomicRequest for TransactRequest {
    fn parts(&mut self) -> &mut [impl KeyRequest] {
        &mut self.actions[..]
    }

    fn request_id(&mut self) -> Option<&mut RequestId> {
        self.request_id.as_mut()
    }
}

impl AtomicRequest for TransactGetRequest {
    fn parts(&mut self) -> &mut [impl KeyRequest] {
        &mut self.keys[..]
    }
}

impl KeyRequest for ExplainRequest {
    fn touch(&self) -> Touch<'_> {
        let (partition_key, sort_key) = (self.key.partition_key(), self.key.sort_key());
        Touch {
            verb: "explain",
            is_write: false,
            is_read: true,
            keyspace: &self.keyspace,
            partition_key,
            sort_key,
        }
    }
}

impl KeyRequest for ScanRequest {
    fn touch(&self) -> Touch<'_> {
        let partition_key = self.partition_key.as_deref().unwrap_or_default();
        Touch {
            verb: "scan",
            is_write: false,
            is_read: true,
            keyspace: &self.keyspace,
            partition_key,
            sort_key: &[],
        }
    }
}

impl KeyRequest for QueryRequest {
    fn touch(&self) -> Touch<'_> {
        let partition_key = self.partition_key.as_deref().unwrap_or_default();
        Touch {
            verb: "query",
            is_write: false,
            is_read: true,
            keyspace: &self.keyspace,
            partition_key,
            sort_key: &[],
        }
    }
}

impl KeyRequest for WatchRequest {
    fn touch(&self) -> Touch<'_> {
        let partition_key = self.partition_key.as_deref().unwrap_or_default();
        Touch {
            verb: "watch",
            is_write: false,
            is_read: true,
            keyspace: &self.keyspace,
            partition_key,
            sort_key: &[],
        }
    }
}
