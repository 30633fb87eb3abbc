//! The other sites of each keyspace, as `status` and `site list` show them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::status::words::{how_long, some_of};
use crate::proto::{SiteStatus, StatusResponse};
use crate::text::escape::escape;
use crate::types::time::WallMs;

/// A mirror that runs confirms a mark about once a second. A site that lags longer than this gets a note.
const BEHIND_MS: u64 = 10_000;
/// A site that lags longer than this is named in the verdict. The page and the alert QuoralSiteBehind use the same time.
const FAR_BEHIND_MS: u64 = 60_000;

/// The names of the columns of [`rows`].
pub const HEAD: [&str; 5] = ["KEYSPACE", "SITE", "LAG", "HAS OURS UP TO", "WE HAVE ITS UP TO"];

/// The age of the site's mark, in milliseconds. Without a mark, it is the time since the site was added.
pub fn lag_ms(status: &StatusResponse, site: &SiteStatus) -> u64 {
    status.now_ms.saturating_sub(if site.sent_ms > 0 { site.sent_ms } else { site.added_ms })
}

/// The greatest lag of each site, over all its keyspaces.
fn worst_lags(status: &StatusResponse) -> BTreeMap<String, u64> {
    let mut lags = BTreeMap::new();
    for site in &status.sites {
        let worst = lags.entry(escape(site.name.as_bytes())).or_insert(0);
        *worst = lag_ms(status, site).max(*worst);
    }
    lags
}

/// The line of `status` that names all sites. `None` if there are none.
pub fn summary(status: &StatusResponse) -> Option<String> {
    let one = |(name, ms): (String, u64)| format!("{name} {}", how_long(ms / 1_000));
    let parts: Vec<String> = worst_lags(status).into_iter().map(one).collect();
    (!parts.is_empty()).then(|| format!("lag of sites: {} (see `quoral site list`)", parts.join(", ")))
}

/// A sentence for each site that is far behind. Each begins with a space.
pub fn warnings(status: &StatusResponse) -> String {
    let far = worst_lags(status).into_iter().filter(|(_, ms)| *ms > FAR_BEHIND_MS);
    far.map(|(name, ms)| format!(" Site {name} is {} behind.", how_long(ms / 1_000))).collect()
}

/// One note for each site that is behind, however many keyspaces it has.
pub fn status_lines(status: &StatusResponse) -> String {
    let mut behind: BTreeMap<String, Vec<&SiteStatus>> = BTreeMap::new();
    for site in status.sites.iter().filter(|site| lag_ms(status, site) > BEHIND_MS) {
        behind.entry(escape(site.name.as_bytes())).or_default().push(site);
    }
    let line = |(name, links): (String, Vec<&SiteStatus>)| {
        let keyspaces: Vec<String> = links.iter().map(|site| escape(site.keyspace.as_bytes())).collect();
        let keyspace = if keyspaces.len() == 1 { keyspaces[0].clone() } else { "NAME".to_owned() };
        let keyspaces = some_of(keyspaces);
        let lacks = match links.iter().map(|site| site.sent_ms).min().unwrap_or(0) {
            0 => format!("has confirmed no writes to {keyspaces} since the nodes started"),
            ms => format!("may lack the writes to {keyspaces} since {}", WallMs(ms).utc()),
        };
        format!(
            "site {name} {lacks}, and tombstones wait for it: look at its `quoral mirror`. If the site is lost, remove it \
             with `quoral site remove {name} --keyspace {keyspace}`\n"
        )
    };
    behind.into_iter().map(line).collect()
}

/// One row for each site of each keyspace.
pub fn rows(status: &StatusResponse) -> Vec<Vec<String>> {
    let time = |ms: u64| if ms > 0 { WallMs(ms).utc() } else { "no watermark yet".into() };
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::status::{notes, verdict};

    fn status(links: &[(&str, &str, u64)]) -> StatusResponse {
        let site = |&(keyspace, name, sent_ms): &(&str, &str, u64)| SiteStatus {
            keyspace: keyspace.into(),
            name: name.into(),
            sent_ms,
            ..Default::default()
        };
        StatusResponse { now_ms: 200_000, sites: links.iter().map(site).collect(), ..Default::default() }
    }

    #[test]
    fn a_site_that_lags_gets_a_note_and_later_a_place_in_the_verdict() {
        assert_eq!(summary(&status(&[])), None);
        let near = status(&[("carts", "us", 199_000), ("users", "us", 190_000)]);
        assert_eq!(summary(&near).as_deref(), Some("lag of sites: us 10 s (see `quoral site list`)"));
        assert_eq!(status_lines(&near), "");

        let behind = status(&[("carts", "us", 140_000), ("users", "us", 199_000)]);
        let note = notes::text(&behind);
        assert!(note.contains("site us may lack the writes to carts since 1970-01-01"), "{note}");
        assert!(note.contains("`quoral site remove us --keyspace carts`"), "{note}");
        assert_eq!(verdict::text(&behind), "Writes fine, reads fine.");

        let far = status(&[("carts", "us", 0), ("users", "us", 100_000), ("users", "asia", 199_000)]);
        let note = status_lines(&far);
        assert!(
            note.starts_with("site us has confirmed no writes to carts, users since the nodes started, and"),
            "{note}"
        );
        assert_eq!(note.lines().count(), 1);
        assert_eq!(verdict::text(&far), "Writes fine, reads fine. Site us is 3 min behind.");
    }
}
