//! `/v1/KEYSPACE:indexes`: lists, creates and drops indexes. No name of a keyspace has a colon.

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};

use super::answer;
use super::call::HttpCall;
use crate::api::ChangeKeyspaceError;
use crate::frontend::grpc::index::info;
use crate::frontend::http::problem::Problem;
use crate::frontend::http::query::percent_decoded;
use crate::report::indexes::to_json;
use crate::ring::modes::IndexChange;
use crate::text::escape;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::index::Index;

pub const SUFFIX: &str = ":indexes";
pub const LIST_PARAMETERS: &[&str] = &["builds"];
pub const CREATE_PARAMETERS: &[&str] = &["field", "number", "per_key"];

pub async fn list(call: HttpCall) -> Result<Response, Problem> {
    let with_builds = call.query.flag("builds")?.unwrap_or(false);
    let admitted = call.admit(None)?;
    let views = call.node.list_indexes(&call.caller, &call.keyspace, with_builds).await?;
    let json = escape::to_json(&to_json(&Vec::from_iter(views.into_iter().map(info))));
    Ok(answer::unread("application/json", [json, b"\n".into()].concat().into(), admitted))
}

pub async fn create(call: HttpCall, in_path: &str) -> Result<Response, Problem> {
    let field =
        call.query.text("field")?.ok_or_else(|| Invalid::new("field", "must be given as a parameter"))?;
    let index = Index {
        name: name(in_path)?,
        field: field.into(),
        is_number: call.query.flag("number")?.unwrap_or(false),
        is_per_key: call.query.flag("per_key")?.unwrap_or(false),
        attributes: None,
    };
    change(call, IndexChange::Create(index)).await
}

pub async fn drop(call: HttpCall, in_path: &str) -> Result<Response, Problem> {
    change(call, IndexChange::Drop(name(in_path)?)).await
}

fn name(in_path: &str) -> Result<String, Invalid> {
    Ok(String::from_utf8_lossy(&percent_decoded("name", in_path)?).into_owned())
}

async fn change(call: HttpCall, change: IndexChange) -> Result<Response, Problem> {
    let _admitted = call.admit(None)?;
    let task =
        tokio::spawn(async move { call.node.change_index(&call.caller, &call.keyspace, change).await });
    match answer::of_task(task).await? {
        Ok(_) => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(ChangeKeyspaceError::Invalid(invalid)) => Err(invalid.into()),
        Err(ChangeKeyspaceError::Unknown(name)) => Err(Failure::early(Cause::UnknownKeyspace(name)).into()),
        Err(ChangeKeyspaceError::Conflict(text)) => Err(Problem::new(StatusCode::CONFLICT, text)),
        Err(ChangeKeyspaceError::Failed(failure)) => Err(failure.into()),
    }
}
