//! What proves who somebody is: the header `authorization`, certificates, and the file of the cluster key.
//!
//! The first byte says which one follows.

use std::sync::{Arc, LazyLock};

use quoral::net::tls::key::{ClusterKeys, pem};
use quoral::net::tls::x509;
use quoral::net::transport::Connection;
use quoral::security::token;
use quoral::telemetry::process::Port;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use super::parts::Parts;
use super::secure::{KEYS, PORTS, STRANGER, TLS, block_on};

/// The value of the header `authorization`.
pub const HEADER: u8 = 0;
/// A certificate in DER.
pub const CERTIFICATE: u8 = 1;
/// The text of a key file.
pub const KEY_FILE: u8 = 2;
/// The sections of a key file in DER, each as a part. A fuzzer seldom gets through base64.
pub const KEY_SECTIONS: u8 = 3;
/// A byte for the port, and the certificate that a stranger shows there. Without one, it shows that of `ca.pem`.
pub const HANDSHAKE: u8 = 4;

static STRANGER_KEY: LazyLock<Arc<dyn SigningKey>> = LazyLock::new(|| {
    let file = ClusterKeys::generate().expect("a key").secret_pem();
    let key = PrivateKeyDer::from_pem_slice(file.as_bytes()).expect("it has a private key");
    provider().key_provider.load_private_key(key).expect("a valid key")
});

/// The provider that the node uses too.
#[allow(deprecated)]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Parses the input as its first byte says.
pub fn run(data: &[u8]) {
    let mut parts = Parts(data);
    match parts.byte() % (HANDSHAKE + 1) {
        HEADER => header(parts.0),
        CERTIFICATE => certificate(parts.0),
        KEY_FILE => key_file(parts.0),
        KEY_SECTIONS => {
            let labels = ["CERTIFICATE", "PRIVATE KEY"].repeat(3);
            let sections =
                labels.iter().map_while(|label| (!parts.0.is_empty()).then(|| pem(label, parts.part())));
            key_file(sections.collect::<String>().as_bytes());
        }
        _ => handshake(PORTS[usize::from(parts.byte()) % 3], parts.0),
    }
}

/// Only the token counts, and each byte of it does.
fn header(header: &[u8]) {
    let Some(hash) = token::of_header(header) else { return };
    let token = header.trim_ascii()["Bearer".len()..].trim_ascii();
    let mut plain = [b"Bearer ", token].concat();
    assert!(token.starts_with(b"qrl_") && token::of_header(&plain) == Some(hash));
    *plain.last_mut().expect("it is not empty") ^= 0x80;
    assert!(token::of_header(&plain) != Some(hash));
}

/// The name comes from the certificate, and `status` can print the date.
fn certificate(der: &[u8]) {
    let Some(summary) = x509::summary(der) else { return };
    let name = summary.common_name.unwrap_or_default();
    assert!(name.is_empty() || der.windows(name.len()).any(|bytes| bytes == name.as_bytes()));
    assert!(summary.expires.utc().ends_with('Z'));
    assert_eq!(x509::summary(&der[..der.len() - 1]), None);
}

/// A key file that is written again has the same keys.
fn key_file(text: &[u8]) {
    let Ok(keys) = ClusterKeys::parse(text) else { return };
    let again = ClusterKeys::parse(keys.secret_pem().as_bytes()).expect("what was written can be read");
    assert_eq!((again.ca_pem(), again.used().id, again.step()), (keys.ca_pem(), keys.used().id, keys.step()));
    assert!(ClusterKeys::parse(keys.ca_pem().as_bytes()).is_err());
}

/// TLS 1.3 encrypts the certificate of a client, so only a real client can bring one to the node's parser.
fn handshake(port: Port, certificate: &[u8]) {
    let authority = &KEYS.used().certificate;
    let shown = if certificate.is_empty() { authority.clone() } else { certificate.to_vec().into() };
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).expect("a valid authority");
    let shown = SingleCertAndKey::from(CertifiedKey::new(vec![shown], STRANGER_KEY.clone()));
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has these versions")
        .with_root_certificates(roots)
        .with_client_cert_resolver(Arc::new(shown));
    let name = if port == Port::Peer { "peer.quoral.invalid" } else { "localhost" };
    let (near, far) = tokio::io::duplex(1 << 20);
    let connect =
        TlsConnector::from(Arc::new(config)).connect(ServerName::try_from(name).expect("a name"), near);
    let (connected, accepted) =
        block_on(async { tokio::join!(connect, TLS.accept(port, Connection::new(far, STRANGER))) });
    // In TLS 1.3 a client is done when it has sent its certificate.
    connected.expect("the stranger has shown its certificate");
    assert!(accepted.is_none(), "a certificate was accepted without its key");
}
