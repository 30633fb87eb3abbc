//! Flips bits in the files of a data directory, whether its node runs or not.
//!
//! The kind of place is drawn first, because nearly all bytes are in the data blocks of tables. The parts of a table are found by its
//! table of contents, in the format of the crate `sfa`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

/// The kinds of places, and how often each is drawn.
const KINDS: [(&str, u32); 11] = [
    // This file exists only after a clean stop, so it has few chances.
    ("stamps", 10),
    ("companion", 5),
    ("table-data", 10),
    ("table-index", 2),
    ("table-filter", 2),
    ("table-footer", 2),
    ("manifest", 1),
    ("log", 1),
    ("synced", 1),
    ("identity", 1),
    ("other", 1),
];

/// One flipped bit.
#[derive(Debug)]
pub struct Flipped {
    /// The kind of its place. It begins with `table` if a scrub reads the place.
    pub kind: &'static str,
    /// The file and the offset.
    pub place: String,
}

struct Part {
    kind: &'static str,
    path: PathBuf,
    bytes: Range<u64>,
}

/// How many bits were flipped in each kind of place.
pub type Hits = BTreeMap<&'static str, u64>;

/// Flips one bit, and counts it in `hits`. Kinds without a hit come first, so that a run misses no rare kind.
/// Returns `None` if there is no file, or if the node has just deleted the drawn one. Blocks.
pub fn flip(data: &Path, hits: &mut Hits, rng: &mut StdRng) -> Option<Flipped> {
    let folders = ["", "storage/db", "storage/log"].map(|folder| fs::read_dir(data.join(folder)));
    let files = folders.into_iter().flatten().flatten().flatten().map(|file| file.path());
    let mut parts: Vec<Part> =
        files.chain([data.join("storage/stamps")]).flat_map(|file| parts_of(&file)).collect();
    let mut kinds = KINDS.to_vec();
    kinds.retain(|(kind, _)| parts.iter().any(|part| part.kind == *kind && !part.bytes.is_empty()));
    if kinds.iter().any(|(kind, _)| !hits.contains_key(kind)) {
        kinds.retain(|(kind, _)| !hits.contains_key(kind));
    }
    let (kind, _) = *kinds.choose_weighted(rng, |(_, weight)| *weight).ok()?;
    parts.retain(|part| part.kind == kind);
    // The root gives small tables a chance, which have most of the keys that are no records.
    let part = parts.choose_weighted(rng, |part| (part.bytes.end - part.bytes.start).isqrt()).ok()?;
    let at = rng.random_range(part.bytes.clone());
    let file = File::options().read(true).write(true).open(&part.path).ok()?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).ok()?;
    file.write_all_at(&[byte[0] ^ (1 << rng.random_range(0..8))], at).ok()?;
    // The bit is flipped even if this fails.
    let _ = file.sync_data();
    *hits.entry(kind).or_default() += 1;
    Some(Flipped { kind, place: format!("{} at {at}", part.path.strip_prefix(data).ok()?.display()) })
}

fn parts_of(path: &Path) -> Vec<Part> {
    let bytes = fs::read(path).unwrap_or_default();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let part = |(kind, bytes)| Part { kind, path: path.to_owned(), bytes };
    let kind = match &*name {
        "spare" => return Vec::new(),
        "synced" => "synced",
        "stamps" => "stamps",
        _ if path.parent().is_some_and(|folder| folder.ends_with("log")) => "log",
        _ if name.starts_with("identity") => "identity",
        _ if name.starts_with("manifest") || name.starts_with("checkpoint") => "manifest",
        _ if name.parse::<u64>().is_ok() => {
            return sections(&bytes).into_iter().flatten().map(part).collect();
        }
        _ if name.ends_with(".heads") => "companion",
        _ => "other",
    };
    // A new file of the log is filled with zeros.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
    vec![part((kind, 0..used))]
}

/// `None` for a table that is still being written.
fn sections(table: &[u8]) -> Option<Vec<(&'static str, Range<u64>)>> {
    let contents = table.windows(4).rposition(|marker| marker == b"TOC!")?;
    let (count, mut rest) = table[contents + 4..].split_first_chunk()?;
    let mut sections = vec![("table-footer", contents as u64..table.len() as u64)];
    for _ in 0..u32::from_le_bytes(*count) {
        let (start, after) = rest.split_first_chunk()?;
        let (length, after) = after.split_first_chunk()?;
        let (name_length, after) = after.split_first_chunk()?;
        let (name, after) = after.split_at_checked(u16::from_le_bytes(*name_length).into())?;
        rest = after;
        let kind = match name {
            b"data" => "table-data",
            b"index" | b"tli" => "table-index",
            b"filter" | b"filter_tli" => "table-filter",
            _ => "table-footer",
        };
        let start = u64::from_le_bytes(*start);
        sections.push((kind, start..start.checked_add(u64::from_le_bytes(*length))?));
    }
    Some(sections)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;

    #[test]
    fn each_kind_is_hit_before_any_is_hit_twice() {
        let data = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(data.path().join("storage/log")).expect("made");
        let files = ["identity.toml", "peers", "storage/stamps", "storage/log/1"];
        for file in files {
            fs::write(data.path().join(file), "content").expect("written");
        }
        let mut hits = Hits::new();
        let mut rng = StdRng::seed_from_u64(1);
        for _ in files {
            flip(data.path(), &mut hits, &mut rng).expect("flipped");
        }
        assert_eq!(hits, Hits::from([("identity", 1), ("log", 1), ("other", 1), ("stamps", 1)]));
    }
}
