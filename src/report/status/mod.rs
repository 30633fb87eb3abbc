//! Says how a cluster is, in words and as JSON. `quoral status` and the page both use this code, so they can't disagree.
//!
//! All of it reads the answer to the gRPC call `Status`.

mod failures;
pub mod json;
pub mod notes;
mod trends;
pub mod verdict;
pub mod words;
