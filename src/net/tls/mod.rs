//! TLS on all ports, and the encryption of gossip.

pub mod key;
pub mod x509;
