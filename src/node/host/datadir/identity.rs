//! The file `identity.toml`, which says to which node a data directory belongs, and which releases can read it.
//!
//! Format 2 is that of releases of level 1. When the cluster reaches another level (`src/ring/release.rs`), the file gets
//! format 3, which has that level. A release that can't read the rest of the directory reads this file first, refuses it,
//! and so changes nothing.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::error::{DataDirError, IDENTITY, NEWEST_FORMAT, OLDEST_FORMAT};
use crate::ring::release::ReleaseLevel;
use crate::types::hash;
use crate::types::ids::{ClusterId, DiskId, Incarnation, NodeId};

/// A copy of the identity. Each change is written here first, so the copy is never the older of the two.
pub const IDENTITY_TMP: &str = "identity.toml.tmp";

/// To which cluster and node a data directory belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The node.
    pub node_id: NodeId,
    /// The directory itself. Each new directory gets another id.
    pub disk_id: DiskId,
    /// The incarnation of its data. It grows when data was lost.
    pub incarnation: Incarnation,
    /// The least level of a release that can read everything in the directory.
    pub level: ReleaseLevel,
}

/// The content of `identity.toml`. Ids are hexadecimal text. The checksum covers all other fields.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format: u32,
    cluster_id: String,
    node_id: String,
    disk_id: String,
    incarnation: u64,
    /// The level of the directory, from format 3 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    level: Option<u32>,
    checksum: String,
}

fn format_at(level: ReleaseLevel) -> u32 {
    if level > ReleaseLevel::FIRST { NEWEST_FORMAT } else { OLDEST_FORMAT }
}

impl IdentityFile {
    fn new(identity: Identity) -> IdentityFile {
        let mut file = IdentityFile {
            format: format_at(identity.level),
            cluster_id: identity.cluster_id.to_string(),
            node_id: identity.node_id.to_string(),
            disk_id: identity.disk_id.to_string(),
            incarnation: identity.incarnation.0,
            level: (identity.level > ReleaseLevel::FIRST).then_some(identity.level.0),
            checksum: String::new(),
        };
        file.checksum = file.expected_checksum();
        file
    }

    /// The first 8 bytes of the blake3 hash of the fields, in hexadecimal. Each field is one line.
    fn expected_checksum(&self) -> String {
        let IdentityFile { format, cluster_id, node_id, disk_id, incarnation, level, checksum: _ } = self;
        let level = level.map(|level| format!("{level}\n")).unwrap_or_default();
        let fields = format!("{format}\n{cluster_id}\n{node_id}\n{disk_id}\n{incarnation}\n{level}");
        format!("{:016x}", u64::from_be_bytes(hash::of(fields.as_bytes())))
    }
}

fn parse(path: &Path, text: &str) -> Result<Identity, DataDirError> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
        level: Option<u32>,
    }
    let damaged = |problem: String| DataDirError::Damaged { path: path.to_path_buf(), problem };
    // The format is read first, because a newer file may have other fields.
    let Format { format, level } =
        toml::from_str(text).map_err(|error| damaged(error.message().to_string()))?;
    if format > NEWEST_FORMAT {
        return Err(DataDirError::NewerFormat { path: path.to_path_buf(), found: format });
    }
    if format < OLDEST_FORMAT {
        return Err(DataDirError::OlderFormat { path: path.to_path_buf(), found: format });
    }
    let level = level.map_or(ReleaseLevel::FIRST, ReleaseLevel);
    if level > ReleaseLevel::NEWEST {
        return Err(DataDirError::NewerLevel { path: path.to_path_buf(), found: level });
    }
    if format_at(level) != format {
        return Err(damaged(format!("format {format} does not fit level {level}")));
    }
    let file: IdentityFile = toml::from_str(text).map_err(|error| damaged(error.message().to_string()))?;
    if file.checksum != file.expected_checksum() {
        return Err(damaged("the checksum does not match".to_string()));
    }
    Ok(Identity {
        cluster_id: file.cluster_id.parse().map_err(|error| damaged(format!("cluster_id: {error}")))?,
        node_id: file.node_id.parse().map_err(|error| damaged(format!("node_id: {error}")))?,
        disk_id: file.disk_id.parse().map_err(|error| damaged(format!("disk_id: {error}")))?,
        incarnation: Incarnation(file.incarnation),
        level,
    })
}

/// Reads the identity of a data directory, or its copy if it is damaged.
pub fn read(path: &Path) -> Result<Identity, DataDirError> {
    read_file(path, IDENTITY).or_else(|error| {
        let is_damaged = matches!(error, DataDirError::Damaged { .. }) || differ_in_one_bit(path);
        is_damaged.then(|| read_file(path, IDENTITY_TMP).ok()).flatten().ok_or(error)
    })
}

/// A flipped bit can make the format or the level look like that of another release, which would have changed the checksum too.
fn differ_in_one_bit(path: &Path) -> bool {
    let [Ok(one), Ok(other)] = [IDENTITY, IDENTITY_TMP].map(|name| fs::read(path.join(name))) else {
        return false;
    };
    one.len() == other.len() && one.iter().zip(other).map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() == 1
}

/// Overwrites the one of the two files that does not say `identity`. The other one is enough if that fails halfway.
pub fn mend(path: &Path, identity: Identity) {
    for (name, sound) in [(IDENTITY, IDENTITY_TMP), (IDENTITY_TMP, IDENTITY)] {
        let found = read_file(path, name);
        if found.as_ref().ok() != Some(&identity)
            && fs::read(path.join(sound)).and_then(|text| write_over(&path.join(name), &text)).is_ok()
            && !matches!(found, Ok(_) | Err(DataDirError::NoIdentity(_)))
        {
            tracing::warn!("{name} was damaged, and is restored from its copy");
        }
    }
}

fn read_file(path: &Path, name: &str) -> Result<Identity, DataDirError> {
    let file = path.join(name);
    match fs::read_to_string(&file) {
        Ok(text) => parse(&file, &text),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(DataDirError::NoIdentity(path.to_path_buf()))
        }
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            Err(DataDirError::Damaged { path: file, problem: error.to_string() })
        }
        Err(error) => Err(DataDirError::Io { path: file, error }),
    }
}

/// Replaces the identity. After a crash either the old or the new identity is there, and once this has
/// returned, it is the new one.
pub fn write(path: &Path, identity: Identity) -> Result<(), DataDirError> {
    let failed = |path: PathBuf| move |error| DataDirError::Io { path, error };
    let tmp = path.join(IDENTITY_TMP);
    let target = path.join(IDENTITY);
    let text = toml::to_string(&IdentityFile::new(identity))
        .map_err(|error| failed(target.clone())(io::Error::other(error)))?;
    let is_readable = parse(&target, &text).is_ok_and(|again| again == identity);
    assert!(is_readable, "the node could not use its data directory again");
    write_over(&tmp, text.as_bytes()).map_err(failed(tmp.clone()))?;
    fs::rename(&tmp, &target).map_err(failed(target))?;
    File::open(path).and_then(|dir| dir.sync_all()).map_err(failed(path.to_path_buf()))?;
    // The next identity may have to be written when the disk is full. So the file is made now, and keeps its
    // space. If that fails, the next call makes it.
    let _ = write_over(&tmp, text.as_bytes());
    Ok(())
}

/// Writes a file. If the file exists, its space on the disk is used again.
fn write_over(path: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all(text)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}
