//! TLS on a connection to a node: the files that it needs, the handshake, and what to tell a user when that fails.

use std::fmt;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore};
use tokio::io::AsyncBufRead as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The largest file that is read. A bundle of all public authorities is smaller.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The system of a node that stands still accepts connections, and nothing follows. The client then needs time for another node.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client with a certificate waits to hear whether the node takes it. A proxy may be silent until a request comes.
const VERDICT_TIMEOUT: Duration = Duration::from_millis(500);
/// The mode bits that a cluster key must not have. Nodes have the same rule.
const FORBIDDEN_MODE: u32 = 0o027;
/// The name in the certificate that a node shows to other nodes.
const PEER_NAME: &str = "peer.quoral.invalid";
/// Offered as a protocol, this asks a node with `security.cert_file` for its certificate from the cluster key.
const TRUSTS_ONLY_KEY: &[u8] = b"quoral-cluster-key";
pub const WHICH_PORT: &str = "Is it the node's port for clients? That is `listen.client`, by default 7400";

/// The PEM files of a client.
#[derive(Debug, Clone, Default)]
pub struct Files {
    pub ca: Option<PathBuf>,
    /// A client certificate, and its private key.
    pub cert: Option<(PathBuf, PathBuf)>,
    pub cluster_key: Option<PathBuf>,
}

impl Files {
    fn trust_only_key(&self, system_roots: &RootCertStore) -> bool {
        self.cluster_key.is_some() && self.ca.is_none() && system_roots.is_empty()
    }

    /// Whether all are plain files. A pipe gives its content once, and to open it again may block for ever.
    fn can_be_read_again(&self) -> bool {
        let cert = self.cert.iter().flat_map(|(cert, key)| [cert, key]);
        self.ca.iter().chain(&self.cluster_key).chain(cert).all(|path| path.is_file())
    }
}

/// The TLS settings of a client.
pub struct Tls {
    files: Files,
    system_roots: RootCertStore,
    last_good: Mutex<Arc<ClientConfig>>,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

/// A handshake that would fail again, because one end does not trust or understand the other. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Untrusted(String);

impl Tls {
    /// Reads the files. The error is a message for the user.
    pub fn read(files: Files, with_system_roots: bool) -> Result<Tls, String> {
        let mut system_roots = RootCertStore::empty();
        if with_system_roots {
            system_roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        let last_good = Mutex::new(config(&files, &system_roots)?);
        Ok(Tls { files, system_roots, last_good })
    }

    fn newest_config(&self) -> Arc<ClientConfig> {
        let newest = self.files.can_be_read_again().then(|| config(&self.files, &self.system_roots));
        let mut last_good = self.last_good.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Ok(newest)) = newest {
            *last_good = newest;
        }
        last_good.clone()
    }

    /// Makes the handshake with the node at `host`. An error that contains [`Untrusted`] is a mistake in the settings.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let host = host.trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            io::Error::other(Untrusted(format!(
                "TLS needs a DNS name or an IP address, and {host:?} is neither"
            )))
        })?;
        let config = self.newest_config();
        let has_certificate = config.client_auth_cert_resolver.has_certs();
        let handshake = timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(config).connect(name, socket));
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the node does not answer the TLS handshake");
        let mut stream = handshake.await.map_err(late)?.map_err(|error| self.explain(host, error))?;
        if has_certificate {
            // In TLS 1.3 the client finishes before the node has judged its certificate. If a request were sent now, a refusal
            // would look like a broken connection, and leave a write in doubt. The node's first bytes are not consumed here.
            let verdict = std::future::poll_fn(|cx| Pin::new(&mut stream).poll_fill_buf(cx).map_ok(|_| ()));
            if let Ok(Err(error)) = timeout(VERDICT_TIMEOUT, verdict).await {
                return Err(self.explain(host, error));
            }
        }
        Ok(stream)
    }

    fn explain(&self, host: &str, error: io::Error) -> io::Error {
        let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) else {
            // A node that shuts down does this too, so the request may be sent again.
            return io::Error::new(
                error.kind(),
                format!("the connection ended in the TLS handshake: {error}"),
            );
        };
        let text = match cause {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)
                if self.files.trust_only_key(&self.system_roots) =>
            {
                "the node's certificate does not come from the key in `key_file`: give the cluster.key that the nodes have \
                 now. If a proxy answers in its place, give the proxy's authority as `ca_file` too"
                    .to_owned()
            }
            rustls::Error::InvalidCertificate(problem) => explain_certificate(host, problem),
            rustls::Error::InvalidMessage(_) => {
                "the node speaks no TLS on this port. If its cluster has no key, leave out `ca_file`, `system_roots`, \
                 `key_file` and the login, also in the variables"
                    .to_owned()
            }
            rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => {
                format!("this port does not speak gRPC. {WHICH_PORT}")
            }
            rustls::Error::AlertReceived(alert) if is_about_certificate(*alert) => match self.files {
                Files { cert: Some(_), .. } => format!(
                    "the node refuses the certificate in `cert_file` ({alert:?}), and its audit log says why. It must be \
                     valid now, allow client authentication, have CA:FALSE, and come with its chain from an authority in the \
                     node's security.client_ca_file"
                ),
                Files { cluster_key: Some(_), .. } => format!(
                    "the node does not accept the key in `key_file` ({alert:?}): give the cluster.key that the nodes have now"
                ),
                _ => format!(
                    "this port wants a client certificate ({alert:?}). {WHICH_PORT}"
                ),
            },
            rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure) => format!(
                "the other end has no version or cipher of TLS in common with this client ({cause}): a proxy must offer \
                 TLS 1.3, or 1.2 with ECDHE. {WHICH_PORT}"
            ),
            other => format!("the TLS handshake failed: {other}"),
        };
        io::Error::other(Untrusted(text))
    }
}

fn explain_certificate(host: &str, problem: &CertificateError) -> String {
    use CertificateError as E;
    match problem {
        E::UnknownIssuer | E::BadSignature => {
            "the node's certificate comes from an authority that this client does not trust: give the present ca.pem of \
             this cluster as `ca_file`, or the authority of the node's security.cert_file, which must include all \
             intermediate certificates"
                .to_owned()
        }
        E::NotValidForNameContext { presented, .. } if presented.iter().any(|name| name.contains(PEER_NAME)) => {
            format!("this is the port for other nodes. {WHICH_PORT}")
        }
        E::NotValidForName | E::NotValidForNameContext { .. } => format!(
            "the node's certificate lacks the name {host}: add it to security.names in the node's configuration (or to \
             its own certificate, if it has security.cert_file), or use the address and the port that the node advertises for \
             clients"
        ),
        E::Expired | E::ExpiredContext { .. } | E::NotValidYet | E::NotValidYetContext { .. } => format!(
            "the node's certificate is not valid now ({problem}): check the clocks of both machines, and renew the \
             node's security.cert_file if it has one"
        ),
        E::UnsupportedSignatureAlgorithmContext { .. } | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the node's certificate is signed with SHA-1 or another algorithm that is not supported: have its \
             security.cert_file signed with SHA-256"
                .to_owned()
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "the node's certificate is not for servers: its security.cert_file needs extendedKeyUsage=serverAuth".to_owned()
        }
        E::Other(other) if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) => {
            "the node's certificate is that of an authority (CA:TRUE): make its security.cert_file with \
             basicConstraints=CA:FALSE"
                .to_owned()
        }
        _ => format!(
            "the node's certificate breaks a rule of X.509 ({problem}): run `quoral config check` on the node, and have its \
             security.cert_file issued again"
        ),
    }
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription as A;
    matches!(
        alert,
        A::BadCertificate
            | A::UnsupportedCertificate
            | A::CertificateRevoked
            | A::CertificateExpired
            | A::CertificateUnknown
            | A::CertificateRequired
            | A::UnknownCA
            | A::AccessDenied
            | A::DecryptError
    )
}

#[allow(deprecated, reason = "src/net/tls/mod.rs says why the provider is ring")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn config(files: &Files, system_roots: &RootCertStore) -> Result<Arc<ClientConfig>, String> {
    let mut roots = system_roots.clone();
    let mut own = None;
    if let Some(path) = &files.ca {
        read_text("ca_file", path)?.add_authorities_to(&mut roots)?;
    }
    if let Some(path) = &files.cluster_key {
        let file = read_text("key_file", path)?;
        let key = file.private_key("give cluster.key here; ca.pem belongs in `ca_file`")?;
        if file.mode & FORBIDDEN_MODE != 0 {
            return Err(format!(
                "{}: has mode {:o}, so other users can read or change it, and whoever reads it is an administrator: run \
                 `chmod 600` on it",
                file.name,
                file.mode & 0o777
            ));
        }
        file.add_authorities_to(&mut roots)?;
        // During a rotation the file has a second authority, which is no part of the chain.
        let chain = file.certificates()?.into_iter().take(1).collect();
        own = Some((file.name, chain, key));
    }
    if let Some((cert, key)) = &files.cert {
        let cert = read_text("cert_file", cert)?;
        let key = read_text("cert_key_file", key)?.private_key("it must be in PEM, and have no password")?;
        own = Some((cert.name.clone(), cert.certificates()?, key));
    }
    if roots.is_empty() {
        return Err("`system_roots`: this system has no authorities; install them, or give `ca_file`".into());
    }
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| format!("TLS: {error}"))?.with_root_certificates(roots);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some((name, chain, key)) => builder.with_client_auth_cert(chain, key).map_err(|error| match error {
            rustls::Error::InvalidCertificate(problem) => format!(
                "{name}: the certificate can't be used ({problem}). It must have version 3, which openssl makes only if it \
                 is given an extension, such as extendedKeyUsage=clientAuth"
            ),
            rustls::Error::InconsistentKeys(_) => {
                format!("{name}: the private key does not belong to the first certificate")
            }
            _ => format!(
                "{name}: the private key has a type that is not supported: use RSA with 2048 to 4096 bits (not RSA-PSS), \
                 Ed25519, or ECDSA with P-256 or P-384 and its public part"
            ),
        })?,
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    if files.trust_only_key(system_roots) {
        config.alpn_protocols.push(TRUSTS_ONLY_KEY.to_vec());
    }
    // A resumed session would skip the check of a certificate whose authority has been dropped meanwhile.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// A small text file. It has no `Debug`, because it may hold a secret.
pub struct TextFile {
    /// The setting and the path, for errors.
    name: String,
    /// The content without a byte order mark, and without spaces around its lines.
    pub text: String,
    mode: u32,
}

/// Reads the file that a setting names. The error is a message for the user.
pub fn read_text(setting: &str, path: &Path) -> Result<TextFile, String> {
    let shown = path.display().to_string();
    let name = format!("`{setting}` {shown}");
    let read = || -> io::Result<(Vec<u8>, u32)> {
        let file = std::fs::File::open(path)?;
        #[cfg(unix)]
        let mode = std::os::unix::fs::MetadataExt::mode(&file.metadata()?);
        #[cfg(not(unix))]
        let mode = 0;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok((bytes, mode))
    };
    let (bytes, mode) = read().map_err(|error| {
        if shown.trim_start().starts_with("qrl_") || shown.contains("-----BEGIN") {
            return format!("`{setting}`: must be the name of a file, and not its content");
        }
        format!("{name}: can't be read: {error}")
    })?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("{name}: is over the limit of {FILE_BYTES_MAX} bytes"));
    }
    let text = String::from_utf8_lossy(&bytes);
    // Files that were joined with `cat` have a mark in the middle.
    let lines = text.lines().map(|line| line.trim_start_matches('\u{feff}').trim());
    Ok(TextFile { name, text: lines.flat_map(|line| [line, "\n"]).collect(), mode })
}

// The errors of the PEM parser are left out of the messages, because they can quote the file.
impl TextFile {
    fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        all.ok().filter(|all| !all.is_empty()).ok_or_else(|| self.no_certificate())
    }

    fn add_authorities_to(&self, roots: &mut RootCertStore) -> Result<(), String> {
        let (added, _) = roots.add_parsable_certificates(self.certificates()?);
        if added == 0 { Err(self.no_certificate()) } else { Ok(()) }
    }

    fn no_certificate(&self) -> String {
        format!("{}: has no certificate in PEM, or is incomplete", self.name)
    }

    fn private_key(&self, advice: &str) -> Result<PrivateKeyDer<'static>, String> {
        PrivateKeyDer::from_pem_slice(self.text.as_bytes())
            .map_err(|_| format!("{}: has no private key: {advice}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mistakes_with_certificates_get_a_remedy() {
        let authority = rustls::OtherError(Arc::new(webpki::Error::CaUsedAsEndEntity));
        let weak = CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: Vec::new(),
            supported_algorithms: Vec::new(),
        };
        for (problem, remedy) in [
            (CertificateError::Other(authority), "CA:FALSE"),
            (weak, "SHA-256"),
            (CertificateError::InvalidPurpose, "serverAuth"),
            (CertificateError::UnknownIssuer, "intermediate"),
        ] {
            assert!(explain_certificate("db", &problem).contains(remedy), "{problem}");
        }
    }
}
