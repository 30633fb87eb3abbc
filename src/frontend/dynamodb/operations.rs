//! All operations: how each is parsed and run, or why it is refused.

use super::answer::Answer;
use super::call::Call;
use super::error::{ApiError, ErrorType};
use super::fields::{Field, Fields};
use super::items::batch_get::BatchGet;
use super::items::batch_write::BatchWrite;
use super::items::get::GetItem;
use super::items::transact_get::TransactGet;
use super::items::transact_write::TransactWrite;
use super::items::write::WriteItem;
use super::partiql::{BatchExecute, Execute, ExecuteTransaction};
use super::search::Search;
use super::streams::describe::DescribeStream;
use super::streams::iterator::GetShardIterator;
use super::streams::list::ListStreams;
use super::streams::records::GetRecords;
use super::tables::create::CreateTable;
use super::tables::list::ListTables;
use super::tables::recovery::{self, RecoveryChange};
use super::tables::restore::RestoreTable;
use super::tables::tags::{self, TagChange};
use super::tables::time_to_live::{self, TtlChange};
use super::tables::update::UpdateTable;
use super::tables::{change, constant, description};
use crate::dynamodb::error::{BadInput, echo};
use crate::frontend::admission::Reads;
use crate::net::transport::BoxFuture;

const TARGET_PREFIX: &str = "DynamoDB_20120810.";
/// Amazon serves Streams at another address, but signatures name the same service.
const STREAMS_PREFIX: &str = "DynamoDBStreams_20120810.";

type Running = BoxFuture<'static, Result<Answer, ApiError>>;
type Read = fn(&mut Fields<'_>) -> Result<Request, BadInput>;

/// A request that is valid as far as can be told without its table.
pub struct Request {
    run: Box<dyn FnOnce(Call) -> Running + Send>,
    /// Set if it has statements, and they only read. The operation does not tell that.
    pub(super) reads: Option<Reads>,
}

pub struct Operation {
    pub name: &'static str,
    /// What the header `X-Amz-Target` has before the name.
    prefix: &'static str,
    /// Set if the operation only reads items.
    pub(super) reads: Option<Reads>,
    read: Read,
}

const fn operation(name: &'static str, read: Read) -> Operation {
    Operation { name, prefix: TARGET_PREFIX, reads: None, read }
}

const fn reading(name: &'static str, reads: Reads, read: Read) -> Operation {
    Operation { name, prefix: TARGET_PREFIX, reads: Some(reads), read }
}

const fn of_streams(operation: Operation) -> Operation {
    Operation { prefix: STREAMS_PREFIX, ..operation }
}

/// Binds the parameters of a request to the function that runs it.
fn request<T: Send + 'static, F>(
    parsed: Result<T, BadInput>,
    run: fn(T, Call) -> F,
) -> Result<Request, BadInput>
where
    F: Future<Output = Result<Answer, ApiError>> + Send + 'static,
{
    let parameters = parsed?;
    Ok(Request { run: Box::new(move |call| Box::pin(run(parameters, call))), reads: None })
}

/// Does the same as [`request`] for an operation of PartiQL.
fn statements<T: Send + 'static, F>(
    parsed: Result<T, BadInput>,
    reads: fn(&T) -> Option<Reads>,
    run: fn(T, Call) -> F,
) -> Result<Request, BadInput>
where
    F: Future<Output = Result<Answer, ApiError>> + Send + 'static,
{
    let reads = parsed.as_ref().ok().and_then(reads);
    Ok(Request { reads, ..request(parsed, run)? })
}

pub static OPERATIONS: [Operation; 32] = [
    reading("GetItem", Reads::Get, |fields| request(GetItem::read(fields), GetItem::run)),
    operation("PutItem", |fields| request(WriteItem::put(fields), WriteItem::run)),
    operation("UpdateItem", |fields| request(WriteItem::update(fields), WriteItem::run)),
    operation("DeleteItem", |fields| request(WriteItem::delete(fields), WriteItem::run)),
    reading("Query", Reads::Scan, |fields| request(Search::query(fields), Search::run)),
    reading("Scan", Reads::Scan, |fields| request(Search::scan(fields), Search::run)),
    reading("BatchGetItem", Reads::Batch, |fields| request(BatchGet::read(fields), BatchGet::run)),
    operation("BatchWriteItem", |fields| request(BatchWrite::read(fields), BatchWrite::run)),
    reading("TransactGetItems", Reads::Batch, |fields| request(TransactGet::read(fields), TransactGet::run)),
    operation("TransactWriteItems", |fields| request(TransactWrite::read(fields), TransactWrite::run)),
    operation("ExecuteStatement", |fields| statements(Execute::read(fields), Execute::reads, Execute::run)),
    operation("BatchExecuteStatement", |fields| {
        statements(BatchExecute::read(fields), BatchExecute::reads, BatchExecute::run)
    }),
    operation("ExecuteTransaction", |fields| {
        statements(ExecuteTransaction::read(fields), ExecuteTransaction::reads, ExecuteTransaction::run)
    }),
    operation("CreateTable", |fields| request(CreateTable::read(fields), CreateTable::run)),
    operation("DescribeTable", |fields| request(fields.table_name(), description::describe)),
    operation("UpdateTable", |fields| request(UpdateTable::read(fields), UpdateTable::run)),
    operation("DeleteTable", |fields| request(fields.table_name(), change::delete)),
    operation("ListTables", |fields| request(ListTables::read(fields), ListTables::run)),
    operation("UpdateTimeToLive", |fields| request(TtlChange::read(fields), TtlChange::run)),
    operation("DescribeTimeToLive", |fields| request(fields.table_name(), time_to_live::describe)),
    operation("TagResource", |fields| request(TagChange::tag(fields), TagChange::run)),
    operation("UntagResource", |fields| request(TagChange::untag(fields), TagChange::run)),
    operation("ListTagsOfResource", |fields| request(tags::listed(fields), tags::list)),
    operation("DescribeContinuousBackups", |fields| request(fields.table_name(), recovery::describe)),
    operation("UpdateContinuousBackups", |fields| request(RecoveryChange::read(fields), RecoveryChange::run)),
    operation("RestoreTableToPointInTime", |fields| request(RestoreTable::read(fields), RestoreTable::run)),
    operation("DescribeLimits", |_| request(Ok(()), constant::limits)),
    operation("DescribeEndpoints", |_| request(Ok(()), constant::endpoints)),
    of_streams(operation("ListStreams", |fields| request(ListStreams::read(fields), ListStreams::run))),
    of_streams(operation("DescribeStream", |fields| {
        request(DescribeStream::read(fields), DescribeStream::run)
    })),
    of_streams(operation("GetShardIterator", |fields| {
        request(GetShardIterator::read(fields), GetShardIterator::run)
    })),
    of_streams(reading("GetRecords", Reads::Scan, |fields| {
        request(GetRecords::read(fields), GetRecords::run)
    })),
];

/// What to use in place of the operations that are left out, by a word in their names. The first match counts.
const ADVICE: [(&[&str], &str); 6] = [
    (&["Kinesis"], "give the table a StreamSpecification, and read it through DynamoDB Streams on this port"),
    (&["Backup", "Restore"], "use `quoral backup create` and `quoral backup restore`"),
    (&["Export", "Import"], "use `quoral dump` and `quoral load --dynamodb`"),
    (&["GlobalTable", "Replica"], "a table lives in one cluster, whose nodes may be in several zones"),
    (&["Policy"], "in a cluster with a key, `quoral user grant` gives rights on a table"),
    (&["Insights"], "`quoral top` shows the busiest keys"),
];

impl Operation {
    /// Finds the operation that the header `X-Amz-Target` names.
    pub fn of_target(target: &str) -> Result<&'static Operation, ApiError> {
        let is_named = |operation: &&Operation| target.strip_suffix(operation.name) == Some(operation.prefix);
        if let Some(operation) = OPERATIONS.iter().find(is_named) {
            return Ok(operation);
        }
        let advice = ADVICE.iter().find(|(words, _)| words.iter().any(|word| target.contains(word)));
        let advice = advice.map_or("docs/dynamodb.md lists the operations", |(_, advice)| advice);
        let name = echo(target.strip_prefix(TARGET_PREFIX).unwrap_or(target));
        Err(ErrorType::UnknownOperation
            .with(format!("Quoral does not support the operation {name:?}: {advice}")))
    }

    /// `is_strict` is the setting `dynamodb.strict`.
    pub fn parse(&self, body: &[u8], is_strict: bool) -> Result<Request, BadInput> {
        Field::body(body)?.with_strictness(is_strict).object(self.read)
    }
}

impl Request {
    pub(super) fn run(self, call: Call) -> Running {
        (self.run)(call)
    }
}
