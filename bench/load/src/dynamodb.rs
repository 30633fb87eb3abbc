//! The client of DynamoDB's API, for the table "bench" with the key "id" and the TTL attribute "ends". It signs nothing.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::clients::Result;

/// One connection to one node. Keys and values must be text that needs no escapes in JSON.
pub struct Dynamodb {
    client: Client<HttpConnector, Full<Bytes>>,
    uri: String,
}

impl Dynamodb {
    pub fn new(endpoint: &str) -> Dynamodb {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Dynamodb { client, uri: format!("http://{endpoint}/") }
    }

    pub async fn put(&self, key: &str, value: &str, ttl: Option<Duration>) -> Result<()> {
        let ends = match ttl {
            Some(ttl) => format!(r#","ends":{{"N":"{}"}}"#, (UNIX_EPOCH.elapsed()? + ttl).as_secs()),
            None => String::new(),
        };
        let item = format!(r#""Item":{{"id":{{"S":"{key}"}},"value":{{"S":"{value}"}}{ends}}}"#);
        self.call("PutItem", &item).await
    }

    pub async fn delete(&self, key: &str) -> Result<()> {
        self.call("DeleteItem", &format!(r#""Key":{{"id":{{"S":"{key}"}}}}"#)).await
    }

    async fn call(&self, operation: &str, parameters: &str) -> Result<()> {
        let request = Request::post(&self.uri)
            .header("content-type", "application/x-amz-json-1.0")
            .header("x-amz-target", format!("DynamoDB_20120810.{operation}"))
            .body(Full::from(format!(r#"{{"TableName":"bench",{parameters}}}"#)))?;
        let (head, body) = self.client.request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        if !head.status.is_success() {
            return Err(format!("{operation}: {}", String::from_utf8_lossy(&body)).into());
        }
        Ok(())
    }
}
