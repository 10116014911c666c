//! The warnings and the notes of a plan, for the CLI and the web UI.
//!
//! A warning asks for an action, and a note only states an effect. A plan omits those that the
//! deployed version had too.

use std::collections::BTreeSet;

use stead_model::{Items, Job, grant, image_pin};
use stead_sys::error::split_hint;
use stead_sys::sort::Order as _;

use super::{Change, Plan};
use crate::convert::Options;
use crate::record::Definition;
use crate::{Diagnostic, Location, convert, stored};

/// Phrases of the servers' warnings about a job, each with its replacement for a Compose file.
const TERMS: &[(&str, &str)] = &[
    ("task \"", "service \""),
    ("group \"", "service \""),
    ("job \"", "app \""),
    ("the task ", "the service "),
    ("the job ", "the app "),
    (" allocations", " containers"),
    ("exists on no node that it may use", "does not exist on the node"),
    ("`kill_timeout`", "`stop_grace_period`"),
    ("kill a task", "kill a container"),
    ("`kill_signal` and `change_signal`", "`stop_signal`"),
    ("`count` or `canary`", "`replicas`"),
    ("`device \"nvidia/gpu\"` in `resources`", "`gpus`"),
    ("`${attr.unique.network.ip-address}`, or ", ""),
    ("`stead_auto_update`", "`x-stead-auto-update`"),
    ("; see `stead ingress status`", ""),
];

pub(super) fn in_compose_terms(text: &str) -> String {
    TERMS.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new))
}

/// Describes the access to the host of a new app. Later additions are risks of their change.
pub(super) fn privileges(job: &Job) -> Vec<String> {
    let mut found = Vec::new();
    for (group, task) in image_pin::tasks(job) {
        let mut all: Vec<_> = grant::privileges(task).into_keys().collect();
        if group.network_mode() == "host" {
            all.extend(grant::needs_raw_sockets(job, group, task).then(|| "NET_RAW".to_owned()));
            let text = "the host's network, where only the node's filter keeps its ports private";
            all.push(text.to_owned());
        }
        if !all.is_empty() {
            found.push(format!("`{}` gets {}", task.name, all.join(", ")));
        }
    }
    found
}

fn line_at<'a>(files: &'a Items, at: &Location) -> Option<&'a str> {
    files.0.get(&*at.file)?.lines().nth(at.line.checked_sub(1)?)
}

impl Plan {
    /// Returns the warnings, with those about effects before those about lines of a file. `last` is
    /// the project's current definition, and `files` are the new files.
    #[doc(hidden)]
    pub fn warnings(&self, last: Option<&Definition>, files: &Items) -> Vec<Diagnostic> {
        let mut all = self.conversion.diagnostics.clone();
        let last = last.filter(|_| !all.is_empty() && self.dry_run.job_modify_index > 0);
        for old in last.and_then(|it| self.diagnostics_of(it)).unwrap_or_default() {
            // An edit moves the lines below it. A line that was edited gets its warning again.
            let text = last.and_then(|it| line_at(&it.files, &old.location));
            let is_same =
                |it: &Diagnostic| it.message == old.message && line_at(files, &it.location) == text;
            if let Some(index) = all.iter().position(is_same) {
                all.remove(index);
            }
        }
        // These depend on the node's state, so they apply again whenever their service starts.
        let unchanged = self.changes.iter().filter(|(_, it)| **it == Change::Unchanged);
        let unchanged: Vec<_> = unchanged.map(|(name, _)| format!("task {name:?}")).collect();
        for line in self.dry_run.warnings.lines().filter_map(|it| it.trim().strip_prefix("* ")) {
            if !unchanged.iter().any(|subject| line.starts_with(subject)) {
                let text = in_compose_terms(line);
                let (message, hint) = split_hint(&text);
                let hint = hint.map(str::to_owned);
                all.push(Diagnostic { hint, ..Diagnostic::warning(&Location::default(), message) });
            }
        }
        let mut seen = BTreeSet::new();
        all.retain(|it| seen.insert(it.clone()));
        all.order_by_key(|it| !it.location.file.is_empty());
        all
    }

    fn diagnostics_of(&self, definition: &Definition) -> Option<Vec<Diagnostic>> {
        let loaded = stored::load(&self.conversion.job_id, definition).ok()?;
        let options = Options {
            domains: definition.domains.iter().filter_map(|it| it.parse().ok()).collect(),
            public: definition.public.iter().filter_map(|it| it.parse().ok()).collect(),
            ..self.options.clone()
        };
        let converted = convert(&loaded.project, &options).unwrap_or_default();
        Some([loaded.diagnostics, converted.diagnostics].concat())
    }

    /// Returns the new effects that need no action.
    #[doc(hidden)]
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// Returns the updated services whose containers do not keep running.
    #[doc(hidden)]
    pub fn restarts(&self) -> BTreeSet<String> {
        let restarted = self.targets().iter().filter(|(name, target)| {
            let updates = self.dry_run.annotations.desired_tg_updates.get(&target.group);
            let is_down = updates.is_some_and(|it| it.place > 0 && it.place >= target.replicas);
            self.changes.get(*name) == Some(&Change::Update)
                && (target.is_replaced || target.has_requests() || is_down)
        });
        restarted.map(|(name, _)| name.clone()).collect()
    }
}
