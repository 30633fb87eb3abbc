//! Checksums of the messages between nodes.
//!
//! TCP has a checksum of only 16 bits. On a bad cable or network card, about one damaged packet in 65 000 passes it. The
//! damaged record would be stored under a new checksum, and copied to the other replicas. So each message has a
//! checksum of everything in it that could be stored. If it is wrong, the connection ends, and the requests that were
//! open are sent again like after any broken connection.
//!
//! The covered fields belong to the protocol. A change of them needs a new release level (`src/ring/release.rs`),
//! unless the field is sent only to a node that has asked for it.

use bytes::Bytes;
use crc32fast::Hasher;

use crate::proto::{self, answer, fetched, forward, operation};

/// Adds bytes with their length, so that no bytes can move from one field to the next.
fn add(sum: &mut Hasher, bytes: &[u8]) {
    sum.update(&(bytes.len() as u64).to_be_bytes());
    sum.update(bytes);
}

fn add_all<'a>(sum: &mut Hasher, fields: impl IntoIterator<Item = &'a Bytes>) {
    fields.into_iter().for_each(|field| add(sum, field));
}

fn add_entries(sum: &mut Hasher, entries: &[proto::PageEntry]) {
    entries.iter().for_each(|entry| add_all(sum, [&entry.suffix, &entry.record]));
}

/// The checksum of requests.
pub fn of_requests(operations: &[proto::Operation], frame: &[u8]) -> u32 {
    let mut sum = Hasher::new();
    sum.update(frame);
    for operation in operations {
        sum.update(&operation.id.to_be_bytes());
        sum.update(&operation.keyspace_id.to_be_bytes());
        add_all(&mut sum, [&operation.key, &operation.sort]);
        match &operation.kind {
            Some(operation::Kind::Store(store)) => add_all(&mut sum, [&store.record, &store.remember]),
            Some(operation::Kind::Forward(proto::Forward { request: Some(request), .. })) => match request {
                forward::Request::Put(put) => {
                    add_all(&mut sum, [&put.key, &put.sort, &put.value, &put.context, &put.request_id]);
                }
                forward::Request::Delete(delete) => {
                    add_all(&mut sum, [&delete.key, &delete.sort, &delete.context, &delete.request_id]);
                }
            },
            Some(operation::Kind::PurgeDead(dead) | operation::Kind::JudgeDead(dead)) => {
                for record in &dead.records {
                    add_all(&mut sum, [&record.suffix, &record.digest]);
                    // Only a node that knows this field gets it.
                    if record.listed_at_ms != 0 {
                        sum.update(&record.listed_at_ms.to_be_bytes());
                    }
                }
            }
            Some(
                operation::Kind::Prepare(body)
                | operation::Kind::Accept(body)
                | operation::Kind::AcceptAnnexed(body)
                | operation::Kind::AskAnnexes(body)
                | operation::Kind::AskRunner(body)
                | operation::Kind::FileChanges(body)
                | operation::Kind::Propose(body)
                | operation::Kind::ProposeAs(body)
                | operation::Kind::ListJournal(body)
                | operation::Kind::FetchListed(body)
                | operation::Kind::BackupMarks(body)
                | operation::Kind::AskNotes(body)
                | operation::Kind::AskUsage(body)
                | operation::Kind::SiteMarks(body)
                | operation::Kind::ListEntries(body)
                | operation::Kind::ListBuilds(body)
                | operation::Kind::ListConsents(body)
                | operation::Kind::AwaitPuts(body),
            ) => add(&mut sum, body),
            Some(operation::Kind::Fence(number)) => sum.update(&number.to_be_bytes()),
            // These bring nothing that is stored. They are listed, so that a new kind can't be forgotten.
            None
            | Some(
                operation::Kind::Fetch(_)
                | operation::Kind::Page(_)
                | operation::Kind::Forward(_)
                | operation::Kind::Ping(_)
                | operation::Kind::Hints(_)
                | operation::Kind::FindRequest(_)
                | operation::Kind::CompareRoots(_)
                | operation::Kind::CompareNodes(_)
                | operation::Kind::CompareItems(_)
                | operation::Kind::FetchItems(_)
                | operation::Kind::TransferRecords(_)
                | operation::Kind::AskCopies(_)
                | operation::Kind::RunRepair(_)
                | operation::Kind::Proofs(_)
                | operation::Kind::Disk(_)
                | operation::Kind::Top(_)
                | operation::Kind::Largest(_)
                | operation::Kind::History(_)
                | operation::Kind::Workers(_),
            ) => {}
        }
    }
    sum.finalize()
}

/// The checksum of answers.
pub fn of_answers(answers: &[proto::Answer], frame: &[u8]) -> u32 {
    let mut sum = Hasher::new();
    sum.update(frame);
    for answer in answers {
        sum.update(&answer.id.to_be_bytes());
        match &answer.kind {
            Some(answer::Kind::Fetched(proto::Fetched {
                kind: Some(fetched::Kind::Record(record) | fetched::Kind::Damaged(record)),
            })) => add(&mut sum, record),
            Some(answer::Kind::Page(page) | answer::Kind::Records(page)) => {
                add_entries(&mut sum, &page.entries);
                // Only a node that knows this field gets it.
                if page.same {
                    sum.update(&[1]);
                }
                if let Some(omitted) = &page.omitted {
                    sum.update(&omitted.rows.to_le_bytes());
                    sum.update(&omitted.sum);
                }
            }
            Some(answer::Kind::Transferred(page)) => {
                add_entries(&mut sum, &page.entries);
                sum.update(&page.journal_end);
                // Only a node that knows these fields asks for them.
                if let Some(covered) = &page.covered {
                    add_all(&mut sum, [&covered.start, &covered.end]);
                    sum.update(&[page.partial.into()]);
                }
            }
            Some(
                answer::Kind::Remembered(outcome)
                | answer::Kind::HeldDead(outcome)
                | answer::Kind::Cas(outcome)
                | answer::Kind::Feed(outcome),
            ) => {
                add(&mut sum, outcome);
            }
            _ => {}
        }
    }
    sum.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Flips each bit of a message in turn. Returns how many of the flips give a valid message that `is_sound` accepts.
    fn missed<M: prost::Message + Default>(message: &M, is_sound: impl Fn(M) -> bool) -> usize {
        let bytes = message.encode_to_vec();
        let flipped = |bit: usize| {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            M::decode(&*bytes).is_ok_and(&is_sound)
        };
        (0..bytes.len() * 8).filter(|bit| flipped(*bit)).count()
    }

    #[test]
    fn each_flipped_bit_of_a_record_is_found() {
        let record = Bytes::from(vec![b'r'; 1_000]);
        let store = proto::Store { record: record.clone(), fresh: true, ..Default::default() };
        let key = Bytes::from_static(b"a key");
        let request = proto::Operation {
            id: 7,
            keyspace_id: 1,
            key,
            kind: Some(operation::Kind::Store(store)),
            ..Default::default()
        };
        let requests = [request];
        let sum = of_requests(&requests, &[]);
        let [request] = &requests;
        // Only the flag `fresh` and its field number are not covered: a fresh write and a repair store the same record.
        let missed_there = missed(request, |request| of_requests(&[request], &[]) == sum);
        assert!(missed_there < 16, "{missed_there} flips were missed");

        let fetched = proto::Fetched { kind: Some(fetched::Kind::Record(record)) };
        let answer = proto::Answer { id: 7, kind: Some(answer::Kind::Fetched(fetched)) };
        let sum = of_answers(std::slice::from_ref(&answer), &[]);
        // A flip can turn a record into a damaged one, which has the same bytes.
        let missed_here = missed(&answer, |answer| of_answers(&[answer], &[]) == sum);
        assert!(missed_here < 4, "{missed_here} flips were missed");
    }

    #[test]
    fn each_flipped_bit_of_a_frame_is_found() {
        let frame = Bytes::from(vec![b'f'; 100]);
        let requests = proto::Operations { frame: frame.clone(), ..Default::default() };
        let sum = of_requests(&[], &frame);
        assert_eq!(missed(&requests, |got| of_requests(&got.operations, &got.frame) == sum), 0);
        let answers = proto::Answers { frame: frame.clone(), ..Default::default() };
        let sum = of_answers(&[], &frame);
        assert_eq!(missed(&answers, |got| of_answers(&got.answers, &got.frame) == sum), 0);
    }

    #[test]
    fn a_byte_that_moves_to_the_next_field_is_found() {
        let request = |key: &'static [u8], sort: &'static [u8]| proto::Operation {
            key: Bytes::from_static(key),
            sort: Bytes::from_static(sort),
            ..Default::default()
        };
        assert_ne!(of_requests(&[request(b"ab", b"c")], &[]), of_requests(&[request(b"a", b"bc")], &[]));
    }
}
