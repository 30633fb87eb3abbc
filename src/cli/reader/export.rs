//! Reads a DynamoDB export that was copied from S3: a folder with two manifests, and the items in `data/*.json.gz`.
//!
//! The files are joined to one stream, in the order of the manifest. gzip's checksums notice a damaged file, and the reader compares
//! the count of items.
//!
//! Caveat: the MD5 sums of the manifest are not checked.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::foreign::INCREMENTAL;
use crate::cli::input::{ION, Stream};
use crate::cli::output::CliError;
use crate::text::escape::excerpt;
use crate::text::rows::BYTE_ORDER_MARK;

const SUMMARY: &str = "manifest-summary.json";
const FILES: &str = "manifest-files.json";
/// A line of the manifest has about 200 bytes, so this is room for far more files than a table of many terabytes has.
const MANIFEST_BYTES: u64 = 64 << 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    item_count: u64,
    output_format: String,
    export_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    data_file_s3_key: String,
}

pub struct Export {
    /// The checkpoint lies beside this file.
    pub manifest: PathBuf,
    pub items: u64,
    /// The size of all data files.
    pub bytes: u64,
    files: Vec<PathBuf>,
}

fn read<T: for<'a> Deserialize<'a>>(path: &Path) -> Result<Vec<T>, CliError> {
    let file = File::open(path).map_err(|error| CliError::file(path, &error))?;
    let mut text = BufReader::new(file.take(MANIFEST_BYTES));
    if text.fill_buf().map_err(|error| CliError::file(path, &error))?.starts_with(BYTE_ORDER_MARK) {
        text.consume(BYTE_ORDER_MARK.len());
    }
    let values = serde_json::Deserializer::from_reader(text).into_iter();
    values.collect::<Result<_, _>>().map_err(|error| refused(path, &excerpt(error.to_string().as_bytes())))
}

fn refused(path: &Path, problem: &str) -> CliError {
    CliError::file(path, &io::Error::other(problem))
}

/// Looks for an export above this folder, and where a copy of the bucket or of `AWSDynamoDB` has it.
fn export_near(folder: &Path) -> Option<PathBuf> {
    let listings = [folder.to_owned(), folder.join("AWSDynamoDB")].into_iter().flat_map(std::fs::read_dir);
    let below = listings.flatten().flatten().map(|entry| entry.path());
    below.chain([folder.join("..")]).find(|near| near.join(SUMMARY).exists())
}

impl Export {
    /// `None` unless `path` is a folder or a manifest. Fails if a file is missing, so that nothing is loaded then.
    pub fn at(path: &Path) -> Result<Option<Export>, CliError> {
        let folder = match path.parent() {
            _ if path.is_dir() => path,
            Some(folder) if path.ends_with(SUMMARY) || path.ends_with(FILES) => folder,
            _ => return Ok(None),
        };
        let (summary_path, manifest) = (folder.join(SUMMARY), folder.join(FILES));
        if !summary_path.exists() {
            let advice = match export_near(folder) {
                Some(export) => {
                    format!("an export of DynamoDB is in {}, so name that folder", export.display())
                }
                None => "name a file, or the folder AWSDynamoDB/ID of a DynamoDB export".to_owned(),
            };
            return Err(refused(folder, &format!("is a folder without {SUMMARY}; {advice}")));
        }
        let summary: Summary =
            read(&summary_path)?.pop().ok_or_else(|| refused(&summary_path, "is empty"))?;
        if summary.export_type.is_some_and(|kind| kind != "FULL_EXPORT") {
            return Err(refused(&summary_path, INCREMENTAL));
        } else if summary.output_format != "DYNAMODB_JSON" {
            return Err(refused(&summary_path, &format!("the export {ION}")));
        }
        let mut export = Export { manifest, items: summary.item_count, bytes: 0, files: Vec::new() };
        for Listed { data_file_s3_key: key } in read(&export.manifest)? {
            let mut file = folder.join("data").join(Path::new(&key).file_name().unwrap_or_default());
            // Some browsers unpack what they download.
            if !file.exists() && file.with_extension("").is_file() {
                file.set_extension("");
            }
            export.bytes += file.metadata().map_err(|error| CliError::file(&file, &error))?.len();
            export.files.push(file);
        }
        if export.files.windows(2).any(|pair| pair[0].extension() != pair[1].extension()) {
            return Err(refused(
                &folder.join("data"),
                "has packed and unpacked files; unpack all with gunzip",
            ));
        }
        Ok(Some(export))
    }

    pub fn open(&self) -> Stream {
        Box::new(Joined { open: Box::new(io::empty()), next: self.files.clone().into_iter() })
    }
}

/// Has one file open at a time, because an export may have thousands.
struct Joined {
    open: Stream,
    next: std::vec::IntoIter<PathBuf>,
}

impl Read for Joined {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.open.read(into)?;
            let Some(path) = (count == 0 && !into.is_empty()).then(|| self.next.next()).flatten() else {
                return Ok(count);
            };
            self.open = Box::new(File::open(path)?);
        }
    }
}
