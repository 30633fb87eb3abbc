//! Tests of the command line: they run the binary as a user does, and check its output and exit codes.
//!
//! `kv` runs the verbs that read and write keys against a fake cluster, which fails when a test asks for it. The
//! other files run `quoral dev`, a real cluster.

mod conditional;
mod dev;
mod inspect;
mod kv;
mod secure;
mod terminal;
mod usage;
