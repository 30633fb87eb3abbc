//! A register in an item. The field `:by` of a write names its operation.
//!
//! Each delete has a condition on the value. The search for an order has no stamps here, and could not place a delete that changes
//! nothing.

use rand::RngExt as _;
use serde_json::{Value, json};

use super::table::{self, request_for, value_of};
use crate::checker::cas::{Purpose, Share};
use crate::checker::{Checker, Convergence};
use crate::client::Answer;
use crate::client::dynamodb::{CONDITION_FAILED, error_type};
use crate::client::table::item;
use crate::edn::Edn;
use crate::workload::cas::{next_tick, reads::read_replicas};
use crate::workload::keys::Keys;
use crate::workload::settings::{Settings, Work, Workload};
use crate::workload::worker::{Worker, digits};

pub struct Register;

/// What a write requires of the item.
#[derive(Clone, Copy)]
enum Expected {
    Anything,
    Absent,
    Value(u64),
}

impl Expected {
    /// Adds the condition to a request, and returns it as a field for the history.
    fn add_to(self, request: &mut Value) -> (&'static str, Edn) {
        request["ReturnValuesOnConditionCheckFailure"] = json!("ALL_OLD");
        match self {
            Expected::Anything => ("if-absent", false.into()),
            Expected::Absent => {
                request["ConditionExpression"] = json!("attribute_not_exists(id)");
                ("if-absent", true.into())
            }
            Expected::Value(old) => {
                request["ConditionExpression"] = json!("digits = :old");
                request["ExpressionAttributeValues"][":old"] = attribute(old);
                ("if-value", old.into())
            }
        }
    }
}

fn attribute(value: u64) -> Value {
    json!({"S": String::from_utf8_lossy(&digits(value))})
}

/// The value of the item in a reply, as the history has it.
fn found(reply: &Value) -> Edn {
    reply.get("Item").map_or(Edn::Nil, |item| value_of(item).into())
}

/// Returns the condition that the item is unchanged, if there was an answer.
async fn read(worker: &mut Worker, key: u64) -> Option<Expected> {
    worker.invoke("read", key, Edn::Nil, &[]);
    let request = request_for(worker, key);
    match worker.dynamodb("GetItem", request).await {
        Answer::Ok(reply) => {
            worker.complete("read", key, found(&reply), &Answer::Ok(()), &[]);
            Some(reply.get("Item").map_or(Expected::Absent, |item| Expected::Value(value_of(item))))
        }
        Answer::Fail(why) | Answer::Info(why) => {
            worker.complete("read", key, Edn::Nil, &Answer::<()>::Fail(why), &[]);
            None
        }
    }
}

async fn write(worker: &mut Worker, key: u64, expected: Expected) {
    let new = worker.new_value();
    let mut request = request_for(worker, key);
    let is_delete = matches!(expected, Expected::Value(_)) && worker.rng.random_bool(0.3);
    let operation = if is_delete {
        "DeleteItem"
    } else if worker.rng.random_bool(0.5) {
        request["UpdateExpression"] = json!("SET digits = :new");
        request["ExpressionAttributeValues"][":new"] = attribute(new);
        "UpdateItem"
    } else {
        request = json!({"Item": item(&worker.params(key, None).key, &digits(new))});
        "PutItem"
    };
    let condition = expected.add_to(&mut request);

    let (f, value) = if is_delete { ("delete", Edn::Nil) } else { ("write", Edn::from(new)) };
    worker.invoke(f, key, value.clone(), &[condition, ("by", operation.into())]);
    let answer = worker.dynamodb(operation, request).await;
    let fields = match &answer {
        Answer::Ok(reply) if error_type(reply) == Some(CONDITION_FAILED) => {
            vec![("applied", false.into()), ("found", found(reply))]
        }
        Answer::Ok(_) => vec![("applied", true.into())],
        Answer::Fail(_) | Answer::Info(_) => Vec::new(),
    };
    worker.complete(f, key, value, &answer, &fields);
}

impl Workload for Register {
    fn settings(&self) -> Settings {
        let about = "DynamoDB: gets, and writes with and without conditions";
        table::settings("dynamodb", about, Keys::new(3, 20, 120), &[])
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            next_tick().await;
            match worker.rng.random_range(0..10) {
                0..2 => _ = read(worker, key).await,
                2..4 => write(worker, key, Expected::Anything).await,
                4 => write(worker, key, Expected::Absent).await,
                _ => {
                    if let Some(unchanged) = read(worker, key).await {
                        write(worker, key, unchanged).await;
                    }
                }
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            worker.go(node);
            read_replicas(worker, key).await;
            read(worker, key).await.is_some()
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        let linearizable = Share { purpose: Purpose::Register, among: &[Purpose::Register] };
        vec![Box::new(Convergence), Box::new(linearizable)]
    }
}
