//! The limits of tables, items and expressions. They are Amazon's, unless a comment gives another reason.

use std::time::Duration;

use crate::types::limits::VALUE_BYTES_MAX;

/// The size of an item, as [`super::value::Item::size`] counts it.
pub const ITEM_BYTES: usize = 400 << 10;
/// The stored JSON of an item. It is up to eight times the item's size, and longer only for numbers with many zeros.
pub const ITEM_JSON_BYTES: usize = 4 << 20;
/// The levels of lists and maps in a value, and the parts of a path.
pub const NESTING: usize = 32;
pub const ATTRIBUTE_NAME_BYTES: usize = 65_535;
/// The name of a key attribute, a projected attribute or the TTL attribute.
pub const KEY_NAME_BYTES: usize = 255;
pub const HASH_KEY_BYTES: usize = 2_048;
pub const RANGE_KEY_BYTES: usize = 1_024;

pub const EXPRESSION_BYTES: usize = 4_096;
/// All names and values that the expressions of one request use. Each use counts, because each is sent to the coordinator.
pub const OPERAND_BYTES: usize = 2 << 20;
/// The operators and functions of one expression.
pub const OPERATORS: usize = 300;
/// A `#name` or a `:value`, with its sign.
pub const PLACEHOLDER_BYTES: usize = 255;
/// The values to the right of `IN`.
pub const IN_OPERANDS: usize = 100;

/// The attributes in the partition key of a global index, and those in its sort key.
pub const KEY_ATTRIBUTES: usize = 4;
pub const GLOBAL_INDEXES: usize = 20;
pub const LOCAL_INDEXES: usize = 5;
/// The `NonKeyAttributes` of all indexes of a table together.
pub const PROJECTED_ATTRIBUTES: usize = 100;
pub const TAGS: usize = 50;
pub const TAG_KEY_CHARS: usize = 128;
pub const TAG_VALUE_CHARS: usize = 256;
/// The schemas and tags of all tables, as JSON. They are part of the cluster map, and must fit into one answer of `ListKeyspaces`.
pub const SCHEMA_BYTES: usize = 2 << 20;

pub const BATCH_WRITES: usize = 25;
pub const BATCH_GETS: usize = 100;
/// The items that a transaction puts.
pub const TRANSACTION_BYTES: usize = 4 << 20;
/// A `ClientRequestToken`.
pub const TOKEN_CHARS: usize = 36;
/// The body of a request, and the items in the answer to `BatchGetItem`.
pub const MESSAGE_BYTES: usize = 16 << 20;
/// A page of a query or a scan ends when it has read items of this size.
pub const PAGE_BYTES: usize = 1 << 20;

/// An item whose TTL ended longer ago is kept, because its attribute is probably not a time.
pub const EXPIRY_HORIZON: Duration = Duration::from_secs(5 * 365 * 86_400);

const _: () = assert!(ITEM_JSON_BYTES + OPERAND_BYTES < VALUE_BYTES_MAX);
