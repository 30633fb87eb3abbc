//! The other sites of each keyspace, as `status` and `site list` show them.

use serde_json::{Value, json};

use crate::proto::{SiteStatus, StatusResponse};
use crate::text::escape::escape;
use crate::types::time::WallMs;

/// The names of the columns of [`rows`].
pub const HEAD: [&str; 5] = ["KEYSPACE", "SITE", "LAG", "HAS OURS UP TO", "WE HAVE ITS UP TO"];

/// For how long the site may lack writes of this one. Without a mark, that is the time since it was added.
pub fn lag_ms(status: &StatusResponse, site: &SiteStatus) -> u64 {
    status.now_ms.saturating_sub(if site.sent_ms > 0 { site.sent_ms } else { site.added_ms })
}

/// One row for each site of each keyspace.
pub fn rows(status: &StatusResponse) -> Vec<Vec<String>> {
    let time = |ms: u64| if ms > 0 { WallMs(ms).utc() } else { "no mark yet".into() };
    let row = |site: &SiteStatus| {
        let lag = format!("{:.1}s", lag_ms(status, site) as f64 / 1e3);
        vec![
            escape(site.keyspace.as_bytes()),
            escape(site.name.as_bytes()),
            lag,
            time(site.sent_ms),
            time(site.received_ms),
        ]
    };
    status.sites.iter().map(row).collect()
}

/// A mark that is not known is `null`.
pub fn to_json(status: &StatusResponse) -> Value {
    let mark = |ms: u64| (ms > 0).then_some(ms);
    let site = |site: &SiteStatus| {
        json!({
            "keyspace": site.keyspace, "name": site.name, "own_name": site.own_name, "endpoints": site.endpoints,
            "lag_ms": lag_ms(status, site), "sent_ms": mark(site.sent_ms), "received_ms": mark(site.received_ms),
        })
    };
    status.sites.iter().map(site).collect()
}
