//! The commands on several keys that are atomic only for each key: `MGET` and its like, and a loose `RENAME`.
//!
//! Rights and limits are checked for all keys before the first one is changed. A failure after that says "may have been applied".

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;

use super::scope::{Scope, encoded};
use crate::api::{Operation, WriteRequest};
use crate::redis::args::wrong_arity;
use crate::redis::reply::{Outline, Reply, head};
use crate::redis::table::{Access, Keys, Spec};
use crate::types::error::{Applied, Failure, Invalid};
use crate::types::key::Key;
use crate::types::limits::BATCH_ANSWER_BYTES;
use crate::types::value_kind::ValueKind;
use crate::version::cas::command::Precondition;
use crate::version::cas::program::Step;
use crate::version::record::Payload;

/// How many keys of one command are in progress at a time.
pub const WIDTH: usize = 32;

/// Runs `MGET`, `MSET`, `DEL`, `UNLINK`, `EXISTS` or `TOUCH` once for each key, and joins the replies.
pub async fn each_key(scope: &Scope, spec: &Spec, args: &[Bytes]) -> Result<Bytes, Failure> {
    let parts: Vec<&[Bytes]> = match spec.keys {
        Keys::EverySecond if args.len().is_multiple_of(2) => {
            return Ok(wrong_arity(&args[0]).to_bytes(scope.protocol));
        }
        // Of two values for one key, the later one counts.
        Keys::EverySecond => {
            BTreeMap::from_iter(args[1..].chunks(2).map(|pair| (&pair[0], pair))).into_values().collect()
        }
        _ => args[1..].chunks(1).collect(),
    };
    let program = |part: &[Bytes]| Arc::new(scope.program(Step::Command([&args[..1], part].concat())));
    let writes = spec.access(args) != Access::Read;
    for part in parts.iter().filter(|_| writes) {
        Invalid::check_max(
            "value",
            part.get(1).map_or(0, Bytes::len),
            scope.server.node.value_limit(),
            "bytes",
        )?;
        match Key::new(part[0].clone(), Bytes::new()) {
            Ok(key) => scope.check(scope.request(key, Operation::Redis(program(part))))?,
            Err(invalid) if spec.grows() => return Err(invalid.into()),
            Err(_) => {}
        }
    }
    let mut values = Vec::new();
    head(&mut values, '*', parts.len());
    let mut count = 0;
    for (round, parts) in parts.chunks(WIDTH).enumerate() {
        let results = join_all(parts.iter().map(|part| scope.run(Some(&part[0]), program(part)))).await;
        let has_changed = round > 0
            || results
                .iter()
                .any(|result| !result.as_ref().is_err_and(|failure| failure.applied == Applied::No));
        for result in results {
            let reply = result
                .and_then(encoded)
                .map_err(|failure| if writes && has_changed { failure.in_doubt() } else { failure })?;
            match Outline::of(&reply) {
                Outline::Error => return Ok(reply),
                Outline::Integer(1) => count += 1,
                Outline::Array { length: 1, items } => values.extend_from_slice(items),
                Outline::Integer(_) | Outline::Array { .. } | Outline::Bulk(_) | Outline::Other => {}
            }
            Invalid::check_max("reply", values.len(), BATCH_ANSWER_BYTES, "bytes")?;
        }
    }
    Ok(match spec.name {
        "mget" => values.into(),
        "mset" => Reply::OK.to_bytes(scope.protocol),
        _ => Reply::Integer(count).to_bytes(scope.protocol),
    })
}

/// Copies a key, and then deletes it unless it was written meanwhile. So a failure in between leaves both keys, and never none.
pub async fn rename(scope: &Scope, from: &Bytes, to: &Bytes, if_absent: bool) -> Result<Reply, Failure> {
    let source = Key::new(from.clone(), Bytes::new())?;
    let register = scope.get(source.clone()).await?;
    let reply = |is_renamed: bool| if if_absent { Reply::Integer(is_renamed.into()) } else { Reply::OK };
    let Payload::Value(value) = register.payload else { return Ok(Reply::error("ERR no such key")) };
    if from == to {
        return Ok(reply(false));
    }
    let unchanged = Precondition::Stamp(register.stamp);
    let delete = scope.request(source, Operation::store(Payload::Tombstone, Some(unchanged)));
    scope.check(delete.clone())?;
    let condition = if_absent.then_some(Precondition::Absent);
    let operation = match register.kind {
        ValueKind::Bytes => Operation::store(Payload::Value(value), condition),
        kind => Operation::Typed { kind, value, condition },
    };
    let now = (scope.server.node.guard().now)().believed;
    let copy = WriteRequest {
        ttl_ms: register.expires_at.map(|at| at.0.saturating_sub(now.0).max(1)),
        ..scope.request(Key::new(to.clone(), Bytes::new())?, operation)
    };
    let is_copied = scope.write(copy).await?.applied;
    if is_copied {
        scope.write(delete).await.map_err(Failure::in_doubt)?;
    }
    Ok(reply(is_copied))
}
