//! The file `cluster.key`: the certificate and the private key of the cluster's own authority, in PEM.
//!
//! While the key is replaced, the file has two such pairs. Nodes use the first one, and accept both. Keys are numbered, so
//! the file itself shows at which [`Step`] a rotation is.
//!
//! The file is also the client certificate of an administrator: a client that shows the authority's own certificate, and
//! signs the handshake with its key, holds the cluster key. So any TLS library can log in with the file as it is.

use std::fmt;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::x509;
use crate::types::ids::KeyId;
use crate::types::limits::SMALL_FILE_BYTES;

/// The common name of an authority is this text, its number, and some bytes of its public key. Two authorities in one
/// `ca.pem` need different names, or some TLS libraries try only the first one.
const NAME: &str = "Quoral cluster key";
/// The group may read the file, because Kubernetes gives a Secret to a pod in that way.
const FORBIDDEN_MODE: u32 = 0o027;

/// Why a key file can't be used. The text follows the name of the file, and never quotes its content.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file can't be opened or read.
    #[error("can't be read: {0}")]
    Io(#[from] io::Error),
    /// The permissions of the file, which allow too much.
    #[error(
        "has mode {0:o}, so other users can read or change it, and whoever reads it is an administrator: run `chmod 600` \
         on it, or `chmod 640` if the node reads it through its group"
    )]
    Exposed(u32),
    /// The file has a certificate, but no private key.
    #[error("has no private key: give cluster.key, not ca.pem")]
    Public,
    /// The file has other content.
    #[error(
        "is no cluster key, or is incomplete: copy the cluster's key again, or make a first one with `quoral key init`"
    )]
    Malformed,
    /// The library for certificates has failed.
    #[error("can't be used: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// How far the replacement of a key is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// There is one key.
    Single,
    /// Nodes use the old key, and accept the new one too.
    NewAccepted,
    /// Nodes use the new key, and still accept the old one.
    NewUsed,
}

/// One authority with its private key.
pub struct ClusterKey {
    /// The name of the key in `status` and in logs.
    pub id: KeyId,
    /// 1 for the first key of a cluster, and one more for each replacement.
    pub number: u32,
    /// The self-signed certificate, which clients trust.
    pub certificate: CertificateDer<'static>,
    pair: KeyPair,
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.id)
    }
}

fn common_name(number: u32, pair: &KeyPair) -> String {
    format!("{NAME} {number} {}", &blake3::hash(pair.public_key_raw()).to_hex()[..16])
}

/// The authority never expires: RFC 5280 reserves the end of the year 9999 for that.
fn authority(number: u32, pair: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name(number, pair));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params.not_after = date_time_ymd(9999, 12, 31) + std::time::Duration::from_secs(86_399);
    params
}

impl ClusterKey {
    fn generate(number: u32) -> Result<ClusterKey, KeyError> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = authority(number, &pair).self_signed(&pair)?;
        ClusterKey::of(certificate.into(), pair)
    }

    fn of(certificate: CertificateDer<'static>, pair: KeyPair) -> Result<ClusterKey, KeyError> {
        let name = x509::summary(&certificate).and_then(|summary| summary.common_name).unwrap_or_default();
        let number = name.rsplit(' ').nth(1).and_then(|number| number.parse().ok());
        let number =
            number.filter(|number| common_name(*number, &pair) == name).ok_or(KeyError::Malformed)?;
        let hash = blake3::hash(&certificate);
        let id = KeyId(u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")));
        Ok(ClusterKey { id, number, certificate, pair })
    }

    /// Signs the certificates of a node.
    pub(super) fn issuer(&self) -> Issuer<'static, &KeyPair> {
        Issuer::new(authority(self.number, &self.pair), &self.pair)
    }

    /// The secret from which the keys of gossip are derived.
    pub(super) fn gossip_secret(&self) -> [u8; 32] {
        blake3::derive_key("quoral 2026-12-26 gossip", self.pair.serialized_der())
    }
}

/// The content of a key file: one or two keys.
#[derive(Debug)]
pub struct ClusterKeys(Vec<ClusterKey>);

impl ClusterKeys {
    /// Makes the first key of a cluster.
    pub fn generate() -> Result<ClusterKeys, KeyError> {
        Ok(ClusterKeys(vec![ClusterKey::generate(1)?]))
    }

    /// Reads a key file. Refuses one that other users can read.
    pub fn read(path: &Path) -> Result<ClusterKeys, KeyError> {
        let (bytes, mode) = read_file(path)?;
        ClusterKeys::of_file(&bytes, mode)
    }

    /// The content is judged first, so that nobody is told to hide a `ca.pem`.
    pub(super) fn of_file(bytes: &[u8], mode: u32) -> Result<ClusterKeys, KeyError> {
        let keys = ClusterKeys::parse(bytes)?;
        if mode & FORBIDDEN_MODE == 0 { Ok(keys) } else { Err(KeyError::Exposed(mode & 0o777)) }
    }

    /// Parses the content of a key file.
    pub fn parse(bytes: &[u8]) -> Result<ClusterKeys, KeyError> {
        let bytes = without_mark(bytes);
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
        let secrets: Result<Vec<_>, _> = PrivatePkcs8KeyDer::pem_slice_iter(bytes).collect();
        let (Ok(certificates), Ok(secrets)) = (certificates, secrets) else {
            return Err(KeyError::Malformed);
        };
        match (certificates.len(), secrets.len()) {
            (1, 1) | (2, 2) => {}
            (1.., 0) => return Err(KeyError::Public),
            _ => return Err(KeyError::Malformed),
        }
        let key = |(certificate, secret): (CertificateDer<'static>, PrivatePkcs8KeyDer<'static>)| {
            let pair = KeyPair::from_pkcs8_der_and_sign_algo(&secret, &PKCS_ECDSA_P256_SHA256);
            ClusterKey::of(certificate, pair.map_err(|_| KeyError::Malformed)?)
        };
        certificates.into_iter().zip(secrets).map(key).collect::<Result<_, _>>().map(ClusterKeys)
    }

    /// All keys that nodes accept. The first is the one that they use.
    pub fn accepted(&self) -> &[ClusterKey] {
        &self.0
    }

    /// The key with which nodes sign their certificates and encrypt gossip.
    pub fn used(&self) -> &ClusterKey {
        &self.0[0]
    }

    /// How far a rotation is.
    pub fn step(&self) -> Step {
        match &self.0[..] {
            [used, other] if used.number < other.number => Step::NewAccepted,
            [_, _] => Step::NewUsed,
            _ => Step::Single,
        }
    }

    /// The keys after the next step of a rotation.
    pub fn rotated(mut self) -> Result<ClusterKeys, KeyError> {
        match self.step() {
            Step::Single => self.0.push(ClusterKey::generate(self.used().number.saturating_add(1))?),
            Step::NewAccepted => self.0.reverse(),
            Step::NewUsed => self.0.truncate(1),
        }
        Ok(self)
    }

    /// The content of `cluster.key`, which is secret.
    pub fn secret_pem(&self) -> String {
        let pair = |key: &ClusterKey| {
            pem("CERTIFICATE", &key.certificate) + &pem("PRIVATE KEY", key.pair.serialized_der())
        };
        self.0.iter().map(pair).collect()
    }

    /// The content of `ca.pem`, which is public.
    pub fn ca_pem(&self) -> String {
        self.0.iter().map(|key| pem("CERTIFICATE", &key.certificate)).collect()
    }
}

/// Encodes one section of a PEM file (RFC 7468).
pub fn pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// Editors on Windows put a byte order mark before the first line, which would then not be recognized.
pub(super) fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Returns the content and the permissions of a file. Both belong to the same file, even if it is replaced meanwhile.
pub(super) fn read_file(path: &Path) -> io::Result<(Vec<u8>, u32)> {
    let file = std::fs::File::open(path)?;
    let mode = file.metadata()?.permissions().mode();
    let mut bytes = Vec::new();
    file.take(SMALL_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > SMALL_FILE_BYTES {
        return Err(io::Error::other(format!("it is over the limit of {SMALL_FILE_BYTES} bytes")));
    }
    Ok((bytes, mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(keys: &ClusterKeys) -> Vec<KeyId> {
        keys.accepted().iter().map(|key| key.id).collect()
    }

    #[test]
    fn a_rotation_has_three_steps_and_the_file_shows_each() {
        let next = |keys: ClusterKeys| {
            ClusterKeys::parse(keys.rotated().expect("a key").secret_pem().as_bytes()).expect("a key file")
        };
        let first = ClusterKeys::generate().expect("a key");
        let old = first.used().id;
        let accepted = next(first);
        let new = accepted.accepted()[1].id;
        assert_eq!((accepted.step(), ids(&accepted)), (Step::NewAccepted, vec![old, new]));
        let used = next(accepted);
        assert_eq!((used.step(), ids(&used)), (Step::NewUsed, vec![new, old]));
        let done = next(used);
        assert_eq!((done.step(), ids(&done), done.used().number), (Step::Single, vec![new], 2));
    }

    #[test]
    fn a_file_as_windows_saves_it_has_the_same_key() {
        let keys = ClusterKeys::generate().expect("a key");
        let saved = format!("\u{feff}{}\r\n", keys.secret_pem().replace('\n', "\r\n"));
        assert_eq!(ClusterKeys::parse(saved.as_bytes()).map(|keys| ids(&keys)).ok(), Some(ids(&keys)));
    }

    #[test]
    fn other_files_are_refused_with_their_reason() {
        let (keys, other) =
            (ClusterKeys::generate().expect("a key"), ClusterKeys::generate().expect("a key"));
        let secret = keys.secret_pem();
        let refusal = |text: &str, mode| ClusterKeys::of_file(text.as_bytes(), mode).err();
        assert!(refusal(&secret, 0o640).is_none());
        assert!(matches!(refusal(&secret, 0o100_644), Some(KeyError::Exposed(0o644))));
        assert!(matches!(refusal(&keys.ca_pem(), 0o644), Some(KeyError::Public)));
        let mixed = other.ca_pem() + &secret[keys.ca_pem().len()..];
        for text in ["", &secret[..secret.len() - 40], &mixed, &secret.repeat(3)] {
            assert!(matches!(refusal(text, 0o600), Some(KeyError::Malformed)));
        }
        assert_eq!(format!("{keys:?}"), format!("ClusterKeys([ClusterKey({})])", keys.used().id));
    }
}
