//! What an operator can see of a node: its metrics and its log.
//!
//! - [`metrics`] has all metrics of a node. Those of repair are in [`repair`], those of the process in
//!   [`process`], and those by keyspace in [`keyspaces`].
//! - [`finished`] counts the requests of clients by the time that they took, for `status --watch`.
//! - [`failures`] remembers which requests have just failed, for the verdict of `status`.
//! - [`history`] keeps these counts for the last hour, for the page.
//! - [`top`] finds the busiest keys and the slowest requests.
//! - [`workers`] says what the background jobs do now.
//! - [`trends`] says whether they keep up, and [`disk_forecast`] when the disk will be full.
//! - [`log`] writes the log to stderr, and never blocks the node.
//! - [`audit`] writes who has changed what, and who was refused. [`security`] has the metrics for that.
//!
//! State machines count nothing. The code that carries out their effects does that, so each event is counted
//! in one place.
//!
//! Caveat: a log line is lost if it can't be written in time. The log says how many were lost.

pub mod audit;
pub mod disk_forecast;
pub mod dynamodb;
pub mod failures;
pub mod filing;
pub mod finished;
pub mod history;
pub mod indexes;
pub mod keyspaces;
pub mod log;
pub mod metrics;
pub mod process;
mod process_usage;
pub mod repair;
pub mod security;
pub mod top;
pub mod transactions;
pub mod trends;
pub mod workers;
