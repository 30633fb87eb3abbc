//! DynamoDB Streams. A stream is a view of its table's history (`src/history/mod.rs`) between two positions of each shard, which the
//! cluster map has. So all nodes give the same shards and sequence numbers, and none keeps any state for a consumer.
//!
//! Rules:
//! 1. Shards never split or move. They close only with their stream, which stays listed for the window.
//! 2. An iterator is the ARN of a stream and a sequence number. It never expires, and grants nothing: each call checks the right.
//! 3. A node fetches the newest map before it says that a stream is missing. Amazon's adapter takes that error for the end of a shard.
//! 4. A stream that is `ENABLING` has its shards already, and can be read.
//! 5. After a node has read changes, it asks a majority whether the stream is still open. The log may go on behind its end. So no write
//!    that begins after the stream was disabled has a record. One that runs at that time may have a record behind the end.
//! 6. A position is trimmed only if a record behind it is dropped. A consumer of a quiet shard has no newer sequence number to save.
//! 7. A stream that has ended with a gap (`src/ring/endings.rs`) answers as trimmed after the last record of each shard.

pub mod describe;
pub mod iterator;
mod known;
pub mod list;
pub mod names;
mod record;
pub mod records;
