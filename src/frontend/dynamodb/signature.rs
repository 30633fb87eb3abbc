//! Logs a client in by the AWS Signature Version 4 of its request. The access key is the id of a token, and the secret key is the token.
//!
//! Rules:
//! 1. A node without a cluster key accepts any signature, or none.
//! 2. SDKs can't send unsigned requests. So an access key that does not look like the id of a token counts as no login, and the
//!    caller is who its connection has shown it to be. That keeps programs working while logins are optional.
//! 3. A signature must cover the body, the host and the operation, and be at most 15 minutes off. Any region is accepted.
//! 4. Only the comparison needs the body. Everything else is checked before the body is read.

use std::time::Duration;

use axum::http::{HeaderMap, header};
use bytes::Bytes;

use super::call::parsing;
use super::cors::Origins;
use super::error::{ApiError, ErrorType};
use crate::api::guard::Guard;
use crate::net::tls::sigv4::{self, ALGORITHM};
use crate::ring::access::SigningKey;
use crate::security::login::{Caller, Credential, Mode, NoLogin, Transport};
use crate::types::ids::TokenId;
use crate::types::policy::check_name;
use crate::types::time::{WallMs, WallRange, millis};

pub const TARGET: &str = "x-amz-target";
const DATE: &str = "x-amz-date";
const CLOCKS_APART: Duration = Duration::from_secs(15 * 60);
const DEFAULT_REGION: &str = "us-east-1";

/// The parts of the header `Authorization`.
#[derive(Clone, Copy)]
struct Authorization<'a> {
    access_key: &'a str,
    /// Like `20260101/us-east-1/dynamodb/aws4_request`.
    scope: &'a str,
    /// With semicolons between them.
    signed_headers: &'a str,
    signature: &'a str,
}

/// Who a request says that it is from.
pub struct Claim<'a> {
    caller: Caller,
    headers: &'a HeaderMap,
    authorization: Option<Authorization<'a>>,
    /// Set if the signature must be checked.
    key: Option<SigningKey>,
}

/// The text of a header. It is empty if the header is missing, or is not ASCII.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// A time as `X-Amz-Date` has it, such as `20260131T235959Z`. These texts sort like their times.
fn amz_date(time: WallMs) -> String {
    WallMs(time.0 / 1_000 * 1_000).utc().replace(['-', ':'], "").replace(".000", "")
}

fn refuse(guard: &Guard, caller: &Caller, problem: &'static str) -> ApiError {
    ErrorType::InvalidSignature.with(guard.refuse_login(caller, &NoLogin::BadSignature(problem)).problem())
}

impl<'a> Authorization<'a> {
    fn parse(header: &'a str) -> Option<Authorization<'a>> {
        let parts = header.strip_prefix(ALGORITHM)?;
        let part = |name: &str| parts.split(',').find_map(|part| part.trim().strip_prefix(name));
        let (access_key, scope) = part("Credential=")?.split_once('/')?;
        Some(Authorization {
            access_key,
            scope,
            signed_headers: part("SignedHeaders=")?,
            signature: part("Signature=")?,
        })
    }

    fn token_id(&self) -> Option<TokenId> {
        self.access_key.parse().ok().filter(|id: &TokenId| id.to_string() == self.access_key)
    }

    /// Rule 3.
    fn check(&self, date: &str, now: WallRange) -> Result<(), &'static str> {
        let names = Vec::from_iter(self.signed_headers.split(';'));
        // A name that came many times would multiply the bytes to hash.
        if !names.contains(&"host") || !names.contains(&TARGET) || !names.is_sorted_by(|a, b| a < b) {
            return Err("SignedHeaders must be sorted, and must include host and x-amz-target");
        }
        // While the time is in doubt, the node believes the earlier clock, and the client may agree with the later one.
        let earliest = amz_date(WallMs(now.believed.0.saturating_sub(millis(CLOCKS_APART))));
        let latest = amz_date(WallMs(now.latest.0 + millis(CLOCKS_APART)));
        if date.len() != latest.len() || date < earliest.as_str() || date > latest.as_str() {
            // SDKs look for the first two words, and then correct their clock by the header `Date` of the answer.
            return Err(
                "Signature expired or not yet current: X-Amz-Date is over 15 minutes from the node's clock",
            );
        }
        match Vec::from_iter(self.scope.split('/'))[..] {
            [day, _, "dynamodb", "aws4_request"] if date.split('T').next() == Some(day) => Ok(()),
            _ => Err("Credential must be KEY/DATE/REGION/dynamodb/aws4_request, with the day of X-Amz-Date"),
        }
    }

    /// The text whose hash is signed. The port accepts only `POST /`.
    fn canonical_request(&self, headers: &HeaderMap, body_hash: &str) -> String {
        let mut request = "POST\n/\n\n".to_owned();
        for name in self.signed_headers.split(';') {
            let values = headers.get_all(name).iter().map(|value| {
                Vec::from_iter(String::from_utf8_lossy(value.as_bytes()).split_ascii_whitespace()).join(" ")
            });
            request += &format!("{name}:{}\n", Vec::from_iter(values).join(","));
        }
        format!("{request}\n{}\n{body_hash}", self.signed_headers)
    }
}

impl<'a> Claim<'a> {
    /// `connection` is what the caller has shown in the TLS handshake.
    pub fn of(
        guard: &Guard,
        origins: &Origins,
        connection: &Caller,
        headers: &'a HeaderMap,
    ) -> Result<Claim<'a>, ApiError> {
        if connection.transport == Transport::Forbidden {
            // This is for the audit log. Its own text has advice for other clients.
            guard.refuse_login(connection, &NoLogin::PlainText);
            let text = "This node requires TLS: use an https endpoint, and trust the cluster's ca.pem, as with AWS_CA_BUNDLE";
            return Err(ErrorType::UnrecognizedClient.with(text));
        }
        let authorization = Authorization::parse(text(headers, header::AUTHORIZATION.as_str()));
        let mut claim = Claim { caller: connection.clone(), headers, authorization, key: None };
        let map = guard.map();
        if guard.mode != Mode::Off
            && let Some(authorization) = authorization
            && let Some(id) = authorization.token_id()
        {
            let found = map.access.signing_keys.iter().find(|(hash, _)| map.access.tokens[*hash].id == id);
            let (hash, key) =
                found.ok_or_else(|| guard.refuse_login(connection, &NoLogin::UnknownAccessKey))?;
            let checked = authorization.check(text(headers, DATE), (guard.now)());
            checked.map_err(|problem| refuse(guard, connection, problem))?;
            claim.caller.credential = Credential::Token(*hash);
            claim.key = Some(*key);
            return Ok(claim);
        }
        claim.check_login(guard)?;
        // Without this check, any web site could use the port through its visitors.
        if origins.is_foreign(headers) {
            return Err(
                ErrorType::AccessDenied.with("A request from a browser needs a secure cluster and a token, or its origin in dynamodb.cors_origins")
            );
        }
        Ok(claim)
    }

    fn check_login(&self, guard: &Guard) -> Result<(), ApiError> {
        let why = match guard.identify(&guard.map(), &self.caller) {
            Ok(_) => return Ok(()),
            Err(NoLogin::Missing) => NoLogin::UnknownAccessKey,
            Err(why) => why,
        };
        Err(guard.refuse_login(&self.caller, &why).into())
    }

    /// Whether the caller is known only after the body has been read.
    pub fn is_unproven(&self) -> bool {
        self.key.is_some()
    }

    pub fn region(&self) -> &'a str {
        let region = self.authorization.and_then(|authorization| authorization.scope.split('/').nth(1));
        region.filter(|region| check_name("region", region).is_ok()).unwrap_or(DEFAULT_REGION)
    }

    /// Returns the caller, if the claim is true.
    pub async fn verify(self, guard: &Guard, body: Bytes) -> Result<Caller, ApiError> {
        let Some((key, authorization)) = self.key.zip(self.authorization) else { return Ok(self.caller) };
        let Authorization { scope, signature, .. } = authorization;
        let body_hash = parsing(body.len(), move || sigv4::sha256_hex(&body)).await;
        let request = authorization.canonical_request(self.headers, &body_hash);
        if !sigv4::verify(&key, text(self.headers, DATE), scope, request.as_bytes(), signature) {
            let problem = "it does not match the request. The secret key must be the whole token, and a proxy must keep the header Host";
            return Err(refuse(guard, &self.caller, problem));
        }
        self.check_login(guard)?;
        Ok(self.caller)
    }
}
