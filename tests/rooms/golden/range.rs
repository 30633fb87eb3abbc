//! The words of the scripts for the healing of a lost range. `a..f` are the keys from `a` up to, but without, `f`.

use quoral::replica::range_heal::{Effect, Event, RangeHeal};
use quoral::storage::span::Span;

use super::{Script, Scripted, name, node, nodes, options};

fn span(text: &str) -> Span {
    let (from, to) = text.split_once("..").expect("keys like a..f");
    Span { from: from.into(), to: to.into() }
}

pub fn range(words: &[&str]) -> Box<dyn Scripted> {
    let plan = options(words);
    Script::boxed(
        event,
        effect,
        RangeHeal::new(span(&plan["keys"]), nodes(&plan["others"]).into_iter().collect()),
    )
}

fn event(words: &[&str]) -> Event {
    match *words {
        ["start"] => Event::Start,
        ["failed", from] => Event::Failed(node(from)),
        [kind @ ("complete" | "partial"), from, keys] => {
            Event::Page { node: node(from), covered: span(keys), is_partial: kind == "partial" }
        }
        _ => panic!("no event: {words:?}"),
    }
}

fn effect(effect: &Effect) -> String {
    let keys = |span: &Span| format!("{}..{}", span.from.escape_ascii(), span.to.escape_ascii());
    match effect {
        Effect::Ask(node) => format!("ask {}", name(*node)),
        Effect::Restore(span) => format!("restore {}", keys(span)),
        Effect::NoCopy(span) => format!("no-copy {}", keys(span)),
        Effect::WaitFor(nodes) => {
            format!("wait-for {}", Vec::from_iter(nodes.iter().copied().map(name)).join(","))
        }
    }
}
