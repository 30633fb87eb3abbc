//! PartiQL: `ExecuteStatement`, `BatchExecuteStatement` and `ExecuteTransaction`.
//!
//! A statement is parsed straight into the conditions, updates and values of `src/dynamodb`, and then runs as the operation that
//! it stands for. So it has that operation's rights, limits and cost, and other nodes need not know PartiQL.
//!
//! | statement | runs as |
//! | --- | --- |
//! | `SELECT` | gets, queries or a scan. [`plan`] chooses |
//! | `INSERT` | a put, on the condition that the item is missing |
//! | `UPDATE` | an update, on the condition that the item exists and meets the `WHERE` |
//! | `DELETE` | a delete. If the `WHERE` has more than the key, the item must meet it or be missing |
//! | `EXISTS` | a `ConditionCheck` |
//!
//! Rules:
//! 1. A parameter is never text. The parser takes the next value where it meets a `?`.
//! 2. The length of a statement is checked before it is split into tokens, and its depth before each recursion.
//! 3. The keys in a `WHERE` only decide what is read. The whole `WHERE` decides what is returned.
//! 4. A `NextToken` has the key of an item, so any node can continue.
//!
//! The parser is Quoral's own. `partiql-parser`, the crate of PartiQL's authors, parses only queries: its issues 180 and 472, which
//! ask for `INSERT`, `UPDATE` and `DELETE`, are open. It also generates its parser with LALRPOP during each fresh build.

mod assignment;
mod batch;
mod clause;
mod execute;
mod literal;
mod parser;
pub mod plan;
mod select;
mod source;
pub mod statement;
mod token;
mod transaction;
mod truth;
mod write;

pub(super) use self::batch::BatchExecute;
pub(super) use self::execute::Execute;
pub use self::source::Source;
pub(super) use self::transaction::ExecuteTransaction;
