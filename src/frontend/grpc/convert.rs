//! What only gRPC for clients and operators has: deadlines in headers, errors as a status, and the messages about keyspaces.
//! `src/wire` has the messages that nodes also send each other.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tonic::codegen::http::HeaderMap;
use tonic::{Code, Status};

use crate::api::{NewKeyspaceRequest, RepairProgress, RepairRequest};
use crate::dynamodb::limits::SCHEMA_BYTES;
use crate::dynamodb::table::Table;
use crate::frontend::dynamodb::fields::NAME_BYTES_MIN;
use crate::proto;
use crate::ring::histories::HistoryUpdate;
use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
use crate::ring::layout::{ClusterMap, Member};
use crate::ring::modes::ModesUpdate;
use crate::types::error::{Cause, Failure, Invalid};
use crate::types::ids::KeyspaceId;
use crate::types::limits;
use crate::types::policy::{Conflicts, Keyspace, check_long_name, check_name};
use crate::types::time::WallMs;
use crate::wire::failure::{code, failure_detail};
use crate::wire::history::info;
use crate::wire::reports::node_repair;

/// A request ends before its gRPC deadline, so that the answer still arrives. The difference is at most this
/// time.
const ANSWER_MARGIN: Duration = Duration::from_millis(50);
/// Many gRPC clients accept only 8 KiB of trailers, and report a status with more as another error. The text of a status is in the
/// trailers twice: percent-encoded, which can triple it, and as base64 in the details.
const STATUS_TEXT_BYTES: usize = 1_200;
const FAILURE_TYPE: &str = "type.googleapis.com/quoral.v1.Failure";
const RETRY_TYPE: &str = "type.googleapis.com/google.rpc.RetryInfo";

/// Validates a request for a repair, except for the checks that need the cluster map.
pub fn repair_request(message: proto::RepairRequest) -> Result<RepairRequest, Invalid> {
    let proto::RepairRequest { keyspace, partition } = message;
    if !keyspace.is_empty() {
        check_long_name("keyspace", &keyspace)?;
    }
    Ok(RepairRequest { keyspace: (!keyspace.is_empty()).then_some(keyspace), partition })
}

/// The time that a call has for its answer, by its header `grpc-timeout`. It is a little shorter than the header says, because
/// gRPC's own timer ends the call without saying whether anything was applied.
pub fn time_of_call(headers: &HeaderMap) -> Option<Duration> {
    let time = parse_grpc_timeout(headers.get("grpc-timeout")?.to_str().ok()?)?;
    Some((time - (time / 10).min(ANSWER_MARGIN)).min(limits::TIMEOUT_MAX))
}

/// Parses the timeout that gRPC sends in a header: up to 8 digits and a unit.
fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = (digits.len() <= 8).then(|| digits.parse().ok())??;
    match unit {
        "H" => Some(Duration::from_secs(count * 3_600)),
        "M" => Some(Duration::from_secs(count * 60)),
        "S" => Some(Duration::from_secs(count)),
        "m" => Some(Duration::from_millis(count)),
        "u" => Some(Duration::from_micros(count)),
        "n" => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

fn modes(feed: Option<bool>, restoring: Option<String>) -> Result<ModesUpdate, Invalid> {
    restoring.iter().filter(|name| !name.is_empty()).try_for_each(|name| check_name("restoring", name))?;
    Ok(ModesUpdate { feed, restoring, ..ModesUpdate::default() })
}

/// 0 shards mean the default.
fn history(wanted: Option<bool>, shards: u32, now: WallMs) -> Result<Option<HistoryUpdate>, Invalid> {
    if shards > 0 && wanted != Some(true) {
        return Err(Invalid::new("history_shards", "can be given only together with `history`"));
    }
    Invalid::check_max("history_shards", shards as usize, limits::HISTORY_SHARDS_MAX.into(), "shards")?;
    let shards = u16::try_from(shards).ok().filter(|shards| *shards > 0);
    Ok(wanted.is_some().then(|| HistoryUpdate { now, shards, wanted, ..HistoryUpdate::default() }))
}

/// Validates the request for a new keyspace. A history would begin `now`.
pub fn new_keyspace(
    message: proto::CreateKeyspaceRequest,
    now: WallMs,
) -> Result<NewKeyspaceRequest, Invalid> {
    let small = |field: &str, count: u32| match u8::try_from(count) {
        Ok(0) => Ok(None),
        Ok(count) => Ok(Some(count)),
        Err(_) => Err(Invalid::new(field, format!("is {count}, over the limit of {}", limits::N_MAX))),
    };
    check_long_name("name", &message.name)?;
    Invalid::check_max("table", message.table.len(), SCHEMA_BYTES, "bytes")?;
    let table = Table::from_json(&message.table)?.map(Arc::new);
    if table.is_some() && message.name.len() < NAME_BYTES_MIN {
        return Err(Invalid::new(
            "name",
            format!("a DynamoDB table needs at least {NAME_BYTES_MIN} characters"),
        ));
    }
    let restoring = Some(message.restoring).filter(|name| !name.is_empty());
    let history = history(message.history.then_some(true), message.history_shards, now)?;
    let quota = Some((message.quota_bytes > 0).then_some(message.quota_bytes));
    Ok(NewKeyspaceRequest {
        conflicts: match message.conflicts.as_str() {
            "" => Conflicts::Lww,
            text => text.parse()?,
        },
        n: small("n", message.n)?,
        r: small("r", message.r)?,
        w: small("w", message.w)?,
        sloppy: message.sloppy,
        ttl_ms: (message.ttl_ms > 0).then_some(message.ttl_ms),
        name: message.name,
        modes: ModesUpdate { table, history, quota, ..modes(message.feed.then_some(true), restoring)? },
    })
}

/// Validates the request for a change of a keyspace's policy.
pub fn keyspace_update(
    message: proto::UpdateKeyspaceRequest,
    now: WallMs,
) -> Result<KeyspaceChange, Invalid> {
    let small = |field: &str, count: u32| {
        let over = |_| Invalid::new(field, format!("is {count}, over the limit of {}", limits::N_MAX));
        u8::try_from(count).map_err(over)
    };
    check_long_name("name", &message.name)?;
    let history = history(message.history, message.history_shards, now)?;
    let quota = message.quota_bytes.map(|bytes| (bytes > 0).then_some(bytes));
    let completed = message.completed_id.map(KeyspaceId);
    if completed.is_some() && message.restoring.as_deref() != Some("") {
        return Err(Invalid::new("completed_id", "can be given only together with an empty `restoring`"));
    }
    let update = KeyspaceUpdate {
        site: None,
        r: message.r.map(|r| small("r", r)).transpose()?,
        w: message.w.map(|w| small("w", w)).transpose()?,
        sloppy: message.sloppy,
        ttl_ms: message.ttl_ms.map(|ttl| (ttl > 0).then_some(ttl)),
        audit: message.audit.map(|text| text.parse()).transpose()?,
        modes: ModesUpdate { history, quota, completed, ..modes(message.feed, message.restoring)? },
        index: None,
    };
    if update == KeyspaceUpdate::default() {
        return Err(Invalid::new(
            "update",
            "is empty: one of r, w, sloppy, ttl_ms, audit, feed, history, quota_bytes and restoring must be given",
        ));
    }
    Ok(KeyspaceChange::Update(message.name, update))
}

/// Encodes the layout of a cluster map as a message.
pub fn layout_response(map: &ClusterMap) -> proto::LayoutResponse {
    let members = &map.layout.members;
    let member = |m: &Member| proto::LayoutMember {
        node_id: m.id.to_string(),
        name: m.name.clone(),
        address: m.address.clone(),
        zone: m.zone.clone(),
        weight: m.weight,
    };
    let owners = |owners: &Vec<u16>| proto::PartitionOwners {
        owners: owners.iter().map(|at| members[usize::from(*at)].id.to_string()).collect(),
    };
    proto::LayoutResponse {
        cluster_id: map.cluster.to_string(),
        map_version: map.version.0,
        layout_version: map.layout.version.0,
        members: members.iter().map(member).collect(),
        partitions: map.layout.owners.lists().iter().map(owners).collect(),
    }
}

/// Encodes a keyspace as a message. `map` says whether it is audited.
pub fn keyspace_info(map: &ClusterMap, keyspace: &Keyspace) -> proto::KeyspaceInfo {
    let histories = &map.modes.histories;
    proto::KeyspaceInfo {
        id: keyspace.id.0,
        name: keyspace.name.clone(),
        conflicts: keyspace.conflicts.to_string(),
        n: keyspace.n.into(),
        r: keyspace.r.into(),
        w: keyspace.w.into(),
        sloppy: keyspace.sloppy,
        ttl_ms: keyspace.ttl_ms.unwrap_or(0),
        audit: map.access.audited(keyspace.id).to_string(),
        feed: map.modes.feeds.contains_key(&keyspace.id),
        restoring: map.modes.restoring.get(&keyspace.id).cloned().unwrap_or_default(),
        table: map.modes.tables.get(&keyspace.id).map(|table| table.to_json()).unwrap_or_default(),
        history: histories.open_log(keyspace.id).map(|(id, log)| info(histories, id, log)),
        quota_bytes: map.modes.quotas.get(&keyspace.id).copied().unwrap_or(0),
        quota_used_bytes: 0,
        quota_counting: false,
        n_grows: map.lacks_default_replicas(keyspace),
    }
}

/// Encodes the progress of a repair as a message.
pub fn repair_response(progress: RepairProgress) -> proto::RepairResponse {
    proto::RepairResponse {
        nodes: progress.nodes.into_iter().map(node_repair).collect(),
        over: progress.over,
    }
}

/// Makes the gRPC status for a failure. The details of the status contain the failure and, if the node is
/// overloaded, the retry delay.
pub fn status(failure: &Failure) -> Status {
    let delay = match &failure.cause {
        Cause::Overloaded(delay) => Some(*delay),
        _ => None,
    };
    status_with(code(failure), failure.to_string(), failure_detail(failure), delay)
}

/// Makes the gRPC status for a field that breaks a rule.
pub fn invalid(invalid: Invalid) -> Status {
    status(&invalid.into())
}

/// Leaves out the middle of a long text. Its beginning names the field, and its end says whether anything was applied.
fn shortened(text: String) -> String {
    if text.len() <= STATUS_TEXT_BYTES {
        return text;
    }
    let head = text.floor_char_boundary(STATUS_TEXT_BYTES / 2);
    let tail = text.ceil_char_boundary(text.len() - STATUS_TEXT_BYTES / 2);
    format!("{} [...] {}", &text[..head], &text[tail..])
}

fn status_with(code: Code, message: String, detail: proto::Failure, delay: Option<Duration>) -> Status {
    let message = shortened(message);
    let any = |type_url: &str, value: Vec<u8>| prost_types::Any { type_url: type_url.into(), value };
    let mut details = vec![any(FAILURE_TYPE, detail.encode_to_vec())];
    if let Some(delay) = delay {
        let retry_delay = prost_types::Duration::try_from(delay).ok();
        // The message `google.rpc.RetryInfo` has one field, with the number 1 and the type `Duration`.
        let body = retry_delay
            .map(|d| [&[0x0a, u8::try_from(d.encoded_len()).unwrap_or(0)], &d.encode_to_vec()[..]].concat());
        details.push(any(RETRY_TYPE, body.unwrap_or_default()));
    }
    let rich = tonic_types::Status { code: code as i32, message: message.clone(), details };
    Status::with_details(code, message, rich.encode_to_vec().into())
}

/// Makes the gRPC status for a refusal that no [`Cause`] describes. It says that nothing was applied.
pub fn refusal(code: Code, message: String) -> Status {
    status_with(code, message, failure_detail(&Failure::early(Cause::Unavailable)), None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::valid;
    use crate::wire::kv::put_request;

    #[test]
    fn grpc_timeouts_parse() {
        assert_eq!(parse_grpc_timeout("100m"), Some(Duration::from_millis(100)));
        assert_eq!(parse_grpc_timeout("5S"), Some(Duration::from_secs(5)));
        for bad in ["", "m", "1", "123456789m", "1é", "-1S"] {
            assert_eq!(parse_grpc_timeout(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn the_shorter_timeout_counts() {
        let timeout = |asked_ms, header: Option<&str>| {
            let header =
                header.map(|text| ("grpc-timeout".parse().expect("a name"), text.parse().expect("ascii")));
            valid::timeout(asked_ms, time_of_call(&header.into_iter().collect()))
        };
        assert_eq!(timeout(0, None), limits::TIMEOUT_DEFAULT);
        assert_eq!(
            timeout(0, Some("100m")),
            Duration::from_millis(90),
            "the answer comes before gRPC's own end"
        );
        assert_eq!(timeout(50, Some("100m")), Duration::from_millis(50));
        assert_eq!(timeout(0, Some("10H")), limits::TIMEOUT_MAX);
    }

    #[test]
    fn what_is_over_a_limit_names_field_limit_and_value() {
        let put = proto::PutRequest { key: "k".into(), value: vec![0; 11].into(), ..Default::default() };
        let failure = Failure::from(put_request(put, None, 10).expect_err("too large"));
        let status = status(&failure);
        assert_eq!(status.code(), Code::InvalidArgument);
        for part in ["value", "10", "11"] {
            assert!(status.message().contains(part), "{status:?}");
        }
        assert!(!status.details().is_empty());
    }

    #[test]
    fn a_request_id_has_16_bytes() {
        let put = proto::PutRequest { key: "k".into(), request_id: vec![1; 3].into(), ..Default::default() };
        let failure = Failure::from(put_request(put, None, 10).expect_err("a short id"));
        assert_eq!(code(&failure), Code::InvalidArgument);
    }

    #[test]
    fn a_long_error_loses_its_middle() {
        let status = invalid(Invalid::new("node", "€".repeat(20_000) + " is unknown"));
        let text = status.message();
        assert!(
            text.len() < 2 * STATUS_TEXT_BYTES && text.starts_with("node: €") && text.contains("is unknown")
        );
    }
}
