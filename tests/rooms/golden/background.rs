//! The words of the scripts for the machines of background jobs: hints, anti-entropy, healing and scrubbing.

use super::*;

pub fn hint(words: &[&str]) -> Box<dyn Scripted> {
    let o = options(words);
    let number = |name: &str, usual: u64| o.get(name).map_or(usual, |v| v.parse().expect("a number"));
    Script::boxed(
        hint_event,
        hint_effect,
        delivery::Delivery::new(delivery::Pace {
            rate: number("rate", 1_000_000_000),
            window: (number("least", 100), number("most", 1_000)),
            delay: Duration::from_micros(number("delay", 10)),
            pause: Duration::from_micros(number("pause", 1_000)),
        }),
    )
}

fn hint_event(words: &[&str]) -> delivery::Event {
    let number = |text: &str| text.parse().expect("a number");
    // `7:50` is the hint with number 7 and 50 bytes. `7:50:old` is too old.
    let loaded = |text: &&str| {
        let parts: Vec<&str> = text.split(':').collect();
        let too_old = parts.get(2) == Some(&"old");
        delivery::Loaded { seq: number(parts[0]), bytes: number(parts[1]), too_old }
    };
    match words {
        ["up"] => delivery::Event::Up,
        ["down"] => delivery::Event::Down,
        ["wake"] => delivery::Event::Wake,
        ["distance", micros] => delivery::Event::Distance(Duration::from_micros(number(micros))),
        ["page", hints @ .., "more"] => delivery::Event::Page(hints.iter().map(loaded).collect(), true),
        ["page", hints @ ..] => delivery::Event::Page(hints.iter().map(loaded).collect(), false),
        ["stored", seq] => delivery::Event::Answered(number(seq), delivery::Answer::Stored),
        ["stored-for-now", seq] => delivery::Event::Answered(number(seq), delivery::Answer::StoredForNow),
        ["too-old", seq] => delivery::Event::Answered(number(seq), delivery::Answer::TooOld),
        ["refused", seq] => delivery::Event::Answered(number(seq), delivery::Answer::Refused),
        ["lost", seq] => delivery::Event::Answered(number(seq), delivery::Answer::Lost),
        other => panic!("no event of a delivery: {other:?}"),
    }
}

fn hint_effect(effect: &delivery::Effect) -> String {
    match effect {
        delivery::Effect::Load(after) => format!("load after={after}"),
        delivery::Effect::Send(seq) => format!("send {seq}"),
        delivery::Effect::Forget(seq) => format!("forget {seq}"),
        delivery::Effect::Home => "home".into(),
        delivery::Effect::Arm(at) => format!("arm at={}", at.0),
    }
}

/// A node of a Merkle tree, written as `4/3`: bits and path.
fn tree_node(text: &str) -> TreeNode {
    let (bits, path) = text.split_once('/').expect("bits/path");
    let number = |text: &str| text.parse().expect("a number");
    TreeNode::new(u8::try_from(number(bits)).expect("small"), number(path)).expect("a node of the tree")
}

pub fn exchange(_: &[&str]) -> Box<dyn Scripted> {
    Script::boxed(exchange_event, exchange_effect, Exchange::new())
}

fn exchange_event(words: &[&str]) -> exchange::Event {
    let o = options(words);
    let number = |name: &str| o.get(name).map_or(0, |text| text.parse().expect("a number"));
    match words {
        ["start", ..] => exchange::Event::Start(number("items")),
        ["differ", nodes @ ..] => exchange::Event::Differ(nodes.iter().map(|n| tree_node(n)).collect()),
        ["too-many"] => exchange::Event::TooMany,
        ["listed", ..] => exchange::Event::Listed {
            nodes: usize::try_from(number("nodes")).expect("small"),
            received: number("received"),
            sent: number("sent"),
        },
        ["failed"] => exchange::Event::Failed,
        other => panic!("no event of an exchange: {other:?}"),
    }
}

fn exchange_effect(effect: &exchange::Effect) -> String {
    let nodes = |nodes: &[TreeNode]| {
        let shown: Vec<String> = nodes.iter().map(|n| format!("{}/{}", n.bits(), n.path())).collect();
        shown.join(" ")
    };
    match effect {
        exchange::Effect::Compare(all) => format!("compare {}", nodes(all)),
        exchange::Effect::List(all) => format!("list {}", nodes(all)),
        exchange::Effect::Finish { whole, received, sent } => {
            format!("finish whole={whole} received={received} sent={sent}")
        }
    }
}

pub fn heal(words: &[&str]) -> Box<dyn Scripted> {
    let o = options(words);
    Script::boxed(heal_event, heal_effect, Heal::new(nodes(o.get("others").map_or("", String::as_str))))
}

fn heal_event(words: &[&str]) -> heal::Event {
    match words {
        ["start"] => heal::Event::Start,
        ["version", from] => heal::Event::Answered(node(from), true),
        ["nothing", from] => heal::Event::Answered(node(from), false),
        ["failed", from] => heal::Event::Failed(node(from)),
        other => panic!("{other:?} is no event"),
    }
}

fn heal_effect(effect: &heal::Effect) -> String {
    match effect {
        heal::Effect::Ask(to) => format!("ask {}", name(*to)),
        heal::Effect::Restore => "restore".to_owned(),
        heal::Effect::WaitFor(which) => {
            format!("wait-for {}", which.iter().map(|id| name(*id)).collect::<Vec<_>>().join(","))
        }
        heal::Effect::NoVersion => "no-version".to_owned(),
    }
}

/// `next=k` means the key `k`.
fn key_of(options: &BTreeMap<String, String>) -> Option<Vec<u8>> {
    options.get("next").map(|key| key.clone().into_bytes())
}

pub fn scrub(words: &[&str]) -> Box<dyn Scripted> {
    let o = options(words);
    let number = |name: &str| o.get(name).map(|text| text.parse().expect("a number"));
    let position = Position { next: key_of(&o), ended_at: number("ended").map(WallMs) };
    let interval = Duration::from_millis(number("interval").expect("an interval"));
    let limit = pace::Rate::AtMost(number("rate").unwrap_or(1_000));
    let rate = number("usually").map_or(limit, pace::Rate::Usually);
    Script::boxed(scrub_event, scrub_effect, Pace::new(interval, rate, position))
}

fn scrub_event(words: &[&str]) -> pace::Event {
    let o = options(words);
    match words {
        ["start"] => pace::Event::Start,
        ["rested", wall] => pace::Event::Rested(WallMs(wall.parse().expect("milliseconds"))),
        ["read", bytes, ..] => pace::Event::Read {
            bytes: bytes.parse().expect("a number"),
            pass_bytes: o.get("of").map_or(0, |bytes| bytes.parse().expect("a number")),
            next: key_of(&o),
            is_busy: words.contains(&"busy"),
        },
        ["wanted", wall] => pace::Event::Wanted(WallMs(wall.parse().expect("milliseconds"))),
        ["failed"] => pace::Event::Failed,
        other => panic!("no event of a scrub: {other:?}"),
    }
}

fn scrub_effect(effect: &pace::Effect) -> String {
    let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
    match effect {
        pace::Effect::Read(from) => format!("look from={}", text(from)),
        pace::Effect::Note(Position { next, ended_at }) => {
            let next = next.as_deref().map_or("none".into(), text);
            let ended = ended_at.map_or("never".into(), |at| at.0.to_string());
            format!("note next={next} ended={ended}")
        }
        pace::Effect::Passed => "passed".into(),
        pace::Effect::Rest(time) => format!("rest {time:?}"),
    }
}

/// The tree of the only keyspace in partition `number`.
fn tree(number: &str) -> SharedTree {
    let partition = PartitionId(number.parse().expect("a number"));
    let tree = TreeId { partition, keyspace: KeyspaceId(1) };
    SharedTree { tree, conflicts: Conflicts::Lww, is_counted: false }
}

fn show_tree(tree: &SharedTree) -> String {
    tree.tree.partition.0.to_string()
}

pub fn pass(words: &[&str]) -> Box<dyn Scripted> {
    let trees = options(words)["trees"].clone();
    Script::boxed(pass_event, pass_effect, Pass::new(trees.split(',').map(tree)))
}

fn pass_event(words: &[&str]) -> pass::Event {
    let root = |text: &&str| {
        let (number, result) = text.split_once('=').expect("tree=result");
        let result = match result {
            "equal" => pass::Root::Equal,
            "damaged" => pass::Root::EqualButDamaged,
            "differs" => pass::Root::Differs,
            "not-ready" => pass::Root::NotReady,
            other => panic!("no result of comparing a root: {other:?}"),
        };
        (tree(number).tree, result)
    };
    match words {
        ["start"] => pass::Event::Start,
        ["roots", roots @ ..] => pass::Event::Roots(roots.iter().map(root).collect()),
        ["exchanged"] => pass::Event::Exchanged(pass::Exchanged::Whole),
        ["partly"] => pass::Event::Exchanged(pass::Exchanged::Partly),
        ["taken"] => pass::Event::Exchanged(pass::Exchanged::Taken),
        ["late"] => pass::Event::Exchanged(pass::Exchanged::Late),
        ["exchange-failed"] => pass::Event::Exchanged(pass::Exchanged::Failed),
        ["unreachable"] => pass::Event::Exchanged(pass::Exchanged::Unreachable),
        ["checked"] => pass::Event::Checked,
        ["rested"] => pass::Event::Rested,
        ["failed"] => pass::Event::Failed,
        other => panic!("no event of a pass: {other:?}"),
    }
}

fn pass_effect(effect: &pass::Effect) -> String {
    let list = |trees: &[SharedTree]| trees.iter().map(show_tree).collect::<Vec<_>>().join(",");
    match effect {
        pass::Effect::CompareRoots(trees) => format!("compare-roots {}", list(trees)),
        pass::Effect::Equal(tree) => format!("equal {}", show_tree(tree)),
        pass::Effect::Damaged(tree) => format!("damaged {}", show_tree(tree)),
        pass::Effect::Exchange { tree, at_once } => {
            format!("exchange-tree {}{}", show_tree(tree), if *at_once { " at-once" } else { "" })
        }
        pass::Effect::Check { unready } => format!("check unready={unready}"),
        pass::Effect::Rest(time) => format!("rest {time:?}"),
        pass::Effect::Finish { left, gives_up } => {
            format!("finish left={}{}", list(left), if *gives_up { " gives-up" } else { "" })
        }
    }
}
