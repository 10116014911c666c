//! The short form of the lists, for `stead doctor`.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use stead_view::reach::{AppReach, Kind};

/// The route that lists all apps.
pub const PATH: &str = "/v1/reach?namespace=*";
/// Exceeds the time that the leader waits for a node.
pub const TIMEOUT: Duration = Duration::from_secs(15);
const MAX_APPS: usize = 20;
const MAX_ITEMS: usize = 4;
/// Kinds that many apps have, and that therefore take one line for all.
const COMMON: [(Kind, &str); 3] = [
    (Kind::Root, "root without a user namespace"),
    (Kind::NotIsolated, "not isolated from other apps"),
    (Kind::PrivateRoute, "can use private routes of other apps"),
];

/// Returns at most `limit` texts, and then the number of the others.
fn first(mut all: impl Iterator<Item = String>, limit: usize) -> Vec<String> {
    let mut texts: Vec<String> = all.by_ref().take(limit).collect();
    let more = all.count();
    texts.extend((more > 0).then(|| format!("and {more} more")));
    texts
}

fn name(app: &AppReach) -> String {
    match app.namespace.as_str() {
        "default" => format!("`{}`", app.id),
        namespace => format!("`{}@{namespace}`", app.id),
    }
}

fn line(app: &AppReach) -> Option<String> {
    let own = app.items.iter().filter(|item| COMMON.iter().all(|(kind, _)| *kind != item.kind));
    let texts = first(own.map(|item| item.text.clone()), MAX_ITEMS);
    let verdict = if app.controls_host() { "could control the host: it " } else { "" };
    (!texts.is_empty()).then(|| format!("{} {verdict}{}", name(app), texts.join("; ")))
}

/// Returns the lines about the apps that are not stopped.
pub fn lines(all: &[AppReach]) -> Vec<String> {
    let apps = || all.iter().filter(|app| !app.is_stopped);
    let mut lines = first(apps().filter_map(line), MAX_APPS);
    let mut list = |label: &str, applies: &dyn Fn(&AppReach) -> bool| {
        let found = first(apps().filter(|app| applies(app)).map(name), MAX_APPS).join(", ");
        lines.extend((!found.is_empty()).then(|| format!("{label}: {found}")));
    };
    for (kind, label) in COMMON {
        list(label, &|app| app.items.iter().any(|item| item.kind == kind));
    }
    list("only their own data and networks, the LAN, and open ports and routes", &|app| {
        app.items.is_empty() && app.gaps.is_empty()
    });
    list("not fully examined", &|app| !app.gaps.is_empty());
    if !lines.is_empty() {
        lines
            .insert(0, "if an app were taken over (the web UI has all at `/ui/reach`):".to_owned());
    }
    lines
}
