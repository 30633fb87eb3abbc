//! The words of the scripts for `src/feed`.
//!
//! A `feed` has a reader and the real journals of the nodes n1 to n4, of which the first three are the owners. `n1.2` is the second
//! incarnation of n1. `a=v7` is a version of the key `a`. The script says what lookups find: `a=v7+n1` was also
//! witnessed by n1. `v7@2` is the `cas` write v7 under the ballot 2. A mark is shown as the number of its round.

use quoral::canary::Canary;
use quoral::feed::cursor::{Cursor, Scan, Start};
use quoral::feed::entry::{After, Entry, Gap, JournalId, Listing, Pointer, ShortDigest};
use quoral::feed::lookup::{self, Found, Lookup, Wanted};
use quoral::feed::marks::Moment;
use quoral::feed::reader::{Effect, Event, Reader};
use quoral::feed::topology::Topology;
use quoral::replica::journal::{self, Head};
use quoral::ring::transition::assignment::Assignment;
use quoral::ring::transition::quorum::Quorum;
use quoral::storage::memory::MemoryStorage;
use quoral::storage::{Batch, Storage};
use quoral::types::ids::{Incarnation, MapVersion, Nonce};
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, Register};

use super::*;
use crate::feed::{FEED, PARTITION, SUBJECT, key, topology};

fn journal_id(text: &str) -> JournalId {
    let (name, incarnation) = text.split_once('.').unwrap_or((text, "1"));
    JournalId { node: node(name), incarnation: Incarnation(incarnation.parse().expect("a number")) }
}

fn record(text: &str) -> Single {
    let Some((write, number)) = text.split_once('@') else { return super::record(text) };
    let number = BallotNumber(number.parse().expect("a number"));
    let payload = Payload::Value(write.to_owned().into());
    Some(Arc::new(Record::Cas(Arc::new(CasVersion {
        ballot: CasBallot { epoch: FEED, number, process: Nonce(1), sequel: 0 },
        is_vote: false,
        register: Register { stamp: super::record(write)?.stamp(), payload, ..Register::ABSENT },
        receipts: Default::default(),
    }))))
}

fn digest(text: &str) -> ShortDigest {
    record(text).expect("a version").digest().into()
}

fn pair(text: &str) -> (&str, &str) {
    text.split_once('=').unwrap_or_else(|| panic!("a pair like a=v1, not {text:?}"))
}

fn names(nodes: impl Iterator<Item = NodeId>) -> String {
    nodes.map(name).collect::<Vec<_>>().join(",")
}

struct Feed {
    disks: BTreeMap<JournalId, MemoryStorage>,
    members: Vec<NodeId>,
    assignment: Assignment,
    map: MapVersion,
    clock: WallMs,
    rounds: u64,
    reader: Option<Reader>,
}

pub fn feed(_: &[&str]) -> Box<dyn Scripted> {
    Box::new(Feed {
        disks: BTreeMap::new(),
        members: nodes("n1,n2,n3,n4"),
        assignment: Assignment::new(1..=3, FEED),
        map: FEED,
        clock: WallMs(3_600_000),
        rounds: 0,
        reader: None,
    })
}

impl Feed {
    fn disk(&mut self, journal: &str) -> &MemoryStorage {
        self.disks.entry(journal_id(journal)).or_default()
    }

    fn head(&mut self, journal: &str) -> Head {
        journal::load(self.disk(journal)).expect("readable").remove(&FEED).unwrap_or_default()
    }

    fn append(&mut self, journal: &str, entry: Entry) {
        let (row, _) = self.head(journal).append(FEED, Stamp::at(self.clock), self.map, entry);
        self.disk(journal).write(&Batch { writes: vec![row] }).expect("written");
    }

    /// `n1=incomplete` lacks records, and `n1=ahead` has a newer map than the reader.
    fn list(&mut self, word: &str) -> Listing {
        let (name, state) = word.split_once('=').unwrap_or((word, ""));
        let journal = journal_id(name);
        let after = self.reader.as_ref().map_or(After::END, |reader| reader.cursor().after(journal.node));
        let end = self.head(name).position;
        let (entries, reached) =
            journal::answer(self.disk(name), FEED, &after, journal.incarnation, end, None).expect("readable");
        let incomplete = (state == "incomplete").then_some(PARTITION).into_iter().collect();
        Listing {
            journal,
            entries,
            reached,
            end,
            map: MapVersion(self.map.0 + u64::from(state == "ahead")),
            incomplete,
        }
    }

    fn topology(&self) -> Arc<Topology> {
        topology(self.map, &self.assignment, Quorum { n: 3, r: 2, w: 2 }, self.members.clone())
    }

    fn next_map(&mut self, words: &[&str]) -> Event {
        self.map.0 += 1;
        let next = match words {
            ["commit", next] => self.assignment.commit(&owners::indexes(next), self.map),
            ["join"] => self.assignment.join(self.map),
            ["retire"] => self.assignment.retire(self.map),
            ["leave", gone] => {
                self.members.retain(|member| *member != node(gone));
                Some(self.assignment.clone())
            }
            _ => panic!("no event of a feed: {words:?}"),
        };
        self.assignment = next.expect("the right phase");
        Event::Map(self.topology())
    }

    fn tell(&mut self, event: Event) -> Vec<String> {
        let mut effects = Vec::new();
        self.reader.as_mut().expect("a reader").checked_step(
            Mono(self.rounds * 1_000_000),
            event,
            &mut effects,
        );
        let want = |one: &Wanted| {
            format!(
                "want {} of {}",
                one.key.suffix.escape_ascii(),
                names(one.expected.iter().map(|(node, _)| *node))
            )
        };
        let lines = |effect| match effect {
            Effect::Read(wanted) => wanted.iter().map(want).collect(),
            Effect::Change(key, found) => {
                vec![format!("change {}={}", key.suffix.escape_ascii(), show(&found.record))]
            }
            Effect::Mark(mark) => vec![format!("mark {}", mark.0)],
            Effect::Gap(node, gap) => vec![format!("gap {} {gap:?}", name(node))],
        };
        effects.into_iter().flat_map(lines).collect()
    }

    fn round(&mut self, answering: &str, results: &[&str]) -> Vec<String> {
        self.rounds += 1;
        let listings = answering.split(',').map(|word| self.list(word)).collect();
        let mut lines =
            self.tell(Event::Listed(Moment { mono: Mono(self.rounds), wall: WallMs(self.rounds) }, listings));
        let found = results.iter().map(|word| pair(word)).map(|(name, result)| {
            let mut parts = result.split('+');
            (
                key(name),
                Found { record: parts.next().and_then(record), witnesses: parts.map(journal_id).collect() },
            )
        });
        if !lines.iter().any(|line| line.starts_with("gap")) {
            lines.extend(self.tell(Event::Read(found.collect())));
        }
        lines
    }
}

impl Scripted for Feed {
    fn feed(&mut self, _: Mono, words: &[&str]) -> Vec<String> {
        match *words {
            ["minutes", count] => {
                self.clock.0 =
                    self.clock.0.saturating_add_signed(60_000 * count.parse::<i64>().expect("a number"))
            }
            ["store", journals, version] => {
                let (name, version) = pair(version);
                journals
                    .split(',')
                    .for_each(|journal| self.append(journal, Entry::Changed(key(name), digest(version))));
            }
            ["transfer", from, "to", to] => {
                let source =
                    Pointer { feed: FEED, journal: journal_id(from), position: self.head(from).position };
                self.append(to, Entry::Page(PARTITION, source));
            }
            ["refill-without-pages", journal] => self.append(journal, Entry::Gap(Gap::Refilled)),
            ["switch-on-late", journal] => self.append(journal, Entry::Gap(Gap::SwitchedOn)),
            ["trim", journal] => {
                let head = self.head(journal);
                let (batch, _) = journal::trim(self.disk(journal), FEED, Head::default(), head, Some(0))
                    .expect("readable");
                self.disk(journal).write(&batch).expect("written");
            }
            ["lose-last-entry", journal] => {
                let mut batch = Batch::new();
                let end = self.head(journal).position.0.to_be_bytes();
                batch.delete([&journal::span(FEED).from[..], &end].concat());
                self.disk(journal).write(&batch).expect("written");
            }
            ["open", from @ ("now" | "start"), answering] => {
                let start = if from == "now" { Start::Now(Duration::ZERO) } else { Start::Scan(PARTITION) };
                let ends: Vec<_> = answering.split(',').map(|word| self.list(word)).collect();
                self.reader =
                    Some(Reader::new(Cursor::begin(SUBJECT, start, self.clock, &ends), self.topology()));
            }
            ["resume"] => {
                let cursor = Cursor::decode(&self.reader.take().expect("a reader").cursor().encode());
                self.reader = Some(Reader::new(cursor.expect("a cursor"), self.topology()));
            }
            ["round", answering] => return self.round(answering, &[]),
            ["round", answering, "finds", ref results @ ..] => return self.round(answering, results),
            [page @ ("page" | "last-page"), covered] => {
                let next =
                    if page == "page" { Scan::After(key("m")) } else { Scan::Ended(Stamp::at(self.clock)) };
                return self.tell(Event::Scanned(nodes(covered).into_iter().collect(), next));
            }
            _ => {
                let event = self.next_map(words);
                return self.tell(event);
            }
        }
        Vec::new()
    }
}

/// The plan says which version the entry of each node names.
pub fn lookup(plan: &[&str]) -> Box<dyn Scripted> {
    let expected =
        plan.iter().map(|word| pair(word)).map(|(of, version)| (node(of), digest(version))).collect();
    let event = |words: &[&str]| match words {
        ["got", version] => lookup::Event::Got(record(version)),
        ["heard", copies @ ..] => lookup::Event::Heard(
            copies.iter().map(|word| pair(word)).map(|(of, copy)| (journal_id(of), record(copy))).collect(),
        ),
        _ => panic!("no event of a lookup: {words:?}"),
    };
    let effect = |effect: &lookup::Effect| match effect {
        lookup::Effect::Ask(nodes) => format!("ask {}", names(nodes.iter().copied())),
        lookup::Effect::Get(ahead) => {
            ahead.iter().rfold("get".to_owned(), |rest, copy| format!("store v{}, {rest}", copy.stamp().0))
        }
        lookup::Effect::Finish(found) => {
            found.witnesses.iter().fold(format!("finish {}", show(&found.record)), |line, witness| {
                format!("{line}+{}", name(witness.node))
            })
        }
    };
    Script::boxed(event, effect, Lookup::new(&Wanted { key: key("a"), expected }))
}

/// `RepairUnlisted` is in the commit thread, which no script runs.
#[test]
fn each_canary_of_the_feed_fails_the_script_of_its_rule() {
    use Canary::*;
    let rules: [(&str, &[Canary]); 9] = [
        ("1_entries", &[PositionTwice]),
        ("2_gets", &[PurgedKeyUnsent, WitnessBelieved]),
        ("3_witnesses", &[WitnessUnheard, FormerOwnerAsked]),
        ("4_marks", &[MarkOfTooFew, MarkOfIncomplete, MarkOfOtherEpoch]),
        ("5_pointers", &[PointerIgnored]),
        ("6_gaps", &[TrimUnnoticed]),
        ("7_incarnations", &[IncarnationIgnored]),
        ("8_scan", &[EndsNotedLate]),
        ("9_look_back", &[MissedPageIgnored, LookBackOff]),
    ];
    for canary in Canary::FEED.into_iter().filter(|canary| *canary != RepairUnlisted) {
        let (rule, _) = rules.iter().find(|(_, canaries)| canaries.contains(&canary)).expect("a rule");
        let text = std::fs::read_to_string(format!(
            "{}/src/feed/scripts/feed_{rule}.txt",
            env!("CARGO_MANIFEST_DIR")
        ))
        .expect("a script");
        let Some(_planted) = crate::canaries::plant(canary) else { return };
        assert_ne!(run(&text), text, "{canary:?}");
    }
}
