//! Observes the commands of the Redis port, and the operations of the DynamoDB port.

use quoral::frontend::dynamodb::operations::OPERATIONS;

use super::assert_still_offered;
use crate::redis::{Resp, start};

#[test]
fn redis_commands_stay() {
    let cluster = start(1, "");
    let reply = Resp::to(&cluster.nodes[0]).ask("COMMAND LIST");
    // The first word is the length of the list.
    assert_still_offered("redis", &reply.split(' ').skip(1).map(str::to_uppercase).collect());
}

#[test]
fn dynamodb_operations_stay() {
    assert_still_offered("dynamodb", &OPERATIONS.iter().map(|operation| operation.name.to_owned()).collect());
}
