//! Requests from clients.

use prost::Message as _;
use quoral::api::batch::Item;
use quoral::api::valid::Valid;
use quoral::frontend::grpc::batch;
use quoral::frontend::grpc::convert;
use quoral::proto;
use quoral::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use quoral::types::limits;
use quoral::types::policy::check_name;
use quoral::wire::kv;
use tonic::codegen::http::{HeaderMap, HeaderValue};

use super::checks::{a_key, level, one, refused, write};
use super::parts::Parts;

/// Requests from clients. The input has the kind, the deadline of gRPC, and the message.
pub fn run(data: &[u8]) {
    let mut parts = Parts(data);
    let kind = parts.byte();
    let deadline = parts.part();
    let message = parts.0;
    let mut headers = HeaderMap::new();
    if let Ok(text) = HeaderValue::from_bytes(deadline) {
        headers.insert("grpc-timeout", text);
    }
    let of_call = convert::time_of_call(&headers);
    let timeout = match kind % 7 {
        0 => {
            let Ok(message) = proto::PutRequest::decode(message) else { return };
            let value_limit = limits::VALUE_BYTES_DEFAULT;
            write(kv::put_request(message, of_call, value_limit).map(Valid::into_inner).map_err(Into::into))
        }
        1 => {
            let Ok(message) = proto::DeleteRequest::decode(message) else { return };
            write(kv::delete_request(message, of_call).map(Valid::into_inner).map_err(Into::into))
        }
        2 => {
            let Ok(message) = proto::GetRequest::decode(message) else { return };
            match kv::get_request(message, of_call) {
                Ok(get) => {
                    a_key(&get.keyspace, &get.key);
                    level(get.r);
                    Some(get.timeout)
                }
                Err(failure) => {
                    refused(&failure.into());
                    None
                }
            }
        }
        3 => {
            let Ok(message) = proto::ScanRequest::decode(message) else { return };
            match kv::scan_request(message, of_call) {
                Ok(scan) => {
                    assert_eq!(check_name("keyspace", &scan.keyspace), Ok(()));
                    assert!(scan.partition_key.is_some() || (scan.prefix.is_empty() && !scan.reverse));
                    level(scan.r);
                    Some(scan.timeout)
                }
                Err(failure) => {
                    refused(&failure.into());
                    None
                }
            }
        }
        5 => {
            let Ok(message) = proto::BatchRequest::decode(message) else { return };
            let count = message.items.len();
            match batch::batch_request(message, of_call, limits::VALUE_BYTES_DEFAULT) {
                Ok(batch) => {
                    assert_eq!(batch.items.len(), count);
                    let batch = batch.into_inner();
                    batch.items.into_iter().for_each(one);
                    Some(batch.timeout)
                }
                Err(failure) => {
                    refused(&failure);
                    None
                }
            }
        }
        6 => {
            let Ok(message) = proto::SessionRequest::decode(message) else { return };
            one(batch::session_item(message.request, limits::VALUE_BYTES_DEFAULT).map(Item::from));
            None
        }
        _ => {
            // The bytes of this message can also be read as an update, with other fields.
            if let Ok(message) = proto::UpdateKeyspaceRequest::decode(message) {
                match convert::keyspace_update(message, Default::default()) {
                    Ok(KeyspaceChange::Update(name, update)) => {
                        assert_eq!(check_name("name", &name), Ok(()));
                        assert_ne!(update, KeyspaceUpdate::default());
                    }
                    Ok(other) => panic!("an update became {other:?}"),
                    Err(invalid) => refused(&invalid.into()),
                }
            }
            let Ok(message) = proto::CreateKeyspaceRequest::decode(message) else { return };
            match convert::new_keyspace(message, Default::default()) {
                Ok(spec) => assert_eq!(check_name("name", &spec.name), Ok(())),
                Err(invalid) => refused(&invalid.into()),
            }
            None
        }
    };
    assert!(timeout.is_none_or(|timeout| timeout <= limits::TIMEOUT_MAX));
}
