//! The stamp cache as a stream of bytes: a header, and then each shard, so that the cache is never in memory twice.
//!
//! Each part has a length before it and a checksum after it. The checksum covers all parts so far, so none can change its place.

use std::io::{self, Read, Write};

use crc32fast::Hasher;

use super::{Cached, KeyHash, SHARD_KEYS, Shard, StampCache};

const FORMAT: &[u8] = b"stamps 2";
/// A damaged length must not take all memory.
const PART_BYTES_MAX: u32 = 16 << 20;

impl StampCache {
    /// What an entry takes in the stream.
    pub const SAVED_ENTRY_BYTES: usize = size_of::<(KeyHash, Cached)>();

    /// Writes the cache. `state` names the data that it describes.
    pub fn save(&self, state: &[u8], out: &mut dyn Write) -> io::Result<()> {
        let mut sum = Hasher::new();
        let mut write = |part: &[u8]| {
            sum.update(part);
            out.write_all(&u32::try_from(part.len()).map_err(io::Error::other)?.to_be_bytes())?;
            out.write_all(part)?;
            out.write_all(&sum.clone().finalize().to_be_bytes())
        };
        write(&self.label(state))?;
        let header = (&self.nodes, self.secret, &self.tree_secrets, self.is_warm);
        write(
            &postcard::to_extend(&header, Vec::new()).map_err(|error| io::Error::other(error.to_string()))?,
        )?;
        let mut part = Vec::new();
        for shard in &self.shards {
            part.clear();
            for (hash, cached) in shard {
                part.extend_from_slice(hash);
                part.extend_from_slice(&cached.stamp);
                part.extend_from_slice(&cached.node.to_be_bytes());
            }
            write(&part)?;
        }
        out.flush()
    }

    /// Reads a cache of `bytes` bytes. `None` if it is damaged, or was saved with another size or state.
    pub fn load(bytes: u64, state: &[u8], input: &mut dyn Read) -> Option<StampCache> {
        let mut cache = StampCache::new(bytes);
        let mut sum = Hasher::new();
        read_part(input, &mut sum).filter(|label| *label == cache.label(state))?;
        (cache.nodes, cache.secret, cache.tree_secrets, cache.is_warm) =
            postcard::from_bytes(&read_part(input, &mut sum)?).ok()?;
        for shard in &mut cache.shards {
            *shard = decode_shard(&read_part(input, &mut sum)?, cache.nodes.len())?;
        }
        Some(cache)
    }

    fn label(&self, state: &[u8]) -> Vec<u8> {
        [FORMAT, &self.most_bytes().to_be_bytes(), state].concat()
    }
}

fn read_part(input: &mut dyn Read, sum: &mut Hasher) -> Option<Vec<u8>> {
    let mut number = [0; 4];
    input.read_exact(&mut number).ok()?;
    let length = Some(u32::from_be_bytes(number)).filter(|length| *length <= PART_BYTES_MAX)?;
    let mut part = vec![0; length as usize];
    input.read_exact(&mut part).and_then(|()| input.read_exact(&mut number)).ok()?;
    sum.update(&part);
    (sum.clone().finalize().to_be_bytes() == number).then_some(part)
}

fn decode_shard(part: &[u8], nodes: usize) -> Option<Shard> {
    let entries = part.chunks(StampCache::SAVED_ENTRY_BYTES).take(SHARD_KEYS);
    let mut shard = Shard::with_capacity_and_hasher(entries.len(), Default::default());
    for entry in entries {
        let (hash, rest) = entry.split_first_chunk()?;
        let (stamp, node) = rest.split_first_chunk()?;
        let node =
            Some(u16::from_be_bytes(*node.first_chunk()?)).filter(|node| usize::from(*node) < nodes)?;
        shard.insert(*hash, Cached { stamp: *stamp, node });
    }
    Some(shard)
}
