//! Tests of the client through its public functions. They are one program, because each one is linked with the
//! whole database.

#[allow(dead_code, reason = "the tests of the command line use the rest of it")]
#[path = "../../../tests/process/cli/kv/fake.rs"]
mod fake;
mod identity;
mod pipeline;
mod retries;
mod routing;
