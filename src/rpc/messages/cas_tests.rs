//! Pins the bytes that nodes of different releases must agree on: the answer to a `Propose`, and the fingerprint of a write in its receipt.

use super::*;
use crate::redis::reply::Protocol;
use crate::types::ids::{MapVersion, Nonce, RequestId};
use crate::types::time::{ClockReading, Mono, WallMs, WallRange};
use crate::types::value_kind::ValueKind;
use crate::version::cas::command::{Addition, CasWrite, Mutation, Precondition};
use crate::version::cas::draft::{Draft, Footing, Moment};
use crate::version::cas::program::{Framing, Program, Step};
use crate::version::cas::receipts::Attempt;
use crate::version::hlc::Stamp;
use crate::version::record::Record;

fn write(mutation: Mutation, id: u128) -> CasWrite {
    let attempt = Attempt { id: RequestId(id), id_time: None, is_first: false };
    CasWrite { mutation, condition: None, ttl_ms: None, attempt }
}

fn redis(commands: &[&str]) -> Mutation {
    let step =
        |command: &&str| Step::Command(command.split(' ').map(|word| word.to_owned().into()).collect());
    let steps = commands.iter().map(step).collect();
    let program =
        Program { steps, framing: Framing::Pipeline, protocol: Protocol::Resp2, value_limit: 100_000 };
    Mutation::Redis(Arc::new(program))
}

#[test]
fn the_bytes_of_a_decision_stay() {
    let command = |mutation, id| Command::Write(write(mutation, id));
    let long_reply = command(redis(&["GETSET k a-value-that-is-too-long"]), 2);
    let short_reply = command(redis(&["DEL k"]), 3);
    let too_large = command(redis(&[&["SETRANGE k 99999 x"][..], &["GET k"; 11]].concat()), 4);
    let digest: &[u8] = b"\x00\x04\x16\x00\tW\\\xb9vNE\xaek\x9e\xafV\x98Y\xc2\xff\xd2k\x0c\xb5>";
    let whole = [digest, b"\x00\x00\x1f$24\r\na-value-that-is-too-long\r\n\x00\x00"].concat();
    let only_digest = [digest, b"\x00\x01\x00\x00"].concat();
    // The commands run one after the other on one key. The second attempt of a command finds its receipt.
    let cases: [(&str, Command, &[u8]); 10] = [
        (
            "a put",
            command(Mutation::Put("a-value-that-is-too-long".into()), 1),
            b"\x00\x00\x07\x00\x00\x01\x00\x00",
        ),
        ("a value", Command::Read, b"\x00\x01\x07\x00\x18a-value-that-is-too-long\x00\x00"),
        ("a long reply", long_reply.clone(), &whole),
        ("a long reply again", long_reply, &only_digest),
        ("a short reply", short_reply.clone(), b"\x00\x04\x04:1\r\n\x00\x00\x04:1\r\n\x00\x00"),
        ("a short reply again", short_reply, b"\x00\x04\x04:1\r\n\x00\x00\x04:1\r\n\x00\x00"),
        ("a split", too_large.clone(), b"\x00\x04\x00\x00\x00\x00\x00\x00"),
        ("a split again", too_large, b"\x00\x04\x00\x00\x00\x00\x00\x00"),
        ("a taken id", command(redis(&["DEL k"]), 1), b"\x01\x01\x00\x01\x00\x00"),
        ("a tombstone", Command::Read, b"\x00\x01\x09\x01\x00\x00"),
    ];
    let ballot = CasBallot { epoch: MapVersion(1), number: BallotNumber(2), process: Nonce(3), sequel: 4 };
    let ballot_bytes = b"\x01\x01\x02\x03\x04";
    let mono = ClockReading { process: Nonce(3), at: Mono(0) };
    let mut draft = Draft::new(None, Moment { wall: WallRange::exact(WallMs(1)), stamp: Stamp(7), mono });
    for (name, command, result_bytes) in cases {
        let decision = Decision { result: draft.run(&command, None), ballot: Some(ballot) };
        let key = Key::new("k", "").expect("a key");
        let request = Propose {
            keyspace: KeyspaceId(1),
            key,
            command,
            arrival: Arrival::Usual,
            timeout: Duration::ZERO,
        };
        let sent = Propose::write_answer(request.context(), Ok(decision.clone()));
        assert_eq!(sent, answer::Kind::Cas([result_bytes, ballot_bytes].concat().into()), "{name}");
        assert_eq!(Propose::read_answer(request.context(), sent), Some(Ok(decision)), "{name}");
    }
}

#[test]
fn an_annex_arrives_with_its_version() {
    let mono = ClockReading { process: Nonce(3), at: Mono(0) };
    let mut draft = Draft::new(None, Moment { wall: WallRange::exact(WallMs(1)), stamp: Stamp(7), mono });
    let write = write(redis(&["SET k a-value-that-is-too-long", "GET k"]), 1);
    let result = draft.run(&Command::Write(write.clone()), None);
    let topic = Topic::details_of(&write, result.outcome.expect("it has run")).expect("a long reply");
    let annex = draft.split_off_annex(Footing::Settled);
    assert_eq!(annex.find(topic).as_ref(), Some(&result));

    let ballot = CasBallot { epoch: MapVersion(1), number: BallotNumber(2), process: Nonce(3), sequel: 4 };
    let version = Arc::new(draft.finish(ballot));
    let record = codec::encode_record(&Record::Cas(version.clone()));
    let terms = Terms { ticket: None, base: Some(ballot) };
    let motion = Motion::Accept(version, record.into(), Some(Arc::new(annex)), Some(terms));
    let key = Key::new("k", "").expect("a key");
    let sent = AskAcceptor { keyspace: KeyspaceId(1), key, motion: motion.clone() }.into_wire();
    let Some(operation::Kind::AcceptAnnexed(body)) = sent.kind else { panic!("{sent:?}") };
    assert_eq!(Motion::read_accept_annexed(&body).ok(), Some(motion));
    assert!((0..body.len()).all(|length| Motion::read_accept_annexed(&body.slice(..length)).is_err()));
}

#[test]
fn the_fingerprint_of_a_write_stays() {
    for (mutation, plain, with_condition) in [
        (Mutation::Put("v".into()), 0x154b_e95e, 0xcd19_c3ac),
        (Mutation::Update("v".into()), 0xea0c_e5b2, 0x6af8_1156),
        (Mutation::Delete, 0xcd60_d752, 0xaae1_b8ed),
        (Mutation::Add(Addition { amount: 1, min: None, max: Some(9) }), 0xca53_b282, 0xd1cc_54fd),
        (Mutation::Touch, 0x2677_4de0, 0x307b_840f),
        (Mutation::GetAndTouch, 0x2677_4de0, 0x307b_840f),
        (Mutation::PutTyped(ValueKind::Set, "v".into()), 0x8b0f_d039, 0x4aea_8119),
        (redis(&["DEL k"]), 0xf6df_9660, 0x9036_f2f2),
    ] {
        let mut write = write(mutation, 1);
        assert_eq!(u32::from_be_bytes(write.fingerprint()), plain, "{write:?}");
        write.condition = Some(Precondition::Stamp(Stamp(7)));
        assert_eq!(u32::from_be_bytes(write.fingerprint()), with_condition, "{write:?}");
    }
}

#[test]
fn a_promise_omits_the_value_that_the_coordinator_has() {
    let ballot = |number| CasBallot {
        epoch: MapVersion(1),
        number: BallotNumber(number),
        process: Nonce(3),
        sequel: 0,
    };
    let version = |number, is_vote| {
        let register = Register { payload: Payload::Value(vec![7; 1_000].into()), ..Register::ABSENT };
        Some(Arc::new(CasVersion {
            ballot: ballot(number),
            is_vote,
            register,
            receipts: Receipts::default(),
        }))
    };
    for (named, found, travels) in [
        (version(5, true), version(5, true), false),
        (version(5, true), version(5, false), false),
        (version(5, false), version(5, true), false),
        (version(5, true), version(6, true), true),
        (version(5, true), version(4, true), true),
        (version(5, true), None, false),
        (None, version(5, true), true),
    ] {
        let ask = |motion| AskAcceptor { keyspace: KeyspaceId(1), key: Key::new("k", "").unwrap(), motion };
        let sent = ask(Motion::Prepare(ballot(9), named));
        let Some(operation::Kind::Prepare(body)) = sent.clone().into_wire().kind else {
            panic!("no prepare")
        };
        let arrived = ask(Motion::read_prepare(&body).unwrap());
        assert!(matches!(arrived.motion, Motion::Prepare(asked, _) if asked == ballot(9)));

        let answer = AskAcceptor::write_answer(arrived.context(), Response::Promised(found.clone()));
        assert_eq!(answer.encoded_len() > 1_000, travels);
        assert_eq!(AskAcceptor::read_answer(sent.context(), answer), Some(Response::Promised(found)));
    }
}
