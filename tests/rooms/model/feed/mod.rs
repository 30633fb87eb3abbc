//! A model of one key and one reader of its feed (`src/feed/mod.rs`).
//!
//! The reader, its lookups, marks and cursor, the rows of the journals and the phases of the owners are the real ones. [`stream`] stands
//! for `src/node/requests/feed`, and [`writes`] and [`upkeep`] for the rest of the cluster. [`checks`] has the promises.
//!
//! A get with its write-back is one step, and so is a comparison of copies: other models take those apart. There are no siblings, no
//! offers of stamps and no differences between clocks.

mod checks;
mod node;
mod runs;
mod searches;
mod setup;
mod stream;
mod upkeep;
mod version;
mod world;
mod writes;
