//! Turns tonic's own errors about unreadable messages into the errors that the API promises to clients.
//!
//! A request that is too large, incomplete or not a valid message never reaches a handler. tonic refuses it
//! with `OUT_OF_RANGE` or `INTERNAL`, and without a detail. A client could not distinguish this from a broken
//! server that may have applied the request.
//!
//! Only such errors are changed. The error of a handler has a detail, and stays as it is.

use tonic::body::Body;
use tonic::codegen::http::Response;
use tonic::{Code, Status};

use super::convert;
use crate::types::error::{Failure, Invalid};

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
    // The decoder names the field if a batch has too many items (`proto/src/codec.rs`).
    let invalid = match status.message().strip_prefix("items: ") {
        Some(problem) => Invalid::new("items", problem),
        None => Invalid::new("message", format!("can't be decoded: {}", status.message())),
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
