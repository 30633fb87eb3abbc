//! The operator's certificate with its chain: why clients would refuse it, and whether it may replace the one in use.
//!
//! Rules:
//! 1. A new chain is refused if it has a kind of [`Flaw`] that the one in use lacks, or if it has lost one of the node's
//!    names. So a renewal that goes wrong shuts no client out, and an operator whose clients accept a flaw can still renew.
//! 2. A chain that has expired is replaced by any other.
//! 3. A flaw does not stop a start. The other nodes need this one, and its own clock may be what is wrong.
//!
//! Caveat: the node does not know which authorities its clients trust. It notices a missing intermediate certificate only because
//! the chain in use has more of them.
//!
//! A node's certificate must say `CA:FALSE` (which `openssl req -x509` leaves out), allow `serverAuth`, and be signed with SHA-256 or
//! SHA-384. Its key must be RSA with 2048 to 4096 bits (not RSA-PSS), Ed25519, or ECDSA with P-256 or P-384. The file of an ECDSA key
//! must include the public key.

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, Error, RootCertStore};

use super::x509::{self, Summary};
use crate::types::time::WallMs;

const WEAK_SIGNATURE: &str =
    "is signed with SHA-1 or another algorithm that is not supported: have it signed with SHA-256";
const UNRELATED: &str =
    "is followed by certificates that have not issued it: give only the intermediate ones that came with it";

/// The hosts by which clients may ask for a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    /// The host of the address that the node advertises to clients.
    pub advertised: String,
    /// All host names and IP addresses of the node.
    pub all: Vec<String>,
}

/// Why some clients refuse a chain. The text continues a sentence that begins with the file. Certificates are counted from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    #[error("has expired: its certificate number {number} was valid until {}", .at.utc())]
    Expired { number: usize, at: WallMs },
    #[error("is not valid yet, by this node's clock: its certificate number {number} begins at {}", .at.utc())]
    Early { number: usize, at: WallMs },
    #[error("{0}")]
    Unfit(String),
    #[error("is for another host: its subjectAltName must have {0}, which this node advertises to clients")]
    OtherHost(String),
    #[error("lacks {0} in its subjectAltName, so clients can't use the address that this node advertises")]
    NotAdvertised(String),
    #[error("lacks {0} in its subjectAltName, which clients can use now. If that is right, restart the node")]
    NameLost(String),
    #[error(
        "seems to lack an intermediate certificate: give the whole chain, such as fullchain.pem. If the chain has \
         really become shorter, append its root certificate"
    )]
    Incomplete,
}

/// A chain with the private key of its first certificate.
pub(super) struct Chain {
    pub(super) certified: Arc<CertifiedKey>,
    /// One for each certificate of the file, up to a malformed one. There is at least one.
    summaries: Vec<Summary>,
    /// Indexes of the first certificate, of its issuer, and so on, as far as the file has them.
    path: Vec<usize>,
    unfit: Option<String>,
}

impl Chain {
    /// Fails if no handshake could be made with these. The error continues a sentence that begins with the files.
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        provider: &CryptoProvider,
    ) -> Result<Chain, String> {
        let summaries: Vec<Summary> = certificates.iter().map_while(|der| x509::summary(der)).collect();
        if summaries.is_empty() {
            return Err("has a malformed certificate".into());
        }
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            "has a private key of a type that is not supported: use RSA with 2048 to 4096 bits (not RSA-PSS), Ed25519, or \
             ECDSA with P-256 or P-384 and its public part"
        })?;
        let certified = Arc::new(CertifiedKey::new(certificates, key));
        certified.keys_match().map_err(|error| match error {
            Error::InvalidCertificate(problem) => defect(&problem),
            _ => "has a private key that does not belong to the first certificate".into(),
        })?;
        let mut path = vec![0];
        let mut last = &summaries[0];
        while !last.is_root()
            && let Some(next) =
                (1..summaries.len()).find(|at| summaries[*at].subject == last.issuer && !path.contains(at))
        {
            path.push(next);
            last = &summaries[next];
        }
        let chain = Chain { certified, summaries, path, unfit: None };
        Ok(Chain { unfit: chain.verify(provider).err(), ..chain })
    }

    fn links(&self) -> impl Iterator<Item = &Summary> {
        self.path.iter().map(|at| &self.summaries[*at])
    }

    /// The index of the last certificate of the path.
    fn top(&self) -> usize {
        self.path[self.path.len() - 1]
    }

    /// Verifies the chain like a client that trusts its last certificate. Dates and names are left out.
    fn verify(&self, provider: &CryptoProvider) -> Result<(), String> {
        let all = &self.certified.cert;
        if self.summaries.len() < all.len() {
            return Err(format!("is malformed from its certificate number {} on", self.summaries.len() + 1));
        }
        let algorithms = provider.signature_verification_algorithms.all;
        let is_known = |of: &Summary| algorithms.iter().any(|one| *one.signature_alg_id() == *of.algorithm);
        // Nobody checks the signature of a root.
        if !self.links().all(|link| link.is_root() || is_known(link)) {
            return Err(WEAK_SIGNATURE.into());
        }
        let first = &self.summaries[0];
        let has_others = self.summaries.iter().any(|other| other.subject != first.subject);
        if self.path.len() == 1 && !first.is_root() && has_others {
            return Err(UNRELATED.into());
        }
        let begins = self.links().map(|link| link.begins.0).max().unwrap_or_default();
        let time = UnixTime::since_unix_epoch(Duration::from_millis(begins));
        let issuers: Vec<_> = self.path[1..].iter().map(|at| all[*at].clone()).collect();
        let mut roots = RootCertStore::empty();
        let verified = roots.add(all[self.top()].clone()).and_then(|()| {
            let first = ParsedCertificate::try_from(&all[0])?;
            verify_server_cert_signed_by_trust_anchor(&first, &roots, &issuers, time, algorithms)
        });
        match verified {
            Ok(()) | Err(Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => Ok(()),
            Err(Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) if issuers.is_empty() => Ok(()),
            Err(Error::InvalidCertificate(problem)) => Err(defect(&problem)),
            Err(other) => Err(format!("can't be verified: {other}")),
        }
    }

    /// When the first of its certificates ends.
    pub(super) fn expires(&self) -> WallMs {
        self.summaries.iter().fold(WallMs(u64::MAX), |first, one| first.min(one.expires))
    }

    /// For how long the node's own certificate was issued.
    pub(super) fn lifetime(&self) -> Duration {
        Duration::from_millis(self.summaries[0].expires.0.saturating_sub(self.summaries[0].begins.0))
    }

    fn has_name(&self, name: &str) -> bool {
        let (Ok(first), Ok(name)) =
            (ParsedCertificate::try_from(&self.certified.cert[0]), ServerName::try_from(name))
        else {
            return false;
        };
        verify_server_name(&first, &name).is_ok()
    }

    /// The gravest comes first.
    pub(super) fn flaws(&self, names: &Names, now: WallMs) -> Vec<Flaw> {
        let numbered = || (1..).zip(&self.summaries);
        let mut flaws = Vec::new();
        let expired = numbered().find(|(_, one)| one.expires < now);
        flaws.extend(expired.map(|(number, one)| Flaw::Expired { number, at: one.expires }));
        let early = numbered().find(|(_, one)| one.begins > now);
        flaws.extend(early.map(|(number, one)| Flaw::Early { number, at: one.begins }));
        flaws.extend(self.unfit.clone().map(Flaw::Unfit));
        if !self.has_name(&names.advertised) {
            if !names.all.iter().any(|name| self.has_name(name)) {
                flaws.push(Flaw::OtherHost(names.advertised.clone()));
            }
            flaws.push(Flaw::NotAdvertised(names.advertised.clone()));
        }
        flaws
    }

    /// Why this chain must not replace the one in use, if there is a reason.
    pub(super) fn objection(&self, in_use: &Chain, names: &Names, now: WallMs) -> Option<Flaw> {
        if in_use.expires() < now {
            return None;
        }
        let known: Vec<_> = in_use.flaws(names, now).iter().map(discriminant).collect();
        let new = self.flaws(names, now).into_iter().find(|flaw| !known.contains(&discriminant(flaw)));
        let lost = names.all.iter().find(|name| in_use.has_name(name) && !self.has_name(name));
        let length = |chain: &Chain| chain.links().filter(|link| !link.is_root()).count();
        let top = &self.summaries[self.top()];
        let is_cut = !top.is_root()
            && length(self) < length(in_use)
            && top.issuer != in_use.summaries[in_use.top()].issuer;
        new.or(lost.cloned().map(Flaw::NameLost)).or(is_cut.then_some(Flaw::Incomplete))
    }
}

/// What is wrong with a certificate, apart from its dates, its names and its authority. The text continues a sentence about it.
pub(super) fn defect(problem: &CertificateError) -> String {
    use CertificateError as E;
    let of_webpki = match problem {
        E::Other(other) => other.0.downcast_ref::<webpki::Error>(),
        _ => None,
    };
    match (problem, of_webpki) {
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            "is that of an authority (CA:TRUE): make it with basicConstraints=CA:FALSE".into()
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "has version 1: give openssl an extension, such as subjectAltName, so that it makes version 3"
                .into()
        }
        (_, Some(webpki::Error::EndEntityUsedAsCa)) => {
            "has an issuer that is no authority: that one needs basicConstraints=CA:TRUE".into()
        }
        (
            E::UnsupportedSignatureAlgorithmContext { .. }
            | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            _,
        ) => WEAK_SIGNATURE.into(),
        (E::InvalidPurpose | E::InvalidPurposeContext { .. }, _) => {
            "has the wrong extendedKeyUsage: a node needs serverAuth, and a client clientAuth".into()
        }
        (E::BadSignature, _) => {
            "is not signed by the next certificate: give the chain that was issued with it".into()
        }
        (_, Some(rule)) => format!("breaks a rule of X.509 ({rule}): have it issued again"),
        (other, None) => format!("is not valid ({other}): have it issued again"),
    }
}

#[cfg(test)]
#[path = "chain_tests.rs"]
mod tests;
