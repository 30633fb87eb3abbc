//! The file in which a mirror stores its cursors. Without it the mirror scans both sites again, which costs time but does no harm.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;

use crate::cli::outfile;
use crate::cli::output::{CliError, context_text, parse_base64};

/// The cursors by the id of the link and the name of the site whose feed they belong to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Cursors(pub BTreeMap<String, Bytes>);

impl Cursors {
    /// A file with other contents is refused, because it would be overwritten.
    pub fn read(path: &Path) -> Result<Cursors, CliError> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Cursors::default()),
            read => read.map_err(|error| CliError::file(path, &error))?,
        };
        // The file is not synced, so a power cut can leave it empty.
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(Cursors::default());
        }
        let texts: Option<BTreeMap<String, String>> = serde_json::from_slice(&bytes).ok();
        let decoded = texts.and_then(|texts| {
            texts
                .into_iter()
                .map(|(name, text)| Some((name, parse_base64("cursor", &text).ok()?.into())))
                .collect()
        });
        let problem = || {
            format!(
                "{}: is not the file of a mirror; without it, the mirror scans both sites again",
                path.display()
            )
        };
        decoded.map(Cursors).ok_or_else(|| CliError::error(problem()))
    }

    /// Replaces the file in one step.
    pub fn write(&self, path: &Path) -> Result<(), CliError> {
        let texts: BTreeMap<_, _> =
            self.0.iter().map(|(name, cursor)| (name, context_text(cursor))).collect();
        outfile::write(path, serde_json::json!(texts).to_string().as_bytes())
    }
}
