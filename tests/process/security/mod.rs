//! TLS, logins and rights on real nodes. This file has a cluster with a key, and a gRPC client that can show any certificate.
//!
//! When a test ends, the logs and data directories of its nodes are searched for its secrets.

mod certificates;
mod damage;
mod exposure;
mod http;
mod redis;
mod renewal;
mod rights;
mod rolling;
mod sites;
mod strangers;
mod table;

use std::net::SocketAddr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quoral::net::tls::key::{ClusterKeys, pem};
use quoral::net::transport::Stream;
use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::codegen::http::Uri;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::cluster::{Cluster, Node, cli, eventually, said};

const WITHIN: Duration = Duration::from_secs(30);
/// The name in the certificates that nodes show each other.
const PEER_NAME: &str = "peer.quoral.invalid";

/// Nodes that share one key file.
struct Secured {
    cluster: Cluster,
    secrets: Mutex<Vec<String>>,
}

impl Secured {
    /// Makes a key, and the directories of `count` nodes that don't use it yet.
    fn made(count: u16) -> Secured {
        let secured = Secured { cluster: Cluster::made(count), secrets: Mutex::default() };
        let keys = ClusterKeys::generate().expect("a key");
        secured.write("cluster.key", &keys.secret_pem());
        secured.write("ca.pem", &keys.ca_pem());
        secured
    }

    /// `more` has further lines of `[security]`.
    fn start_with(mut self, more: &str) -> Secured {
        (0..self.cluster.nodes.len()).for_each(|at| self.configure(at, more));
        self.cluster.start_all();
        self
    }

    fn configure(&self, at: usize, more: &str) {
        let security = format!("[security]\nkey_file = \"../cluster.key\"\naudit_file = \"audit\"\n{more}\n");
        self.cluster.nodes[at].configure(&security, &self.cluster.bootstrap());
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).expect(name)
    }

    fn write(&self, name: &str, text: &str) {
        let mut options = std::fs::File::options();
        let file = options.write(true).create(true).truncate(true).mode(0o600).open(self.path(name));
        std::io::Write::write_all(&mut file.expect(name), text.as_bytes()).expect(name);
        self.note_private_keys(text);
    }

    /// In PEM, the secret part of a P-256 key begins after 48 characters that all keys share.
    fn note_private_keys(&self, text: &str) {
        let keys = text.split("BEGIN PRIVATE KEY-----").skip(1);
        let lines = keys.filter_map(|key| key.lines().nth(1)).map(|line| line[48..].to_owned());
        self.secrets.lock().expect("no panic").extend(lines);
    }

    /// Runs a command with the cluster key. Its words are separated by spaces.
    fn try_admin(&self, command: &str) -> Output {
        let key = self.path("cluster.key").display().to_string();
        let words: Vec<&str> =
            ["--timeout", "15s", "--key-file", &key].into_iter().chain(command.split(' ')).collect();
        cli(&self.cluster.all_clients(), &words).0
    }

    fn admin(&self, command: &str) -> String {
        let output = self.try_admin(command);
        assert!(output.status.success(), "{command}: {}", said(&output));
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs `quoral user WORDS`, and returns the token that it prints.
    fn token(&self, words: &str) -> String {
        let token = self.admin(&format!("user {words}")).trim().to_owned();
        self.secrets.lock().expect("no panic").push(token.rsplit('_').next().expect("a secret").to_owned());
        token
    }

    /// Waits until `status` has this text.
    fn wait_for_status(&self, text: &str) {
        eventually(WITHIN, || {
            let status = crate::cluster::in_one_line(&said(&self.try_admin("status")));
            if status.contains(text) { Ok(()) } else { Err(status) }
        });
    }

    /// Waits for lines of the first node's audit log that have all these parts, and returns them. Summaries are left out.
    fn audited(&self, parts: &[&str]) -> Vec<serde_json::Value> {
        eventually(WITHIN, || {
            let log = self.read("n1/audit");
            let lines = log
                .lines()
                .filter(|line| parts.iter().all(|part| line.contains(part)) && !line.contains("repeats"));
            let lines: Vec<_> =
                lines.map(serde_json::from_str).collect::<Result<_, _>>().map_err(|e| e.to_string())?;
            if lines.is_empty() { Err(format!("{parts:?} is not in {log}")) } else { Ok(lines) }
        })
    }

    /// A client that trusts the cluster, and shows nothing.
    fn stranger(&self) -> Dialer {
        Dialer { trusts: Some(self.read("ca.pem")), shows: None, token: None, name: "localhost" }
    }

    fn user(&self, token: &str) -> Dialer {
        Dialer { token: Some(token.to_owned()), ..self.stranger() }
    }

    fn showing(&self, certificate_and_key: String) -> Dialer {
        Dialer { shows: Some(certificate_and_key), ..self.stranger() }
    }
}

impl Drop for Secured {
    fn drop(&mut self) {
        fn search(path: &Path, secrets: &[String]) {
            if path.is_dir() {
                return path
                    .read_dir()
                    .expect("a folder")
                    .flatten()
                    .for_each(|entry| search(&entry.path(), secrets));
            }
            let bytes = std::fs::read(path).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            assert!(!secrets.iter().any(|secret| text.contains(secret)), "{} has a secret", path.display());
        }
        self.cluster.nodes.iter_mut().for_each(Node::kill);
        if !std::thread::panicking() {
            let secrets = self.secrets.lock().expect("no panic");
            self.cluster.nodes.iter().for_each(|node| search(&node.dir, &secrets));
        }
    }
}

/// Signs a certificate with this name, with the first key of a key file. Returns it with its private key, in PEM.
fn issue(key_file: &str, name: &str, change: impl FnOnce(&mut CertificateParams)) -> String {
    let named = |common_name: &str| {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params
    };
    let authority = CertificateDer::from_pem_slice(key_file.as_bytes()).expect("a certificate");
    let authority = quoral::net::tls::x509::summary(&authority).and_then(|summary| summary.common_name);
    let secret = PrivatePkcs8KeyDer::from_pem_slice(key_file.as_bytes()).expect("a key");
    let issuer = Issuer::new(named(&authority.expect("a name")), KeyPair::try_from(&secret).expect("a key"));
    let (mut params, pair) = (named(name), KeyPair::generate().expect("a key"));
    change(&mut params);
    let certificate = params.signed_by(&pair, &issuer).expect("a certificate");
    pem("CERTIFICATE", certificate.der()) + &pem("PRIVATE KEY", pair.serialized_der())
}

/// A key file of another authority.
fn foreign_key() -> String {
    ClusterKeys::generate().expect("a key").secret_pem()
}

fn set_mode(path: &Path, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("the file exists");
}

/// What a client trusts and shows.
#[derive(Clone)]
struct Dialer {
    /// Authorities in PEM. `None` means plain text.
    trusts: Option<String>,
    /// A certificate and its key in PEM.
    shows: Option<String>,
    token: Option<String>,
    /// The name that the node's certificate must have.
    name: &'static str,
}

type Signed = InterceptedService<Channel, Dialer>;

impl tonic::service::Interceptor for Dialer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("ASCII"));
        }
        Ok(request)
    }
}

impl Dialer {
    async fn connect(&self, to: SocketAddr) -> std::io::Result<Box<dyn Stream>> {
        let tcp = tokio::net::TcpStream::connect(to).await?;
        tcp.set_nodelay(true)?;
        let Some(trusts) = &self.trusts else { return Ok(Box::new(tcp)) };
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(trusts.as_bytes()).flatten());
        #[allow(deprecated, reason = "the only provider is ring")]
        let config = rustls::ClientConfig::builder().with_root_certificates(roots);
        let mut config = match self.shows.as_deref().map(str::as_bytes) {
            None => config.with_no_client_auth(),
            Some(pem) => {
                let chain = CertificateDer::pem_slice_iter(pem).flatten().collect();
                config
                    .with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(pem).expect("a key"))
                    .expect("it fits")
            }
        };
        // The second is all that `curl --http1.0` offers.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.0".to_vec()];
        let name = ServerName::try_from(self.name).expect("a name");
        Ok(Box::new(tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await?))
    }

    fn channel(&self, to: SocketAddr) -> Signed {
        let dialer = self.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let dialer = dialer.clone();
            async move { dialer.connect(to).await.map(hyper_util::rt::TokioIo::new) }
        });
        InterceptedService::new(
            Endpoint::from_static("http://node").connect_with_connector_lazy(connector),
            self.clone(),
        )
    }

    /// Calls any method with one message, on a connection of its own. Returns `None` if the connection fails, and otherwise the
    /// status, or `Ok` as soon as a message comes.
    async fn call(&self, to: SocketAddr, path: &str, message: &impl prost::Message) -> Option<Status> {
        let (client, connection) = h2::client::handshake(self.connect(to).await.ok()?).await.ok()?;
        tokio::spawn(connection);
        let mut request = tonic::codegen::http::Request::post(format!("http://node{path}"))
            .header("content-type", "application/grpc");
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(()).expect("a request");
        let (response, mut body) = client.ready().await.ok()?.send_request(request, false).ok()?;
        let length = u32::try_from(message.encoded_len()).expect("short").to_be_bytes();
        // The node may have refused the call already.
        let _ = body.send_data([&[0], &length[..], &message.encode_to_vec()].concat().into(), true);
        let (head, mut body) = response.await.ok()?.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return Some(status);
        }
        match body.data().await {
            Some(data) => data.ok().map(|_| Status::ok("")),
            None => Status::from_header_map(&body.trailers().await.ok()??),
        }
    }

    /// The whole answer to a GET, or nothing if the connection fails.
    async fn page(&self, to: SocketAddr, path: &str) -> String {
        self.ask(to, &format!("GET {path}"), "").await
    }

    /// The same for any method and path.
    async fn ask(&self, to: SocketAddr, request: &str, body: &str) -> String {
        let length = body.len();
        let login =
            self.token.as_ref().map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
        let mut answer = String::new();
        if let Ok(mut stream) = self.connect(to).await {
            let request = format!(
                "{request} HTTP/1.1\r\nhost: node\r\n{login}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
            );
            let _ = stream.write_all(request.as_bytes()).await;
            let _ = stream.read_to_string(&mut answer).await;
        }
        answer
    }
}
