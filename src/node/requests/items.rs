//! Makes sure that only items get into a DynamoDB table. Its front end relies on that, and sends stored values without parsing them.

use bytes::Bytes;

use crate::api::{Operation, WriteRequest};
use crate::dynamodb::error::BadInput;
use crate::dynamodb::table::Table;
use crate::dynamodb::value::Item;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::KeyspaceId;
use crate::types::key::Key;

/// Refuses a write to a table unless it is that of an item, and the write of an item to any other keyspace.
pub(super) fn check_write(request: &WriteRequest, route: &Route) -> Result<(), Failure> {
    let name = &route.keyspace.name;
    let refuse = |problem: &str| Err(Invalid::new("keyspace", format!("{name:?} {problem}")).into());
    match (&request.operation, route.map.modes.tables.get(&route.keyspace.id)) {
        (Operation::Item(write), _) => check_table(Some(write.table), route),
        (Operation::LoadItem(_), Some(_)) if request.ttl_ms.is_some() => {
            refuse("is a DynamoDB table, whose items expire only by their TTL attribute")
        }
        (Operation::LoadItem(json), Some(table)) => Ok(check_stored(table, &request.key, json)?),
        (Operation::LoadItem(_), None) => refuse("is not a DynamoDB table"),
        _ => check_table(None, route),
    }
}

/// `meant` is the table for which the write of an item was made. It is `None` for any other write.
pub(super) fn check_table(meant: Option<KeyspaceId>, route: &Route) -> Result<(), Failure> {
    let name = &route.keyspace.name;
    match meant {
        Some(table) if table != route.keyspace.id => {
            Err(Failure::early(Cause::UnknownKeyspace(name.clone())))
        }
        None if route.map.modes.tables.contains_key(&route.keyspace.id) => {
            let advice = "write to it with DynamoDB's API, or with `quoral load`";
            Err(Invalid::new("keyspace", format!("{name:?} is a DynamoDB table: {advice}")).into())
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks the value of a load or a restore. It may have an attribute that does not fit an index, like any item that is older than that index.
pub(super) fn check_stored(table: &Table, key: &Key, json: &Bytes) -> Result<(), Invalid> {
    let check = || {
        let item = Item::from_json(json)?;
        if table.key.key_of(&item)? != *key {
            return Err(BadInput::new("its key attributes don't match the key of the row"));
        }
        if item.to_stored()? != *json {
            return Err(BadInput::new("it is not normalized, as `quoral dump` writes it"));
        }
        Ok(())
    };
    check().map_err(|why| Invalid::new("value", format!("is not an item of this DynamoDB table: {why}")))
}
