//! A model of a strict `lww` write that is sent several times (`src/quorum/put/offers.rs` and `src/quorum/consent.rs`).
//!
//! The write `W` has several attempts, through any nodes, overlapping or not. One write may have ended before it, and the write `X`
//! comes beside it or after it. Gets read from a majority and write back. A copy of each version that was ever stored can arrive
//! anywhere at any time, like a hint or a repair. The history must be linearizable, with each write taking effect once (`history.rs`).
//! A replica that hides a version of `W` can rescue it (`rescues.rs`). `progress.rs` checks that a write can end, and that gets work again.
//!
//! Puts, votes, rescues and the slow get are the real machines. The model plays their drivers. Each rule of a machine has a canary in
//! `src/canary.rs`, and each rule of a driver is a [`setup::Rule`] that a scene can leave out. A failure prints the steps that lead to it,
//! and these can be pasted into an opening.
//!
//! # How far it looks
//!
//! The real machines keep stamps and votes that the model can't simplify, so no scene is searched to its end. There are three kinds of runs:
//! - **Searches from the beginning** try every order of a few steps.
//! - **Searches after an opening** (`openings.rs`) begin in a dangerous state, and try every order of a few more steps. The canaries are
//!   caught here, and the same search finds nothing without them.
//! - **Seeded random walks** have up to 70 steps, with three attempts and several faults together, also after each opening.
//!   They prove nothing, and they seldom find a fault that needs more than a dozen steps in one exact order.
//!
//! # What is simplified
//!
//! - A message that is lost is one that never arrives. The offers of one put to one replica arrive in order, as on a connection.
//! - In most scenes a vote arrives in the step in which it is cast, and `X` and the gets take one step. Other scenes let these take time.
//! - A clock is behind all others or ahead of them. A replica stores and syncs in one step.
//! - All nodes get a new map at the same moment. `model/owners` has stale maps.
//! - Clients tell the true age of their request ids, so no replica is wrongly believed.
//! - A get that is open when a disk is lost never answers. Otherwise it could count a copy that no longer exists.
//!
//! It has no sloppy writes, no `w` other than a majority, no older releases, no purges, and no request id that expires. It shows
//! that each rule of the drivers is needed, but not that the real drivers keep it.

mod attempts;
pub mod cluster;
mod faults;
mod gets;
pub mod history;
mod openings;
mod progress;
mod replica;
mod rescue_scenes;
mod rescues;
pub mod runs;
mod scenes;
pub mod setup;
