//! Finds out whether a request and its cursor fit a cluster map. This holds at the opening of a stream, and for each later map.

use std::sync::Arc;

use crate::api::feed::WatchRequest;
use crate::api::guard::Permit;
use crate::feed::cursor::{Cursor, Scan, Subject};
use crate::ring::layout::ClusterMap;
use crate::ring::route::Route;
use crate::types::error::{Cause, Failure, Invalid};

fn gap(why: &str) -> Failure {
    Failure::early(Cause::FeedGap(why.into()))
}

/// The route is that of the request's partition key, or of any partition.
pub(super) fn subject_in(
    map: Arc<ClusterMap>,
    request: &WatchRequest,
    permit: Permit,
    cursor: Option<&Cursor>,
) -> Result<(Route, Subject), Failure> {
    let name = &request.keyspace;
    let route = Route::find(map, name, request.partition_key.as_deref().unwrap_or_default());
    let route = route.ok_or_else(|| Failure::early(Cause::UnknownKeyspace(name.clone())))?;
    let Route { map, keyspace, .. } = &route;
    if !permit.holds_for(keyspace.id) {
        // The next attempt of the client is checked by this map.
        return Err(Failure::early(Cause::NotServing(format!("catching up: the keyspace {name:?} is new"))));
    }
    if !(request.scan_only && request.whole) {
        map.modes.check_open(keyspace)?;
    }
    let feed = map.modes.feeds.get(&keyspace.id).copied().filter(|_| !request.scan_only);
    if feed.is_none() && !request.scan_only {
        let problem = format!("{name:?} has no feed: `quoral keyspace update {name} --feed` switches it on");
        return Err(Invalid::new("keyspace", problem).into());
    }
    let founding = map.founding().map_or(0, |id| id.0);
    let subject =
        Subject { cluster: map.cluster, founding, keyspace: keyspace.id, tag: route.position.0, feed };
    cursor.map_or(Ok(()), |cursor| check_cursor(cursor, subject, &route, request))?;
    Ok((route, subject))
}

fn check_cursor(
    cursor: &Cursor,
    subject: Subject,
    route: &Route,
    request: &WatchRequest,
) -> Result<(), Failure> {
    let theirs = cursor.subject;
    if theirs.tag != subject.tag || theirs.feed.is_some() != subject.feed.is_some() {
        return Err(Invalid::new("cursor", "belongs to a watch of another keyspace or key").into());
    }
    // A cluster of an early release gets its founding id later.
    if theirs.cluster != subject.cluster || ![0, subject.founding].contains(&theirs.founding) {
        return Err(gap("the cursor is from another cluster"));
    }
    if theirs.keyspace != subject.keyspace {
        return Err(gap("the keyspace was dropped and created again"));
    }
    if theirs.feed != subject.feed {
        return Err(gap("the feed was switched off in the meantime"));
    }
    let Scan::After(at) = &cursor.scan else { return Ok(()) };
    let is_inside = match request.partition_key {
        Some(_) => at.partition == route.partition,
        None => u32::from(at.partition.0) < route.map.partitions.count(),
    };
    if is_inside { Ok(()) } else { Err(Invalid::new("cursor", "points outside the scan").into()) }
}
