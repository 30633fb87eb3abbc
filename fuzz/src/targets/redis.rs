//! The bytes of a Redis connection. Each command in them then runs on one key, which keeps what the earlier ones have stored.

use bytes::BytesMut;
use quoral::frontend::redis::parser::{Frame, Limits, Parser};
use quoral::redis::reply::Protocol;
use quoral::redis::value::is_valid;
use quoral::types::time::{WallMs, WallRange};
use quoral::version::cas::program::{Framing, Interpreter, Program, Step, weight};
use quoral::version::cas::program_reply::ProgramReply;
use quoral::version::cas::version::Register;
use quoral::version::record::Payload;

const LIMITS: Limits = Limits { argument: 200, command: 1_000 };

/// The frames up to the first error, if the bytes arrive in pieces of this size.
fn frames(data: &[u8], piece: usize) -> Vec<Frame> {
    let (mut parser, mut input, mut frames) = (Parser::default(), BytesMut::new(), Vec::new());
    for piece in data.chunks(piece) {
        input.extend_from_slice(piece);
        loop {
            match parser.next(&mut input, LIMITS) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return frames,
            }
        }
        assert!(parser.kept() <= LIMITS.command);
    }
    frames
}

/// The commands don't depend on how their bytes arrive, and each stores only what can be loaded again.
pub fn run(data: &[u8]) {
    let whole = frames(data, usize::MAX);
    assert_eq!(whole, frames(data, 3));
    let mut register = Register::ABSENT;
    for args in whole.into_iter().flatten() {
        assert!(!args.is_empty() && weight(&args) <= LIMITS.command);
        let steps = vec![Step::Command(args)];
        let program =
            Program { steps, framing: Framing::Pipeline, protocol: Protocol::Resp3, value_limit: 500 };
        let ran = program.run(&register, WallRange::exact(WallMs(1_000)), 1, Interpreter::default());
        assert!(matches!(&ran.reply, ProgramReply::Encoded(reply) if reply.ends_with(b"\r\n")));
        register = match ran.change {
            Some(Some(new)) => {
                assert!(is_valid(new.kind, &new.bytes) && new.bytes.len() <= 500);
                Register {
                    payload: Payload::Value(new.bytes),
                    kind: new.kind,
                    expires_at: new.expires_at,
                    ..register
                }
            }
            Some(None) => Register::ABSENT,
            None => register,
        };
    }
}
