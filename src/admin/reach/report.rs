//! Merges the items of tasks into one list for each app.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use stead_driver::reach::Storage;
use stead_ingress::feature::PrivateRoute;
use stead_model::project;
use stead_state::State;
use stead_sys::sort::Order as _;
use stead_sys::text::escape_controls;
use stead_view::reach::{AppReach, Item, Kind};

use crate::own;
use crate::shared::Index;
use crate::subject::{App, Subject};

/// Maximum number of items, and of gaps, of one app.
const MAX_ITEMS: usize = 200;
const MAX_NAME_CHARS: usize = 200;

/// An item without its tasks. The order is that of the response.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Found {
    controls_host: Reverse<bool>,
    kind: Kind,
    text: String,
}

impl Found {
    pub(crate) fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self { controls_host: Reverse(false), kind, text: text.into() }
    }

    pub(crate) fn controlling(self, controls_host: bool) -> Self {
        Self { controls_host: Reverse(controls_host), ..self }
    }
}

/// Puts a name in backquotes that it cannot close. A task chooses the names of its sockets.
pub(crate) fn code(name: &str) -> String {
    let start: String = name.chars().take(MAX_NAME_CHARS).collect();
    let more = if start.len() < name.len() { "…" } else { "" };
    format!("`{}{more}`", escape_controls(&start, &[]).replace('`', "\\u0060"))
}

pub(crate) fn verb(storage: &Storage) -> &'static str {
    if storage.read_only { "reads" } else { "writes" }
}

/// The part of the cluster that a response covers.
pub(crate) struct Scope {
    /// The apps to list.
    pub(crate) apps: BTreeSet<App>,
    /// The namespaces whose apps may be named.
    pub(crate) visible: BTreeSet<String>,
    pub(crate) has_acls: bool,
}

pub(crate) fn build(
    state: &State,
    subjects: &[Subject],
    routes: &[PrivateRoute],
    scope: &Scope,
) -> Vec<AppReach> {
    let index = Index::new(subjects, routes, &scope.visible);
    let mut apps: BTreeMap<&App, Vec<&Subject>> = BTreeMap::new();
    for subject in subjects.iter().filter(|it| scope.apps.contains(&it.app)) {
        apps.entry(&subject.app).or_default().push(subject);
    }
    let mut all: Vec<_> =
        apps.iter().map(|(app, own)| of_app(state, scope, &index, app, own)).collect();
    all.order_by_key(|app| (app.is_stopped, !app.controls_host()));
    all
}

fn of_app(
    state: &State,
    scope: &Scope,
    index: &Index<'_>,
    app: &App,
    subjects: &[&Subject],
) -> AppReach {
    let mut items: BTreeMap<Found, BTreeSet<&str>> = BTreeMap::new();
    let mut gaps = BTreeSet::new();
    for subject in subjects {
        let facts = &subject.facts;
        let api = own::open_api(subject, state, scope.has_acls);
        for found in own::items_of(subject, state)
            .into_iter()
            .chain(api)
            .chain(index.items_of(subject, state))
        {
            items.entry(found).or_default().insert(&facts.task);
        }
        gaps.extend(facts.gaps.iter().cloned());
        if !facts.is_observed {
            let task = code(&facts.task);
            gaps.insert(format!("task {task} is listed as defined, with variables unresolved"));
        }
    }
    let mut reach = AppReach::default();
    reach.namespace.clone_from(&app.namespace);
    reach.id.clone_from(&app.id);
    reach.is_project =
        subjects.iter().any(|it| it.alloc.job.as_deref().is_some_and(project::is_project));
    reach.is_stopped = subjects.iter().all(|it| it.is_stopped());
    reach.gaps = gaps.into_iter().take(MAX_ITEMS).collect();
    if items.len() > MAX_ITEMS {
        reach.gaps.push(format!("only {MAX_ITEMS} of {} items are listed", items.len()));
    }
    for (found, tasks) in items.into_iter().take(MAX_ITEMS) {
        let mut item = Item::default();
        (item.kind, item.text, item.controls_host) =
            (found.kind, found.text, found.controls_host.0);
        item.tasks = tasks.into_iter().map(str::to_owned).collect();
        reach.items.push(item);
    }
    reach
}
