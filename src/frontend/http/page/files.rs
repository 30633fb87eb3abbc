//! The files of the page, which are part of the binary. They say nothing about the cluster, so they need no login.

use axum::Router;
use axum::http::header;
use axum::routing::get;

/// The page loads only its own files. With trusted types, the browser also refuses to make HTML out of any text.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! asset {
    ($name:literal, $kind:expr) => {
        (concat!("/page/", $name), $kind, include_str!(concat!("assets/", $name)))
    };
}

/// The path, the media type and the content of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("assets/index.html")),
    ("/page/trouble.md", "text/plain; charset=utf-8", include_str!("../../../../docs/trouble.md")),
    asset!("style.css", "text/css; charset=utf-8"),
    asset!("icon.svg", "image/svg+xml"),
    asset!("api.js", SCRIPT),
    asset!("charts.js", SCRIPT),
    asset!("dom.js", SCRIPT),
    asset!("findings.js", SCRIPT),
    asset!("format.js", SCRIPT),
    asset!("keys.js", SCRIPT),
    asset!("keyspaces.js", SCRIPT),
    asset!("main.js", SCRIPT),
    asset!("manual.js", SCRIPT),
    asset!("nodes.js", SCRIPT),
    asset!("ring.js", SCRIPT),
    asset!("top.js", SCRIPT),
    asset!("work.js", SCRIPT),
];

pub fn router() -> Router {
    FILES.iter().fold(Router::new(), |router, &(path, kind, content)| {
        let headers = [
            (header::CONTENT_TYPE, kind),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            // After an upgrade, the browser must not mix the files of two releases.
            (header::CACHE_CONTROL, "no-cache"),
        ];
        router.route(path, get(move || async move { (headers, content) }))
    })
}
