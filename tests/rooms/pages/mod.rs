//! The pages of a history: their encoding and the search among them, with seeded random input.

mod encoding;
mod look_back;
mod search;
mod trouble;
