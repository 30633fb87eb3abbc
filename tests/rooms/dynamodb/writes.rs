//! Writes of items at the coordinator of their key.

use quoral::dynamodb::expiry::Due;
use quoral::dynamodb::write::{Change, Effect, ItemReply, ItemUpdate, ItemWrite, Returned, Wanted};
use quoral::frontend::dynamodb::expression::Kind;
use quoral::types::ids::{KeyspaceId, Nonce, RequestId};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::{CasWrite, Command, Mutation};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::program::Effort;
use quoral::version::cas::program_reply::ProgramReply;
use quoral::version::cas::receipts::Attempt;
use quoral::version::cas::version::Register;
use quoral::version::hlc::Stamp;
use quoral::version::record::Payload;
use serde_json::json;

use super::{item, parse, tables};

const NOW: Moment = Moment {
    wall: WallRange::exact(WallMs(1)),
    stamp: Stamp(1),
    mono: ClockReading { process: Nonce(1), at: Mono(0) },
};

/// An update that adds one to `n`, up to two.
fn count(id: u128, is_first: bool, attributes: Returned) -> Command {
    let update = parse(Kind::Update, "ADD n :1").expect("valid").update.expect("an update");
    let initial = Some(item(json!({ "id": "a" })).to_json());
    let write = ItemWrite {
        table: KeyspaceId(2),
        change: Change::Update(ItemUpdate { update, initial, index_keys: Vec::new() }),
        condition: parse(Kind::Condition, "n <> :2").expect("valid").condition,
        wanted: Wanted { attributes, ..Wanted::default() },
    };
    command(write, id, is_first)
}

fn command(write: ItemWrite, id: u128, is_first: bool) -> Command {
    let attempt = Attempt { id: RequestId(id), id_time: Some(NOW.wall.believed), is_first };
    Command::Write(CasWrite {
        mutation: Mutation::Item(write.into()),
        condition: None,
        ttl_ms: None,
        attempt,
    })
}

#[test]
fn a_write_that_reaches_a_second_coordinator_is_applied_once() {
    let encoded = |reply: ItemReply| Some(ProgramReply::Encoded(reply.encode()));
    let applied = |attributes| encoded(ItemReply::Applied { attributes, write_units: 0 });
    let mut draft = Draft::new(None, NOW);
    for (command, reply) in [
        (count(1, true, Returned::Nothing), applied(None)),
        (count(1, false, Returned::Nothing), applied(None)),
        (count(2, true, Returned::AllNew), applied(Some(item(json!({ "id": "a", "n": 2 })).to_json()))),
        (count(2, false, Returned::AllNew), None),
        (count(3, true, Returned::Nothing), encoded(ItemReply::ConditionFailed(None))),
    ] {
        let sent = postcard::to_extend(&command, Vec::new()).expect("encoded");
        assert_eq!(postcard::from_bytes(&sent).as_ref(), Ok(&command));
        assert_eq!(draft.run(&command, None).reply, reply);
    }
}

#[test]
fn a_long_condition_on_a_medium_item_leaves_the_thread_of_the_requests() {
    let register = Register { payload: Payload::Value(vec![b' '; 10_000].into()), ..Register::ABSENT };
    for (tests, expected) in [(1, Effort::Quick), (40, Effort::Bulky)] {
        let text = vec!["contains(n, :1)"; tests].join(" OR ");
        let condition = parse(Kind::Condition, &text).expect("valid").condition;
        let write =
            ItemWrite { table: KeyspaceId(2), change: Change::Delete, condition, wanted: Wanted::default() };
        assert_eq!(command(write, 1, true).effort(&register), expected);
    }
}

#[test]
fn expiry_deletes_only_an_item_that_is_still_due() {
    const SECONDS: u64 = 1_800_000_000;
    let delete =
        Due::at(WallMs(SECONDS * 1_000)).delete(KeyspaceId(2), &tables::table()).expect("it has a TTL");
    for (until, effect) in [
        (json!(SECONDS - 1), Effect::Delete),
        (json!(SECONDS + 1), Effect::Keep),
        (json!(SECONDS - 6 * 365 * 86_400), Effect::Keep),
        (json!((SECONDS - 1).to_string()), Effect::Keep),
    ] {
        assert_eq!(delete.run(Some(&item(json!({ "until": until })).to_json())).1, effect, "{until}");
    }
}
