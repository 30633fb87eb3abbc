//! The fields of etcd's messages that are needed here. etcd's proto files have the rest; generating code from them needs
//! protoc.

use bytes::Bytes;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct EtcdStatusRequest {}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdStatus {
    #[prost(message, tag = "1")]
    pub header: Option<EtcdHeader>,
    /// The id of the member that leads.
    #[prost(uint64, tag = "4")]
    pub leader: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdHeader {
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdPutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdPutResponse {}

/// Without its field `serializable`, a read is linearizable.
#[derive(Clone, PartialEq, Message)]
pub struct EtcdRangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdRangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<EtcdKeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdKeyValue {
    #[prost(uint64, tag = "3")]
    pub mod_revision: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub value: Bytes,
}

const ETCD_CREATE_REVISION: i32 = 1;
const ETCD_MOD_REVISION: i32 = 2;
const ETCD_VALUE: i32 = 3;

/// Without its field `result`, it tests for equality. An absent key has the revision 0.
#[derive(Clone, PartialEq, Message)]
pub struct EtcdCompare {
    #[prost(int32, tag = "2")]
    pub target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    #[prost(int64, optional, tag = "5")]
    pub create_revision: Option<i64>,
    #[prost(uint64, optional, tag = "6")]
    pub mod_revision: Option<u64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub expected: Option<Bytes>,
}

impl EtcdCompare {
    /// The key has this value, or with `None` it is absent.
    pub fn value(key: Bytes, expected: Option<Bytes>) -> EtcdCompare {
        let compare = EtcdCompare { key, ..EtcdCompare::default() };
        match expected {
            Some(_) => EtcdCompare { target: ETCD_VALUE, expected, ..compare },
            None => EtcdCompare { target: ETCD_CREATE_REVISION, create_revision: Some(0), ..compare },
        }
    }

    /// The key was last written in this revision.
    pub fn revision(key: Bytes, revision: u64) -> EtcdCompare {
        EtcdCompare { target: ETCD_MOD_REVISION, key, mod_revision: Some(revision), ..EtcdCompare::default() }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdRequestOp {
    #[prost(message, tag = "1")]
    pub range: Option<EtcdRangeRequest>,
    #[prost(message, tag = "2")]
    pub put: Option<EtcdPutRequest>,
}

impl EtcdRequestOp {
    pub fn get(key: Bytes) -> EtcdRequestOp {
        EtcdRequestOp { range: Some(EtcdRangeRequest { key }), put: None }
    }

    pub fn put(key: Bytes, value: Bytes) -> EtcdRequestOp {
        EtcdRequestOp { range: None, put: Some(EtcdPutRequest { key, value }) }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdTxnRequest {
    #[prost(message, repeated, tag = "1")]
    pub compare: Vec<EtcdCompare>,
    #[prost(message, repeated, tag = "2")]
    pub success: Vec<EtcdRequestOp>,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdTxnResponse {
    #[prost(bool, tag = "2")]
    pub succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub responses: Vec<EtcdResponseOp>,
}

#[derive(Clone, PartialEq, Message)]
pub struct EtcdResponseOp {
    #[prost(message, tag = "1")]
    pub range: Option<EtcdRangeResponse>,
}
