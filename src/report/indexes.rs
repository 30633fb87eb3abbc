//! The indexes and their builds, for `index list`, for the same list over HTTP, and for `status`.

use serde_json::{Value, json};

use crate::proto::{IndexBuild, IndexInfo, StatusResponse, UnbuiltIndex};
use crate::text::escape::printable;

/// A node answers queries only if it has built all partitions.
pub fn is_built(build: &IndexBuild) -> bool {
    build.partitions_built >= build.partitions
}

/// An index has `built` and `nodes` only if the nodes were asked.
pub fn to_json(indexes: &[IndexInfo]) -> Value {
    let build = |IndexBuild { node, partitions_built, partitions, problem }: &IndexBuild| json!({ "node": node, "partitions_built": partitions_built, "partitions": partitions, "problem": problem });
    let one = |IndexInfo { index, builds }: &IndexInfo| {
        let index = index.clone().unwrap_or_default();
        let mut json = json!({ "name": index.name, "field": index.field, "number": index.number, "per_key": index.per_key });
        if !builds.is_empty() {
            json["built"] = builds.iter().all(is_built).into();
            json["nodes"] = builds.iter().map(build).collect();
        }
        json
    };
    json!({ "indexes": Vec::from_iter(indexes.iter().map(one)) })
}

pub(super) fn unbuilt_json(
    UnbuiltIndex { keyspace, name, node, partitions_built, problem }: &UnbuiltIndex,
) -> Value {
    let problem = (!problem.is_empty()).then_some(problem);
    json!({ "keyspace": keyspace, "name": name, "node": node, "partitions_built": partitions_built, "problem": problem })
}

/// One line for each index that is being built.
pub(super) fn status_lines(status: &StatusResponse) -> String {
    let node = |build: &UnbuiltIndex| {
        let percent = u64::from(build.partitions_built) * 100 / u64::from(status.partitions.max(1));
        match build.problem.as_str() {
            "" => format!("{} {percent}%", build.node),
            problem => format!("{} waits at {percent}% ({problem})", build.node),
        }
    };
    let line = |builds: &[UnbuiltIndex]| {
        let UnbuiltIndex { keyspace, name, .. } = &builds[0];
        let nodes = Vec::from_iter(builds.iter().map(node)).join(", ");
        printable(&format!("index {name} of {keyspace} is being built: {nodes}")) + "\n"
    };
    status
        .unbuilt_indexes
        .chunk_by(|a, b| (&a.keyspace, &a.name) == (&b.keyspace, &b.name))
        .map(line)
        .collect()
}
