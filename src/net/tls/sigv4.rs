//! The cryptography of AWS Signature Version 4, with which DynamoDB clients log in.
//!
//! A signature begins with an HMAC whose key is `AWS4` and the secret. HMAC replaces a key of over 64 bytes by its SHA-256, and a
//! token is longer than that. So the nodes need only this digest, which is no login for the other ports.

use ring::{digest, hmac};

use crate::ring::access::SigningKey;
use crate::security::token::Secret;

/// The first word of the header `Authorization`, and the first line of what is signed.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest::digest(&digest::SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub fn sha256_hex(bytes: &[u8]) -> String {
    blake3::Hash::from_bytes(sha256(bytes)).to_string()
}

pub fn signing_key(token: &Secret) -> SigningKey {
    SigningKey(sha256(format!("AWS4{}", token.clone().reveal()).as_bytes()))
}

/// Compares in constant time. `time` is the header `X-Amz-Date`, `scope` is like `20260101/us-east-1/dynamodb/aws4_request`, and
/// `signature` has 64 hex digits.
pub fn verify(key: &SigningKey, time: &str, scope: &str, canonical_request: &[u8], signature: &str) -> bool {
    let Ok(signature) = blake3::Hash::from_hex(signature) else { return false };
    let mut key = hmac::Key::new(hmac::HMAC_SHA256, &key.0);
    for part in scope.split('/') {
        key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
    }
    let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256_hex(canonical_request));
    hmac::verify(&key, signed.as_bytes(), signature.as_bytes()).is_ok()
}
