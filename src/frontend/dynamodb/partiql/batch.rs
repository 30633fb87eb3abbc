//! `BatchExecuteStatement`. Its statements run at the same time, and each has its own outcome, even one that can't be parsed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::join_all;

use super::source::Source;
use super::statement::{Statement, Verb};
use super::write::Prepared;
use crate::api::GetRequest;
use crate::api::valid::Valid;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::limits::{BATCH_WRITES, MESSAGE_BYTES};
use crate::frontend::admission::Reads;
use crate::frontend::dynamodb::answer::{Answer, Array, CapacityDetail};
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::frontend::dynamodb::fields::{Field, Fields};
use crate::frontend::dynamodb::items::batch::Tally;
use crate::frontend::dynamodb::items::get::{self, GetOptions};
use crate::frontend::dynamodb::items::write::ON_FAILURE;
use crate::types::key::Key;
use crate::types::limits::BATCH_BYTES;

pub struct BatchExecute {
    members: Vec<Result<Member, BadInput>>,
    capacity: Option<CapacityDetail>,
}

struct Member {
    statement: Statement,
    is_consistent: bool,
    item_on_failure: bool,
}

/// A statement that fits its table.
enum Job {
    Get { table: KnownTable, options: GetOptions, request: Box<Valid<GetRequest>> },
    Write(Box<Prepared>),
}

struct Done {
    item: Option<Bytes>,
    units: f64,
}

impl Member {
    /// The outer error fails the batch, and the inner one only this statement. `memory` counts that of all statements.
    fn read(fields: &mut Fields<'_>, memory: &mut usize) -> Result<Result<Member, BadInput>, BadInput> {
        let [on_failure] = fields.choices([ON_FAILURE])?;
        let item_on_failure = on_failure == Some("ALL_OLD");
        let is_consistent = fields.optional("ConsistentRead", Field::flag)?.unwrap_or(false);
        let parsed = Source::read(fields)?.parse();
        *memory += parsed.as_ref().map_or(0, Statement::memory);
        if *memory > BATCH_BYTES {
            return Err(BadInput::new(format!(
                "The conditions and updates of a batch may take {BATCH_BYTES} bytes of memory; send fewer statements"
            )));
        }
        Ok(parsed.map(|statement| Member { statement, is_consistent, item_on_failure }))
    }

    async fn into_job(self, call: &Call, capacity: Option<CapacityDetail>) -> Result<Job, ApiError> {
        let table = call.table(&self.statement.table).await?;
        match self.statement.verb {
            Verb::Write(write) => {
                let prepared = write.prepare(call, &table, self.item_on_failure, capacity.is_some())?;
                Ok(Job::Write(Box::new(prepared)))
            }
            Verb::Select(select) => {
                let Some((key, options)) =
                    select.into_get(&table.schema.key, self.is_consistent, capacity)?
                else {
                    let text = "Select statements within BatchExecuteStatement must specify the primary key in the where clause.";
                    return Err(ErrorType::Validation.with(text));
                };
                options.check(&table.schema)?;
                Ok(Job::Get { request: Box::new(get::request(&table, &key)?), table, options })
            }
        }
    }
}

impl Job {
    fn target(&self) -> (&str, &Key) {
        match self {
            Job::Get { request, .. } => (&request.keyspace, &request.key),
            Job::Write(prepared) => (&prepared.request.keyspace, &prepared.request.key),
        }
    }
}

async fn run_job(job: Result<Job, ApiError>, call: &Call) -> Result<Done, ApiError> {
    match job? {
        Job::Get { table, options, request } => {
            let found = options.get(call, &table, *request).await?;
            Ok(Done { item: found.json, units: found.units })
        }
        Job::Write(prepared) => {
            let written =
                prepared.send(call).await.map_err(|error| counting_earlier_attempts(error, call))?;
            Ok(Done { item: written.attributes, units: written.units })
        }
    }
}

/// The SDK does not repeat one statement of a batch. The program does, as a new call, if it hears that nothing was applied.
fn counting_earlier_attempts(error: ApiError, call: &Call) -> ApiError {
    let is_undecided = matches!(error.kind, ErrorType::Throttling | ErrorType::ServiceUnavailable);
    if is_undecided && call.is_retry {
        let text = "An earlier attempt of this batch may have applied the statement";
        return ErrorType::InternalServerError.with(format!("{text}: {}", error.message));
    }
    error
}

/// The member `Error` of a response. Amazon has no code for an unavailable service, so that has the other one for "try again".
fn error_of(error: &ApiError) -> Answer {
    let code = match error.kind {
        ErrorType::Validation | ErrorType::Serialization => "ValidationError",
        ErrorType::Throttling | ErrorType::ServiceUnavailable => "ThrottlingError",
        ErrorType::UnrecognizedClient => "AccessDenied",
        other => other.name().trim_end_matches("Exception"),
    };
    let mut member = Answer::of("Code", code);
    member.add("Message", error.message.as_str());
    if let Some((name, json)) = &error.detail {
        member.add_json(name, json);
    }
    member
}

/// Fails if all statements have an error after which an SDK would repeat a whole request, perhaps at another node.
fn check_any_decided(outcomes: &[Result<Done, ApiError>]) -> Result<(), ApiError> {
    let mut tally = Tally::default();
    for outcome in outcomes {
        tally.note(match outcome {
            Err(error) if error.kind == ErrorType::Throttling || error.kind.status().is_server_error() => {
                Err(error.clone())
            }
            Ok(_) | Err(_) => Ok(()),
        });
    }
    tally.finish()
}

/// Fails the gets for which the answer has no room. The client may send those again, which is not true of a write.
fn limit_size(outcomes: &mut [Result<Done, ApiError>]) {
    let mut bytes = 0;
    for outcome in outcomes {
        let Ok(Done { item: Some(json), .. }) = outcome else { continue };
        bytes += json.len();
        if bytes > MESSAGE_BYTES {
            *outcome = Err(ErrorType::Throttling.with("The answer is full; send this statement again"));
        }
    }
}

impl BatchExecute {
    pub fn read(fields: &mut Fields<'_>) -> Result<BatchExecute, BadInput> {
        let [capacity] = fields.choices([CapacityDetail::PARAMETER])?;
        let mut memory = 0;
        let members = fields
            .required("Statements")?
            .list(1..=BATCH_WRITES, |field| field.object(|fields| Member::read(fields, &mut memory)))?;
        let batch = BatchExecute { members, capacity: CapacityDetail::of(capacity) };
        if batch.reads().is_some() && !batch.statements().all(Statement::is_select) {
            return Err(BadInput::new(
                "Read and write requests together in the same batch is not supported.",
            ));
        }
        Ok(batch)
    }

    fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.members.iter().flatten().map(|member| &member.statement)
    }

    pub fn reads(&self) -> Option<Reads> {
        self.statements().any(Statement::is_select).then_some(Reads::Batch)
    }

    pub async fn run(self, call: Call) -> Result<Answer, ApiError> {
        let only_reads = self.reads().is_some();
        let mut tables = Vec::new();
        let mut jobs = Vec::new();
        for member in self.members {
            tables.push(member.as_ref().ok().map(|member| member.statement.table.clone()));
            jobs.push(match member {
                Ok(member) => member.into_job(&call, self.capacity).await,
                Err(why) => Err(why.into()),
            });
        }
        let mut targets = BTreeSet::new();
        if !jobs.iter().flatten().all(|job| targets.insert(job.target())) {
            return Err(BadInput::new("Provided list of item keys contains duplicates").into());
        }
        drop(targets);
        let mut outcomes = join_all(jobs.into_iter().map(|job| run_job(job, &call))).await;
        check_any_decided(&outcomes)?;
        if only_reads {
            limit_size(&mut outcomes);
        }
        Ok(report(&tables, &outcomes, self.capacity))
    }
}

/// A statement that can't be parsed has no table.
fn report(
    tables: &[Option<String>],
    outcomes: &[Result<Done, ApiError>],
    capacity: Option<CapacityDetail>,
) -> Answer {
    let mut responses = Array::default();
    let mut consumed: BTreeMap<&str, f64> = BTreeMap::new();
    for (table, outcome) in tables.iter().zip(outcomes) {
        let table = table.as_deref();
        let mut response = table.map_or_else(Answer::default, |table| Answer::of("TableName", table));
        match outcome {
            Ok(Done { item, units }) => {
                *consumed.entry(table.unwrap_or_default()).or_default() += units;
                if let Some(json) = item {
                    response.add_json("Item", json);
                }
            }
            Err(error) => response.add_json("Error", &error_of(error).close()),
        }
        responses.push(&response.close());
    }
    let mut answer = Answer::default();
    answer.add_json("Responses", &responses.close());
    if let Some(detail) = capacity {
        let tables = consumed.into_iter().map(|(table, units)| detail.consumed(table, units));
        answer.add("ConsumedCapacity", Vec::from_iter(tables));
    }
    answer
}
