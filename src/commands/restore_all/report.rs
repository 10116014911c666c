//! The plan or the result of a restore, as text or JSON.

use std::path::PathBuf;

use serde::Serialize;
use stead_backup::feature::RestoredState;
use stead_backup::manifest::{Item, Kind};
use stead_cli::backup::{list, time_and_age};
use stead_cli::format;
use stead_cli::output::{self, row};

use super::execute::Completed;
use super::plan::Plan;
use super::select::node_names;
use crate::setup::plan::CONFIG_DIR;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report {
    #[serde(rename = "BackupID")]
    backup_id: String,
    /// In Unix seconds.
    backup_time: i64,
    node: String,
    /// False for a plan.
    restored: bool,
    /// Whether the node joins a running cluster, whose state stays.
    joins: bool,
    state: Option<RestoredState>,
    data: Vec<Data>,
    not_restored: Vec<String>,
    /// The host's own data: in a plan its current paths, in a result its new ones.
    replaced: Vec<String>,
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Data {
    kind: Kind,
    name: String,
    path: String,
    size_bytes: u64,
}

impl Report {
    pub(super) fn of(plan: &Plan<'_>) -> Self {
        let data = |(path, item): &(PathBuf, &Item)| Data {
            kind: item.kind,
            name: item.name.clone(),
            path: path.display().to_string(),
            size_bytes: item.size_bytes,
        };
        Self {
            backup_id: plan.backup.id.clone(),
            backup_time: plan.backup.started,
            node: plan.staged.host.name.clone(),
            restored: false,
            joins: plan.snapshot.is_none(),
            state: None,
            data: plan.downloads().map(data).collect(),
            not_restored: not_restored(plan),
            replaced: plan.conflicts.clone(),
            notes: notes(plan),
        }
    }

    pub(super) fn complete(&mut self, plan: &Plan<'_>, completed: Completed) {
        let Completed { journal, is_started, warnings } = completed;
        (self.restored, self.state) = (true, journal.state);
        self.replaced = journal.replaced.iter().map(|path| path.display().to_string()).collect();
        self.notes.extend(warnings);
        self.notes.extend(
            plan.adapted
                .config
                .warnings
                .iter()
                .filter(|it| !it.contains("/stead-restore-"))
                .cloned(),
        );
        if !is_started {
            self.notes.push(format!(
                "This host has no systemd. Start the agent with `stead agent -config {CONFIG_DIR}`."
            ));
        }
    }

    pub(super) fn describe(&self) -> String {
        let state = match &self.state {
            Some(it) => {
                format!("jobs: {}, variables: {}, tokens: {}", it.jobs, it.variables, it.tokens)
            }
            None if self.joins => "that of the running cluster".to_owned(),
            None => "that of the backup".to_owned(),
        };
        let rows = [
            ("Backup", self.backup_id.clone()),
            ("Time", time_and_age(self.backup_time)),
            ("Node", self.node.clone()),
            ("Cluster State", state),
            ("Status", if self.restored { "restored" } else { "planned" }.to_owned()),
        ];
        let line =
            |it: &Data| row([it.kind.as_str(), &it.name, &format::bytes(it.size_bytes), &it.path]);
        let data = list::with_header(&["Kind", "Name", "Size", "Path"], self.data.iter().map(line));
        let bullets = |lines: &[String]| {
            lines.iter().map(|line| format!("- {line}")).collect::<Vec<_>>().join("\n")
        };
        let replaced = if self.restored { "Former Data of This Host" } else { "Moved Aside" };
        list::with_sections(
            output::pairs(&rows),
            [
                ("Data", data),
                ("Not Restored", bullets(&self.not_restored)),
                (replaced, bullets(&self.replaced)),
                ("Notes", bullets(&self.notes)),
            ],
        )
    }
}

fn not_restored(plan: &Plan<'_>) -> Vec<String> {
    let host = &plan.staged.host;
    let lacking = |item: &Item| format!("{} ({}): {}", item.label(), item.host_path, item.reason);
    let mut lines: Vec<String> = plan.lacking().map(lacking).collect();
    for (path, item) in plan.downloads() {
        let excluded = item.excluded.iter().map(|relative| path.join(relative));
        lines.extend(excluded.map(|path| format!("{}: excluded from the backup", path.display())));
    }
    let untouched = plan.journal.untouched.iter();
    lines.extend(untouched.map(|path| format!("{}: this host's own stays", path.display())));
    lines.extend(host.omitted.iter().map(|path| format!("{}: too large", path.display())));
    lines.extend(host.loaded_images.iter().map(|name| {
        format!("image {name}: it is in no registry; load it again with `stead image load`")
    }));
    if plan.snapshot.is_some() {
        let others = node_names(plan.backup).into_iter().filter(|name| *name != host.name);
        lines.extend(others.map(|name| {
            format!(
                "node {name}: if it is lost too, run this command on another host with `-node \
                 {name} -backup {} -join {}`",
                plan.backup.id, plan.adapted.config.rpc_advertise
            )
        }));
    }
    lines
}

fn notes(plan: &Plan<'_>) -> Vec<String> {
    let (host, mut notes) = (&plan.staged.host, Vec::new());
    if plan.newer > 0 {
        notes.push(format!("This is not the newest backup. Newer ones: {}.", plan.newer));
    }
    if let Some((name, _)) = &plan.adapted.file {
        notes.push(format!("{CONFIG_DIR}/{name} adapts the configuration to this host."));
    }
    notes.extend(plan.adapted.changes.iter().map(|change| format!("Changed address: {change}.")));
    if nix::unistd::gethostname().is_ok_and(|own| own != host.hostname.as_str()) {
        notes.push(format!(
            "The node keeps its name and ID, but the host name was {}. A job with a constraint on \
             `attr.unique.hostname` needs that host name again.",
            host.hostname
        ));
    }
    for (path, item) in plan.downloads().filter(|(_, item)| item.kind == Kind::Dump) {
        notes.push(format!("Import the dump {} from {}.", item.name, path.display()));
    }
    notes.extend(plan.stopped_jobs.iter().map(|job| {
        format!("Job {job} is stopped, because it lacks data. Start it with `stead job start`.")
    }));
    if host.is_server && plan.backup.servers > 1 {
        let text = "When three servers are running, run `stead operator grow -to 3`.";
        notes.push(text.to_owned());
    }
    notes
}
