//! Reads by Redis commands, and their values as the history has them.

use crate::client::Answer;
use crate::client::redis::Reply;
use crate::edn::Edn;
use crate::workload::worker::Worker;

/// A reply that is no stored number stays text, which no checker can explain.
pub fn shown(reply: &Reply) -> Edn {
    match reply {
        Reply::Nil => Edn::Nil,
        Reply::Text(bytes) => {
            let text = String::from_utf8_lossy(bytes);
            text.trim_end().parse().map_or_else(|_| Edn::from(text.trim_end()), Edn::Int)
        }
        Reply::Array(items) => Edn::vector(items.iter().map(shown)),
        Reply::Int(_) | Reply::Error(_) => Edn::Str(format!("{reply:?}")),
    }
}

/// The value and the outcome of a read. A read changes nothing, so one without an answer has failed.
pub fn outcome(answer: Answer<Reply>) -> (Edn, Answer<Reply>) {
    match answer {
        Answer::Ok(reply) => (shown(&reply), Answer::Ok(reply)),
        Answer::Fail(why) | Answer::Info(why) => (Edn::Nil, Answer::Fail(why)),
    }
}

/// Records the commands as one read, which succeeds if all of them do. Returns the last reply.
pub async fn read(
    worker: &mut Worker,
    key: u64,
    commands: &[Vec<&[u8]>],
    fields: &[(&str, Edn)],
) -> Option<Reply> {
    worker.invoke("read", key, Edn::Nil, fields);
    let answers = worker.redis(commands).await.into_iter();
    let answer =
        answers.reduce(|earlier, next| if matches!(earlier, Answer::Ok(_)) { next } else { earlier })?;
    let (value, answer) = outcome(answer);
    worker.complete("read", key, value, &answer, fields);
    if let Answer::Ok(reply) = answer { Some(reply) } else { None }
}
