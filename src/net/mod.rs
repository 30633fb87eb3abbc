//! Sockets, and a limit for the connections of each port.
//!
//! [`transport`] is the only file that opens sockets. Everything else uses its traits, so the simulator can
//! replace the network. [`connections`] limits the connections of a port, because each one needs an open file
//! that the storage may need. [`tls`] encrypts all of it. [`wrong_port`] answers clients that need another port.
//! [`delay`] makes some peers seem far away, for trying regions on one machine. `resolver` looks up names.

mod balancer;
pub mod connections;
pub mod delay;
pub mod gathering;
pub mod keyed_lock;
pub mod permit;
mod resolver;
pub mod samples;
pub mod tls;
pub mod transport;
pub mod wrong_port;
