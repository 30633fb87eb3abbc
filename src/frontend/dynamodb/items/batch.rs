//! What the two batch operations share. A batch is not atomic: items that fail come back as unprocessed, unless all have failed.

use std::collections::BTreeSet;

use crate::api::touch::KeyRequest;
use crate::api::valid::Valid;
use crate::dynamodb::error::BadInput;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::{Field, Fields, table_name};
use crate::types::key::Key;

/// One entry of `RequestItems`.
pub struct TablePart<T> {
    /// The name or the ARN, which the answer repeats.
    pub given: String,
    pub name: String,
    pub requests: T,
}

/// Reads `RequestItems`, which may have `most` tables.
pub fn table_parts<'a>(
    fields: &mut Fields<'a>,
    operation: &str,
    most: usize,
) -> Result<Vec<TablePart<Field<'a>>>, BadInput> {
    let mut parts: Vec<TablePart<Field<'a>>> = Vec::new();
    for (given, requests) in fields.required("RequestItems")?.entries(most)? {
        let name = table_name(&given)?;
        if parts.iter().any(|part| part.name == name) {
            return Err(BadInput::parameter(format!("RequestItems has the table {name} twice")));
        }
        parts.push(TablePart { given, name, requests });
    }
    if parts.is_empty() {
        return Err(BadInput::new(format!("The requestItems parameter is required for {operation}")));
    }
    Ok(parts)
}

pub fn too_many(operation: &str) -> BadInput {
    BadInput::new(format!("Too many items requested for the {operation} call"))
}

/// Checks the requests for one table before any is sent. A missing right must fail the batch, because a client would repeat an
/// unprocessed item for ever.
pub fn check<R: KeyRequest + Clone>(
    call: &Call,
    requests: &[Valid<R>],
    key: fn(&R) -> &Key,
) -> Result<(), ApiError> {
    let mut keys = BTreeSet::new();
    for request in requests {
        if !keys.insert(key(request)) {
            return Err(BadInput::new("Provided list of item keys contains duplicates").into());
        }
        call.node.guard().permit_again(&call.caller, request.clone())?;
    }
    Ok(())
}

/// Counts how the items of a batch have ended.
#[derive(Default)]
pub struct Tally {
    has_success: bool,
    error: Option<ApiError>,
}

impl Tally {
    pub fn note<T>(&mut self, result: Result<T, ApiError>) -> Option<T> {
        match result {
            Ok(done) => {
                self.has_success = true;
                Some(done)
            }
            Err(error) => {
                // Any other error would say that nothing was applied.
                if self.error.is_none() || error.kind == ErrorType::InternalServerError {
                    self.error = Some(error);
                }
                None
            }
        }
    }

    /// Fails if no item has succeeded.
    pub fn finish(self) -> Result<(), ApiError> {
        match self.error {
            Some(error) if !self.has_success => Err(error),
            _ => Ok(()),
        }
    }
}
