//! Gives the metrics in the format that `Accept` asks for: OpenMetrics, or else Prometheus's classic text format.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A caller that accepts neither format gets the classic one, as it does from Prometheus's own libraries.
pub(super) fn answer(headers: &HeaderMap, open_metrics: String) -> Response {
    let (kind, text) = match prefers_open_metrics(headers) {
        true => (OPEN_METRICS, open_metrics),
        false => (CLASSIC, classic(&open_metrics)),
    };
    ([(header::CONTENT_TYPE, kind), (header::VARY, "accept")], text).into_response()
}

fn prefers_open_metrics(headers: &HeaderMap) -> bool {
    let weight_of = |media_type: &str| {
        let values = headers.get_all(header::ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
        let ranges = values.flat_map(|value| value.split(','));
        ranges.filter_map(|range| weight(range, media_type)).reduce(f32::max)
    };
    // The most specific range counts.
    let classic = ["text/plain", "text/*", "*/*"].into_iter().find_map(weight_of).unwrap_or(0.0);
    match weight_of("application/openmetrics-text") {
        Some(named) => named > 0.0 && named >= classic,
        None => ["application/*", "*/*"].into_iter().find_map(weight_of).is_some_and(|any| any > classic),
    }
}

/// The `q` of one part of `Accept`, if that part names this type in a version that the node can write.
fn weight(range: &str, media_type: &str) -> Option<f32> {
    let mut parts = range.split(';').map(str::trim);
    parts.next().filter(|named| named.eq_ignore_ascii_case(media_type))?;
    let mut weight = 1.0;
    for (name, value) in parts.filter_map(|part| part.split_once('=')) {
        if name.eq_ignore_ascii_case("q") {
            weight = value.parse().ok().filter(|weight| (0.0..=1.0).contains(weight))?;
        } else if name.eq_ignore_ascii_case("version") && !value.trim_matches('"').starts_with(['0', '1']) {
            return None;
        }
    }
    Some(weight)
}

/// The library writes only OpenMetrics. For counters, gauges and histograms the classic format has the same samples. But it
/// declares a counter with its ending `_total`, and has no mark at the end.
fn classic(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = "";
    for line in open_metrics.lines() {
        let declared = |prefix: &str| line.strip_prefix(prefix)?.split_once(' ');
        if let Some((_, said)) = declared("# HELP ") {
            help = said;
        } else if let Some((name, kind)) = declared("# TYPE ") {
            let ending = if kind == "counter" { "_total" } else { "" };
            text += &format!("# HELP {name}{ending} {help}\n# TYPE {name}{ending} {kind}\n");
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_with_the_greatest_weight_is_chosen() {
        assert!(!prefers_open_metrics(&HeaderMap::new()));
        for (accept, expected) in [
            ("*/*", false),
            ("text/html,application/xml;q=0.9,*/*;q=0.8", false),
            ("application/json", false),
            (";;,=;q", false),
            ("Application/OpenMetrics-Text, */*", true),
            ("application/openmetrics-text; version=0.0.1,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", true),
            ("application/openmetrics-text;q=0.4, text/plain;q=0.5", false),
            ("application/openmetrics-text;version=2.0.0, text/plain;q=0.5", false),
            ("application/openmetrics-text;q=0", false),
            ("application/openmetrics-text;q=inf", false),
            ("text/plain;q=0, */*", true),
        ] {
            let headers = HeaderMap::from_iter([(header::ACCEPT, header::HeaderValue::from_static(accept))]);
            assert_eq!(prefers_open_metrics(&headers), expected, "{accept}");
        }
    }

    #[test]
    fn the_classic_format_declares_counters_by_their_full_names() {
        let gauge = "# HELP b A gauge.\n# TYPE b gauge\nb 2\n";
        let open = format!("# HELP a A counter.\n# TYPE a counter\na_total 1\n{gauge}# EOF\n");
        assert_eq!(
            classic(&open),
            format!("# HELP a_total A counter.\n# TYPE a_total counter\na_total 1\n{gauge}")
        );
    }
}
