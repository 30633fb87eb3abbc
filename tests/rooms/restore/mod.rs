//! Restores from histories: what they contain, and their way through the cluster map.

mod cut;
mod dating;
mod kept;
mod map;
mod ranges;
