//! Turns tonic's own errors about unreadable messages into the errors that the API promises to clients.
//!
//! A request that is too large, incomplete or not a valid message never reaches a handler. tonic refuses it
//! with `OUT_OF_RANGE` or `INTERNAL`, and without a detail. A client could not distinguish this from a broken
//! server that may have applied the request.
//!
//! Only such errors are changed. The error of a handler has a detail, and stays as it is.
//!
//! A request that is no gRPC call at all gets an HTTP error, because its sender would take gRPC's status 200 for a success.

use tonic::body::Body;
use tonic::codegen::http::header::{ALLOW, CONTENT_TYPE};
use tonic::codegen::http::{HeaderValue, Method, Request, Response, StatusCode};
use tonic::{Code, Status};

use super::convert;
use crate::proto::LongList;
use crate::types::error::{Failure, Invalid};

/// The answer to a request that is no gRPC call. Returns `None` if it is one.
pub fn not_grpc<B>(request: &Request<B>) -> Option<Response<()>> {
    let content_type = request.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    // A format (`+proto`) or parameters may follow. `application/grpc-web` is another protocol.
    let media_type = content_type.split(|byte| matches!(byte, b'+' | b';' | b' ')).next().unwrap_or_default();
    let (status, invalid) = if !media_type.eq_ignore_ascii_case(b"application/grpc") {
        (StatusCode::UNSUPPORTED_MEDIA_TYPE, Invalid::new("content-type", "must be application/grpc"))
    } else if request.method() != Method::POST {
        (StatusCode::METHOD_NOT_ALLOWED, Invalid::new(":method", "must be POST"))
    } else {
        return None;
    };
    let mut response = convert::status(&invalid.into()).into_http::<()>();
    *response.status_mut() = status;
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
    Some(response)
}

/// Replaces tonic's error about a message by `INVALID_ARGUMENT` with `applied = NO`. Returns any other answer
/// unchanged.
pub fn as_invalid(response: Response<Body>) -> Response<Body> {
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    let is_of_decoding = matches!(status.code(), Code::OutOfRange | Code::Internal);
    if !is_of_decoding || !status.details().is_empty() {
        return response;
    }
    refusal(&status).into_http()
}

/// Makes the error for a message on a stream that can't be decoded: `INVALID_ARGUMENT` with `applied = NO`.
/// For streams, tonic itself sends no answer.
pub fn refusal(status: &Status) -> Status {
    let invalid = match LongList::of_status(status) {
        Some(list) if list.field == "items" => Invalid::new("items", list.problem()),
        _ => Invalid::new("message", format!("can't be decoded: {}", status.message())),
    };
    convert::status(&Failure::from(invalid))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::error::Cause;

    #[test]
    fn only_what_no_handler_said_is_changed() {
        let too_large = Status::out_of_range("found 9 bytes, the limit is: 8 bytes");
        let after = |status: Status| Status::from_header_map(as_invalid(status.into_http()).headers());
        let status = after(too_large).expect("an error");
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().contains("limit is: 8 bytes") && !status.details().is_empty(), "{status:?}");
        assert_eq!(after(Status::unimplemented("no such call")).map(|s| s.code()), Some(Code::Unimplemented));
        let of_handler = convert::status(&Failure::early(Cause::Storage("damaged".into())));
        let code = of_handler.code();
        let same = after(of_handler).expect("an error");
        assert_eq!((same.code(), same.message()), (code, "storage: damaged; nothing was applied"));
        assert!(Status::from_header_map(as_invalid(Response::new(Body::default())).headers()).is_none());
    }
}
