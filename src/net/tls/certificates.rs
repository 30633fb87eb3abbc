//! The certificates that a node issues for itself, and the settings of rustls for each port.
//!
//! A node has two certificates, each with a private key that exists only in memory:
//! 1. The one for other nodes has the name `PEER_NAME`, whatever the node's address is. It proves only that the node holds the
//!    cluster key; the greeting says which node it is. Its dates play no role, because a node with a wrong clock learns the
//!    right time from its peers, and must reach them first.
//! 2. The one for clients has the node's names, and is issued again each day. If the operator has given a certificate, only a
//!    client that trusts nothing but the cluster key gets this one. So health checks and administrators need no second file, and
//!    reach the node whatever happens to the operator's certificate.
//!
//! No session is resumed, because a ticket would outlive the key that has earned it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    date_time_ymd,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{
    ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error,
    RootCertStore, ServerConfig, SignatureScheme, SupportedProtocolVersion,
};
use tokio::time::Instant;

use super::chain::{Chain, defect};
use super::files::{Files, provider};
use super::key::{ClusterKey, ClusterKeys};
use super::x509;
use crate::security::login::Credential;
use crate::telemetry::process::Port;
use crate::types::error::Invalid;
use crate::types::ids::KeyId;
use crate::types::limits::NAME_BYTES;
use crate::types::time::WallMs;

/// No host can have this name (RFC 6761).
const PEER_NAME: &str = "peer.quoral.invalid";
/// A client offers this protocol beside `h2` to ask for the certificate from the cluster key. It is never chosen.
const TRUSTS_ONLY_KEY: &[u8] = b"quoral-cluster-key";
/// The time at which the certificates of nodes are verified, in seconds since 1970. They are valid from 1975 to 4096.
const ANY_TIME: Duration = Duration::from_secs(1_800_000_000);
/// The certificate for clients is valid for this long before and after it is issued. So clients accept it from a node whose clock
/// is a year off. Apple's systems refuse a certificate that is valid for more than 825 days.
const VALID_AROUND: Duration = Duration::from_hours(400 * 24);
const RENEW_AFTER: Duration = Duration::from_hours(24);
/// The year 9000. A certificate has no form for dates much later than that.
const CLOCK_MAX: Duration = Duration::from_secs(221_845_392_000);

pub(super) fn peer_name() -> ServerName<'static> {
    ServerName::try_from(PEER_NAME).expect("it is a DNS name")
}

/// Everything that is made from the files of a node. It is replaced as a whole.
pub(super) struct Material {
    pub(super) keys: Arc<ClusterKeys>,
    pub(super) dialer: Arc<ClientConfig>,
    pub(super) operator: Option<Arc<Chain>>,
    pub(super) made: Instant,
    peer_port: Arc<ServerConfig>,
    client_port: Arc<ServerConfig>,
    http_port: Arc<ServerConfig>,
    redis_port: Arc<ServerConfig>,
    nodes: Arc<Verifier>,
    issued: WallMs,
}

type AnyError = Box<dyn std::error::Error>;

fn issue(key: &ClusterKey, mut params: CertificateParams) -> Result<Arc<CertifiedKey>, AnyError> {
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "Quoral node");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    params.use_authority_key_identifier_extension = true;
    let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = params.signed_by(&pair, &key.issuer())?;
    let secret = PrivatePkcs8KeyDer::from(pair.serialize_der());
    Ok(Arc::new(CertifiedKey::from_der(vec![certificate.into()], secret.into(), &provider())?))
}

fn for_clients(key: &ClusterKey, names: &[String], now: WallMs) -> Result<Arc<CertifiedKey>, AnyError> {
    let mut params = CertificateParams::new(names)?;
    let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(now.0).min(CLOCK_MAX);
    params.not_before = now - VALID_AROUND;
    params.not_after = now + VALID_AROUND;
    issue(key, params)
}

/// Chooses the certificate that a client gets.
#[derive(Debug)]
struct ForClients {
    from_key: Arc<CertifiedKey>,
    of_operator: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ForClients {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let trusts_only_key = hello.alpn().is_some_and(|mut all| all.any(|one| one == TRUSTS_ONLY_KEY));
        Some(self.of_operator.as_ref().filter(|_| !trusts_only_key).unwrap_or(&self.from_key).clone())
    }
}

fn server(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<Verifier>,
    certificate: Arc<dyn ResolvesServerCert>,
    protocols: &[&str],
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

impl Material {
    pub(super) fn new(files: &Files, names: &[String], now: WallMs) -> Result<Material, Invalid> {
        Material::make(files, names, now)
            .map_err(|error| Invalid::new("security", format!("can't be used: {error}")))
    }

    fn make(files: &Files, names: &[String], now: WallMs) -> Result<Material, AnyError> {
        let keys = files.keys.value.clone();
        let operator = files.certificate.as_ref().map(|file| file.in_use.clone());
        let shown = Arc::new(ForClients {
            from_key: for_clients(keys.used(), names, now)?,
            of_operator: operator.as_ref().map(|chain| chain.certified.clone()),
        });
        let mut params = CertificateParams::new([PEER_NAME.to_owned()])?;
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let own = Arc::new(SingleCertAndKey::from(issue(keys.used(), params)?));
        let nodes = Arc::new(Verifier::new(&keys, Accepts::Nodes)?);
        let users = files.client_authorities.as_ref().map(|file| file.value.clone());
        let users = users.map(|roots| WebPkiClientVerifier::builder_with_provider(roots, provider()).build());
        let clients = Arc::new(Verifier::new(&keys, Accepts::Clients(users.transpose()?))?);
        let mut dialer = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(nodes.clone())
            .with_client_cert_resolver(own.clone());
        dialer.alpn_protocols = vec![b"h2".to_vec()];
        dialer.resumption = Resumption::disabled();
        // A proxy that routes by this name would not find it.
        dialer.enable_sni = false;
        Ok(Material {
            dialer: Arc::new(dialer),
            operator,
            peer_port: server(&[&TLS13], nodes.clone(), own, &["h2"])?,
            client_port: server(&[&TLS13, &TLS12], clients.clone(), shown.clone(), &["h2"])?,
            redis_port: server(&[&TLS13, &TLS12], clients.clone(), shown.clone(), &[])?,
            http_port: server(&[&TLS13, &TLS12], clients, shown, &["http/1.1", "http/1.0"])?,
            keys,
            nodes,
            issued: now,
            made: Instant::now(),
        })
    }

    /// Whether the certificates must be issued again. That is also so when the clock was set back.
    pub(super) fn is_due(&self, now: WallMs) -> bool {
        Duration::from_millis(now.0.abs_diff(self.issued.0)) >= RENEW_AFTER
    }

    pub(super) fn key_ids(&self) -> Vec<KeyId> {
        self.keys.accepted().iter().map(|key| key.id).collect()
    }

    pub(super) fn server(&self, port: Port) -> Arc<ServerConfig> {
        match port {
            Port::Peer => self.peer_port.clone(),
            Port::Client => self.client_port.clone(),
            Port::Http | Port::Dynamodb => self.http_port.clone(),
            Port::Redis => self.redis_port.clone(),
        }
    }

    /// What the other end has proved in a handshake that has succeeded with this material.
    pub(super) fn credential(
        &self,
        port: Port,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> io::Result<Credential> {
        let refused = |error: Error| io::Error::new(io::ErrorKind::InvalidData, error);
        match (port, chain.and_then(<[_]>::first)) {
            (Port::Peer, None) => Err(refused(Error::NoCertificatesPresented)),
            (Port::Peer, Some(certificate)) => {
                self.nodes.key_of_node(certificate).map(Credential::ClusterKey).map_err(refused)
            }
            (Port::Client | Port::Http | Port::Redis | Port::Dynamodb, None) => Ok(Credential::None),
            (Port::Client | Port::Http | Port::Redis | Port::Dynamodb, Some(certificate)) => {
                Ok(match self.nodes.key_of_holder(certificate) {
                    Some(key) => Credential::ClusterKey(key),
                    None => {
                        let name = x509::summary(certificate).and_then(|summary| summary.common_name);
                        Credential::Certificate(
                            name.filter(|name| name.len() <= NAME_BYTES).unwrap_or_default().into(),
                        )
                    }
                })
            }
        }
    }
}

/// Why a handshake has failed, for an operator.
pub(super) fn explain(error: &io::Error) -> String {
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return error.to_string();
    };
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate comes from a key or an authority that this node does not accept".into()
        }
        // The texts of these errors have the present time, so each would count as a new refusal.
        Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => "its certificate has expired".into(),
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => "its certificate is not valid yet".into(),
        Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
            "its certificate is not that of a node; clients use the client port".into()
        }
        Error::InvalidCertificate(problem) => format!("its certificate {}", defect(problem)),
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "by its clock, this node's certificate is not valid now: check both clocks, and security.cert_file".into()
        }
        Error::AlertReceived(AlertDescription::CertificateUnknown | AlertDescription::UnsupportedCertificate) => {
            "it does not accept this node's certificate: `quoral config check` finds flaws of security.cert_file".into()
        }
        Error::NoApplicationProtocol => {
            "it asks for a protocol that this port lacks: gRPC belongs on the client port, and HTTP/1 on the HTTP port".into()
        }
        Error::PeerIncompatible(why) => {
            format!("it has no version, cipher or type of key in common with this node ({why:?}): it needs a newer TLS library")
        }
        Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::DecryptError) => {
            "it does not accept this node's certificate: it has another cluster key or ca.pem, or uses another name".into()
        }
        Error::InvalidMessage(_) => "it does not speak TLS".into(),
        other => other.to_string(),
    }
}

#[derive(Debug)]
enum Accepts {
    Nodes,
    /// Clients without a certificate, holders of the cluster key, and users whose certificate this verifier accepts.
    Clients(Option<Arc<dyn ClientCertVerifier>>),
}

/// Decides whose certificates a port accepts. All cryptography is that of rustls.
#[derive(Debug)]
struct Verifier {
    keys: Vec<(KeyId, CertificateDer<'static>, RootCertStore)>,
    accepts: Accepts,
    /// The authorities that a client is asked for. Without them, a browser would offer its user all certificates.
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(keys: &ClusterKeys, accepts: Accepts) -> Result<Verifier, Error> {
        let mut verifier = Verifier {
            keys: Vec::new(),
            accepts,
            hints: Vec::new(),
            algorithms: provider().signature_verification_algorithms,
        };
        for key in keys.accepted() {
            let mut roots = RootCertStore::empty();
            roots.add(key.certificate.clone())?;
            verifier.hints.extend(roots.subjects());
            verifier.keys.push((key.id, key.certificate.clone(), roots));
        }
        if let Accepts::Clients(Some(users)) = &verifier.accepts {
            verifier.hints.extend_from_slice(users.root_hint_subjects());
        }
        Ok(verifier)
    }

    /// The key whose own certificate this is. The certificate is public, but the handshake needs its private key.
    fn key_of_holder(&self, certificate: &CertificateDer<'_>) -> Option<KeyId> {
        self.keys.iter().find(|(_, own, _)| own == certificate).map(|(id, ..)| *id)
    }

    /// The key that has signed the certificate of a node.
    fn key_of_node(&self, certificate: &CertificateDer<'_>) -> Result<KeyId, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_name(&parsed, &peer_name())
            .map_err(|_| CertificateError::ApplicationVerificationFailure)?;
        let time = UnixTime::since_unix_epoch(ANY_TIME);
        let has_signed = |roots| {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, &[], time, self.algorithms.all).is_ok()
        };
        let signer = self.keys.iter().find(|(.., roots)| has_signed(roots));
        signer.map(|(id, ..)| *id).ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// The methods that are the same for a client and a server.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.key_of_node(certificate).map(|_| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        matches!(self.accepts, Accepts::Nodes)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.accepts {
            Accepts::Nodes => self.key_of_node(certificate).map(|_| ClientCertVerified::assertion()),
            Accepts::Clients(_) if self.key_of_holder(certificate).is_some() => {
                Ok(ClientCertVerified::assertion())
            }
            Accepts::Clients(Some(users)) => users.verify_client_cert(certificate, chain, now),
            Accepts::Clients(None) => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It is the one curve that every TLS library has, and not the default of rcgen.
    #[test]
    fn a_node_signs_with_p256() {
        let keys = ClusterKeys::generate().expect("a key");
        let issued = for_clients(keys.used(), &["db".into()], WallMs(0)).expect("a certificate");
        assert!(issued.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]).is_some());
    }
}
