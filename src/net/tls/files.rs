//! The files of `[security]`, which a node reads again when they change.
//!
//! The content is compared, not the time of the file. So a symbolic link that is replaced counts too, as Kubernetes does it.
//!
//! Rules:
//! 1. A new content counts only when two reads in a row have found it. A file that is half written may look whole, for example
//!    with the first of two keys.
//! 2. A content that can't be used leaves the one before in use. It does not hold up the other files.
//! 3. A certificate that `chain.rs` objects to is judged again and again, because time can end the objection.
//!
//! A new certificate that fails a check is accepted if the current one fails in the same way. A node does not know which CA its clients trust,
//! so a shorter chain is its only sign of a missing intermediate certificate.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::chain::{Chain, Flaw, Names};
use super::key::{ClusterKeys, read_file, without_mark};
use crate::security::login::Mode;
use crate::types::error::Invalid;
use crate::types::time::WallMs;

/// The settings of a node that has a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub mode: Mode,
    pub key_file: PathBuf,
    pub names: Names,
    /// The operator's certificate for the ports of clients, and its private key.
    pub certificate: Option<[PathBuf; 2]>,
    pub client_ca_file: Option<PathBuf>,
}

/// The bytes and the permissions of each file of a setting, or why one can't be read.
type Content = Result<Vec<(Vec<u8>, u32)>, String>;

/// Finds what the files of a setting mean, or why they can't be used.
type Parse<T> = fn(&[(Vec<u8>, u32)]) -> Result<T, String>;

/// What one setting's files mean.
pub(super) struct Watched<T> {
    setting: &'static str,
    paths: Vec<PathBuf>,
    parse: Parse<T>,
    last_read: Content,
    last_judged: Content,
    problem: Option<Invalid>,
    pub(super) value: T,
}

fn content(paths: &[PathBuf]) -> Content {
    paths.iter().map(|path| read_file(path).map_err(|error| format!("can't be read: {error}"))).collect()
}

fn problem(setting: &str, paths: &[PathBuf], problem: &str) -> Invalid {
    let paths: Vec<String> = paths.iter().map(|path| format!("{path:?}")).collect();
    Invalid::new(setting, format!("{} {problem}", paths.join(" with ")))
}

impl<T> Watched<T> {
    fn read(setting: &'static str, paths: Vec<PathBuf>, parse: Parse<T>) -> Result<Watched<T>, Invalid> {
        let content = content(&paths);
        let value =
            content.clone().and_then(|files| parse(&files)).map_err(|why| problem(setting, &paths, &why))?;
        Ok(Watched {
            setting,
            paths,
            parse,
            last_read: content.clone(),
            last_judged: content,
            problem: None,
            value,
        })
    }

    /// Returns the name of the setting if it has a new value.
    fn read_again(&mut self) -> Option<&'static str> {
        let before = std::mem::replace(&mut self.last_read, content(&self.paths));
        if before != self.last_read || before == self.last_judged {
            return None;
        }
        self.last_judged = before.clone();
        let parsed = before.and_then(|files| (self.parse)(&files));
        self.problem =
            parsed.map(|value| self.value = value).err().map(|why| problem(self.setting, &self.paths, &why));
        self.problem.is_none().then_some(self.setting)
    }
}

/// The operator's own certificate.
pub(super) struct OperatorCertificate {
    file: Watched<Arc<Chain>>,
    pub(super) in_use: Arc<Chain>,
    /// Why the chain in the file is not the one in use.
    objection: Option<Invalid>,
}

impl OperatorCertificate {
    fn read(paths: [PathBuf; 2]) -> Result<OperatorCertificate, Invalid> {
        let file = Watched::read("security.cert_file", paths.into(), chain)?;
        Ok(OperatorCertificate { in_use: file.value.clone(), file, objection: None })
    }

    fn read_again(&mut self, names: &Names, now: WallMs) -> Option<&'static str> {
        self.file.read_again();
        self.objection = None;
        if self.file.problem.is_some() || Arc::ptr_eq(&self.file.value, &self.in_use) {
            return None;
        }
        if let Some(flaw) = self.file.value.objection(&self.in_use, names, now) {
            self.objection = Some(problem(self.file.setting, &self.file.paths[..1], &flaw.to_string()));
            return None;
        }
        self.in_use = self.file.value.clone();
        Some(self.file.setting)
    }
}

/// All files of a node.
pub(super) struct Files {
    pub(super) keys: Watched<Arc<ClusterKeys>>,
    pub(super) certificate: Option<OperatorCertificate>,
    pub(super) client_authorities: Option<Watched<Arc<RootCertStore>>>,
}

impl Files {
    pub(super) fn read(settings: &Settings) -> Result<Files, Invalid> {
        let client_authorities = |path| Watched::read("security.client_ca_file", vec![path], authorities);
        Ok(Files {
            keys: Watched::read("security.key_file", vec![settings.key_file.clone()], cluster_keys)?,
            certificate: settings.certificate.clone().map(OperatorCertificate::read).transpose()?,
            client_authorities: settings.client_ca_file.clone().map(client_authorities).transpose()?,
        })
    }

    /// Returns the settings that have a new value.
    pub(super) fn read_again(&mut self, names: &Names, now: WallMs) -> Vec<&'static str> {
        let certificate = self.certificate.as_mut().and_then(|one| one.read_again(names, now));
        let authorities = self.client_authorities.as_mut().and_then(Watched::read_again);
        [self.keys.read_again(), certificate, authorities].into_iter().flatten().collect()
    }

    /// The gravest flaw of the operator's certificate that is in use.
    pub(super) fn flaw(&self, names: &Names, now: WallMs) -> Option<Flaw> {
        self.certificate.as_ref()?.in_use.flaws(names, now).into_iter().next()
    }

    /// Why a file as it is now can't be used; empty if all can.
    pub(super) fn problem(&self) -> String {
        let certificate =
            self.certificate.as_ref().and_then(|one| one.file.problem.as_ref().or(one.objection.as_ref()));
        let authorities = self.client_authorities.as_ref().and_then(|file| file.problem.as_ref());
        self.keys
            .problem
            .as_ref()
            .or(certificate)
            .or(authorities)
            .map(ToString::to_string)
            .unwrap_or_default()
    }
}

fn cluster_keys(files: &[(Vec<u8>, u32)]) -> Result<Arc<ClusterKeys>, String> {
    let (bytes, mode) = &files[0];
    ClusterKeys::of_file(bytes, *mode).map(Arc::new).map_err(|error| error.to_string())
}

/// The errors of the PEM parser are not passed on, because they quote lines of the file.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Option<Vec<_>> = CertificateDer::pem_slice_iter(without_mark(pem)).map(Result::ok).collect();
    found
        .filter(|found| !found.is_empty())
        .ok_or_else(|| "has no certificate in PEM, or is incomplete".into())
}

fn chain(files: &[(Vec<u8>, u32)]) -> Result<Arc<Chain>, String> {
    let certificates = certificates(&files[0].0)?;
    let key = PrivateKeyDer::from_pem_slice(without_mark(&files[1].0));
    let key = key.map_err(|_| "has no private key in PEM; a key with a password can't be used")?;
    Chain::new(certificates, key, &provider()).map(Arc::new)
}

fn authorities(files: &[(Vec<u8>, u32)]) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&files[0].0)? {
        roots.add(certificate).map_err(|error| format!("has a certificate that can't be used: {error}"))?;
    }
    Ok(Arc::new(roots))
}

/// The one provider of cryptography. rustls has deprecated it only because it has no post-quantum key exchange.
#[allow(deprecated)]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
