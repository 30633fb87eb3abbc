//! The command line of `quoral`. Each of its commands (*verbs*) has a file of its own.
//!
//! `src/program` parses the arguments, and has the verbs that need the code of a node. A verb is
//! a struct of clap arguments with a method `run(self, &Global) -> CliResult`. It prints its answer through
//! `output`, and reaches the cluster through `client`. `quoral shell` runs many command lines in one process.

pub mod add;
pub mod backup;
pub mod bench;
pub mod checkpoint;
pub mod client;
pub mod cluster;
pub mod columns;
pub mod completion;
pub mod condition;
pub mod dump;
pub mod explain;
pub mod global;
pub mod health;
pub mod hints;
pub mod history;
pub mod index;
pub mod input;
pub mod key;
pub mod keyspace;
pub mod kv;
pub mod load;
pub mod lock;
mod login;
pub mod manual;
mod mirrored;
mod names;
pub mod number_keys;
mod outage;
pub mod outfile;
pub mod output;
pub mod pages;
pub mod progress;
pub mod query;
pub mod reader;
pub mod repair;
mod repeats;
pub mod request;
pub mod rows;
pub mod scan;
mod script;
pub mod sender;
pub mod shell;
pub mod signals;
pub mod site;
pub mod status;
mod stdout;
pub mod systemd;
pub mod top;
pub mod touch;
pub mod transact;
pub mod user;
pub mod watch;
pub mod workers;
