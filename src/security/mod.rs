//! Who may do what. Everything here is pure, and uses no cryptography but the hash of a token.
//!
//! A cluster has one secret, the *cluster key*. Whoever holds it is a node or an administrator. All other callers are users,
//! who log in with a token or a certificate. Users and their rights are part of the cluster map (`src/ring/access.rs`), so
//! each node decides alone, and each change is decided once.
//!
//! - [`login`] finds out who a caller is, and whether it has a right. `src/api/guard.rs` asks it for each request.
//! - [`token`] has the form of a token, and [`users`] the changes that an administrator can make.
//! - [`replay`] keeps a gossip datagram from counting twice. `src/net/tls` does the encryption.
//! - [`posture`] judges what the nodes report about their keys and modes.
//!
//! Caveats:
//! - A node that is cut off goes by the last map that it has, so it accepts a token that was revoked since.
//!   To a token that it does not know, it answers `UNAVAILABLE`, as does a node that starts, so that the client asks another one.
//! - A node that has been taken over has the cluster key. Nothing here protects against it.

pub mod login;
pub mod posture;
pub mod replay;
pub mod token;
pub mod users;
