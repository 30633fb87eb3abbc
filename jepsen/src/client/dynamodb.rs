//! A client of the DynamoDB port, which speaks HTTP/1.1 and sends each request once. An SDK would repeat requests.
//!
//! 1. `ServiceUnavailable`, `ThrottlingException`, and a connection that could not be opened, mean that a request had no effect.
//!    So does an expired signature, because a nemesis may move the clock of a node by hours.
//! 2. After the status 500, a timeout or a broken connection the outcome is unknown.
//! 3. A failed condition is an answer like a success, because it tells what the item holds.
//! 4. No fault explains any other error. It is noted as a surprise, which makes the run invalid.

use std::io;
use std::time::SystemTime;

use chrono::{DateTime, Utc};
use ring::{digest, hmac};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::Instant;

use super::Params;
use super::answer::{Answer, PATIENCE};
use super::servers::{Connection, Connections, Servers, before};

/// The error of a write whose condition does not hold.
pub const CONDITION_FAILED: &str = "ConditionalCheckFailedException";

struct Response {
    status: u16,
    body: Vec<u8>,
    closes_connection: bool,
}

/// The type of the error in a reply, if it has one.
pub fn error_type(reply: &Value) -> Option<&str> {
    reply["__type"].as_str()?.rsplit('#').next()
}

impl Servers {
    /// Sends a request about the table `params.keyspace`, and returns the JSON of the reply.
    pub async fn dynamodb(
        &self,
        connections: &mut Connections,
        node: usize,
        params: &Params,
        operation: &str,
        mut request: Value,
    ) -> Answer<Value> {
        let end = Instant::now() + params.timeout + PATIENCE;
        let opened = match connections.0.remove(&node) {
            Some(connection) => Ok(connection),
            None => before(end, self.connect(node)).await,
        };
        let mut connection = match opened {
            Ok(connection) => connection,
            Err(error) => return Answer::Fail(format!("not sent: {error}")),
        };
        request["TableName"] = json!(params.keyspace);
        let message = self.http_request(node, operation, &request.to_string());
        let response = match before(end, exchange(&mut connection, &message)).await {
            Ok(response) => response,
            Err(error) => return Answer::Info(error.to_string()),
        };
        if !response.closes_connection {
            connections.0.insert(node, connection);
        }
        self.outcome(node, response.status, &response.body)
    }

    /// Whether a node says that the table is ready for use.
    pub async fn is_table_active(&self, node: usize, params: &Params) -> bool {
        let answer =
            self.dynamodb(&mut Connections::default(), node, params, "DescribeTable", json!({})).await;
        matches!(answer, Answer::Ok(reply) if reply["Table"]["TableStatus"] == "ACTIVE")
    }

    fn outcome(&self, node: usize, status: u16, body: &[u8]) -> Answer<Value> {
        let reply: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = reply["message"].as_str().unwrap_or_default();
        let why = |kind: &str| format!("{kind}: {message}");
        match (status, error_type(&reply)) {
            (200, None) | (400, Some(CONDITION_FAILED)) if reply.is_object() => Answer::Ok(reply),
            (503, Some(kind @ "ServiceUnavailable")) | (400, Some(kind @ "ThrottlingException")) => {
                Answer::Fail(why(kind))
            }
            (400, Some(kind @ "InvalidSignatureException")) if message.contains("Signature expired") => {
                Answer::Fail(why(kind))
            }
            (500, Some(kind)) => Answer::Info(why(kind)),
            _ => self.surprise(node, &format!("{status} {}", String::from_utf8_lossy(body))),
        }
    }

    fn http_request(&self, node: usize, operation: &str, body: &str) -> String {
        let date = DateTime::<Utc>::from(SystemTime::now()).format("%Y%m%dT%H%M%SZ").to_string();
        let mut headers = vec![
            format!("host:{}", self.addresses[node]),
            format!("x-amz-date:{date}"),
            format!("x-amz-target:DynamoDB_20120810.{operation}"),
        ];
        if let Some(token) = self.token() {
            headers.push(format!("authorization:{}", authorization(token, &date, &headers, body)));
        }
        headers.push("content-type:application/x-amz-json-1.0".into());
        headers.push(format!("content-length:{}", body.len()));
        format!("POST / HTTP/1.1\r\n{}\r\n\r\n{body}", headers.join("\r\n"))
    }
}

fn hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat()
}

/// Signs a request with AWS Signature Version 4. `headers` must be sorted, and have names in lower case.
fn authorization(token: &str, date: &str, headers: &[String], body: &str) -> String {
    const ALGORITHM: &str = "AWS4-HMAC-SHA256";
    let hash = |text: &str| hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };

    let names = Vec::from_iter(headers.iter().filter_map(|header| header.split(':').next())).join(";");
    let request = format!("POST\n/\n\n{}\n\n{names}\n{}", headers.join("\n"), hash(body));
    let day = date.split('T').next().unwrap_or_default();
    let scope = format!("{day}/us-east-1/dynamodb/aws4_request");
    let key = scope.split('/').fold(format!("AWS4{token}").into_bytes(), sign);
    let signature = hex(&sign(key, &format!("{ALGORITHM}\n{date}\n{scope}\n{}", hash(&request))));
    let token_id = token.split('_').nth(1).unwrap_or_default();
    format!("{ALGORITHM} Credential={token_id}/{scope}, SignedHeaders={names}, Signature={signature}")
}

/// A response without a status or a length gets 0 for it, and so becomes a surprise.
async fn exchange(connection: &mut Connection, request: &str) -> io::Result<Response> {
    connection.write_all(request.as_bytes()).await?;
    connection.flush().await?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    head.make_ascii_lowercase();
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    connection.read_exact(&mut body).await?;
    Ok(Response { status, body, closes_connection: head.contains("\nconnection: close") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_a_failure_an_unknown_outcome_or_a_surprise() {
        let servers = Servers::default();
        let outcome = |status, kind: &str| {
            let body = json!({"__type": format!("prefix#{kind}")}).to_string();
            servers.outcome(0, status, body.as_bytes())
        };
        assert!(matches!(outcome(400, CONDITION_FAILED), Answer::Ok(_)));
        assert!(matches!(outcome(400, "ThrottlingException"), Answer::Fail(_)));
        assert!(matches!(outcome(503, "ServiceUnavailable"), Answer::Fail(_)));
        assert!(matches!(outcome(500, "InternalServerError"), Answer::Info(_)));
        assert!(servers.surprises().is_empty());

        assert!(matches!(outcome(400, "ResourceNotFoundException"), Answer::Info(_)));
        assert!(matches!(servers.outcome(0, 200, b""), Answer::Info(_)));
        assert_eq!(servers.surprises().len(), 2);
    }
}
