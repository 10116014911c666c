//! The style sheet, the script's modules and the icon, embedded in the binary.
//!
//! Their URLs contain a hash of all contents, so browsers cache them until an upgrade.

use std::sync::LazyLock;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};

use crate::html::layout::digest;

pub(crate) const PREFIX: &str = "/ui/assets/";

macro_rules! style_sheet {
    ($($name:literal),* $(,)?) => {
        concat!($(include_str!(concat!("assets/css/", $name, ".css"))),*)
    };
}

macro_rules! modules {
    ($($name:literal),* $(,)?) => {
        &[$((concat!($name, ".js"), include_str!(concat!("assets/js/", $name, ".js")))),*]
    };
}

static STYLE_SHEET: &str = style_sheet![
    "theme",
    "base",
    "layout",
    "controls",
    "content",
    "overlays",
    "login",
    "overview",
    "jobs",
    "editor",
    "allocations",
    "logs",
    "terminal",
    "graphs",
    "cluster",
    "access",
];
static ICON: &str = include_str!("assets/icon.svg");
/// Modules that every page loads. The first is the entry point.
pub(crate) static CORE_MODULES: &[(&str, &str)] =
    modules!["app", "dom", "forms", "jump", "live", "morph", "toast", "widgets"];
/// Modules that are loaded for an element with `data-widget`, and those that they import.
static WIDGET_MODULES: &[(&str, &str)] = modules![
    "editor",
    "graph",
    "highlight",
    "indent",
    "lazy",
    "log-feed",
    "log-row",
    "log-store",
    "log-view",
    "login",
    "logs",
    "result-dialog",
    "reveal",
    "run",
    "source",
    "terminal",
    "terminal-input",
    "terminal-keys",
    "terminal-screen",
    "variables"
];

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let modules = CORE_MODULES.iter().chain(WIDGET_MODULES).map(|(_, text)| *text);
    digest(&modules.chain([STYLE_SHEET, ICON]).map(digest).collect::<String>())
});

/// Returns the hash of all assets.
pub(crate) fn version() -> &'static str {
    &VERSION
}

pub(crate) fn url(name: &str) -> String {
    format!("{PREFIX}{}/{name}", version())
}

/// Serves `<version>/<name>`.
pub(crate) fn serve(path: &str) -> Response {
    let (requested, name) = path.split_once('/').unwrap_or_default();
    let module = CORE_MODULES.iter().chain(WIDGET_MODULES).find(|(module, _)| *module == name);
    let (kind, text) = match (name, module) {
        ("style.css", _) => ("text/css; charset=utf-8", STYLE_SHEET),
        ("icon.svg", _) => ("image/svg+xml", ICON),
        (_, Some((_, text))) => ("text/javascript; charset=utf-8", *text),
        (_, None) => return StatusCode::NOT_FOUND.into_response(),
    };
    // Behind a load balancer, a page can come from an agent of another version.
    let cache =
        if requested == version() { "public, max-age=31536000, immutable" } else { "no-store" };
    ([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, cache)], text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_embedded() {
        let files = |dir: &str| {
            let entries = std::fs::read_dir(format!("{}/assets/{dir}", env!("CARGO_MANIFEST_DIR")));
            entries.unwrap().map(|entry| entry.unwrap().path())
        };
        for path in files("js").filter(|path| path.extension().unwrap() == "js") {
            let name = path.file_name().unwrap().to_str().unwrap();
            assert_eq!(serve(&format!("{}/{name}", version())).status(), StatusCode::OK, "{name}");
        }
        for path in files("css") {
            assert!(STYLE_SHEET.contains(&std::fs::read_to_string(&path).unwrap()), "{path:?}");
        }
    }
}
