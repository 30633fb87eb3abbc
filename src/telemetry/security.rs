//! Metrics of TLS, logins and the audit log. They belong to the process, because a node that joins needs TLS long before it
//! has other metrics.

use std::sync::LazyLock;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The metrics of this process.
pub static SECURITY: LazyLock<SecurityMetrics> = LazyLock::new(SecurityMetrics::default);

/// What a node in the mode "optional" accepts, and one in the mode "required" would refuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub enum Unprotected {
    RequestWithoutTls,
    RequestWithoutLogin,
    PeerConnection,
    GossipDatagram,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct UnprotectedLabels {
    kind: Unprotected,
}

/// `register` has the meaning of each.
#[derive(Debug, Default)]
pub struct SecurityMetrics {
    unprotected: Family<UnprotectedLabels, Counter>,
    pub refusals: Counter,
    pub audit_lines_lost: Counter,
    pub certificate_expiry: Gauge<i64>,
    pub certificate_lifetime: Gauge<i64>,
}

impl Unprotected {
    /// Counts one more of this kind.
    pub fn count(self) {
        SECURITY.unprotected.get_or_create(&UnprotectedLabels { kind: self }).inc();
    }
}

pub(super) fn register(registry: &mut Registry) {
    let metrics = &*SECURITY;
    let help = "What was accepted without TLS or without a login because security.mode is optional, by kind: \
                RequestWithoutTls, RequestWithoutLogin, PeerConnection or GossipDatagram";
    registry.register("unprotected", help, metrics.unprotected.clone());
    let help = "Connections, datagrams, logins and requests that were refused for the lack of a key, a login or a right";
    registry.register("security_refusals", help, metrics.refusals.clone());
    let help = "Lines of the audit log that could not be written and are lost";
    registry.register("audit_lines_lost", help, metrics.audit_lines_lost.clone());
    let help = "When the first of the certificates in security.cert_file expires, in seconds since 1970; 0 if there is none";
    registry.register("certificate_expiry_timestamp_seconds", help, metrics.certificate_expiry.clone());
    let help = "For how long the node's certificate in security.cert_file was issued; 0 if there is none";
    registry.register("certificate_lifetime_seconds", help, metrics.certificate_lifetime.clone());
}
