//! The plan or the result of a restore, as text or JSON.

use std::path::PathBuf;

use serde::Serialize;
use stead_backup::feature::RestoredState;
use stead_backup::manifest::{Item, JobRef, Kind};
use stead_backup::{damage, pins};
use stead_cli::backup::{list, time_and_age};
use stead_cli::exit::{Failure, Outcome};
use stead_cli::format;
use stead_cli::output::{self, row};
use stead_view::trash_notice;

use super::execute::Completed;
use super::plan::Plan;
use super::select::node_names;
use crate::setup::plan::CONFIG_DIR;

/// Exit code of a restore that lacks data.
const PARTIAL_EXIT_CODE: u8 = 2;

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
    /// The data that is damaged, or that the backup failed to save.
    missing: Vec<String>,
    /// The host's own data: in a plan its current paths, in a result its new ones.
    replaced: Vec<String>,
    notes: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Data {
    kind: Kind,
    #[serde(skip)]
    noun: &'static str,
    name: String,
    path: String,
    size_bytes: u64,
}

impl Report {
    pub(super) fn of(plan: &Plan<'_>) -> Self {
        let data = |(path, item): &(PathBuf, &Item)| Data {
            kind: item.kind,
            noun: item.noun(),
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
            missing: missing(plan),
            replaced: plan.conflicts.clone(),
            notes: notes(plan),
            warnings: plan.warnings.iter().cloned().chain(unconfined(plan)).collect(),
        }
    }

    pub(super) fn complete(&mut self, plan: &Plan<'_>, completed: Completed) {
        let Completed { journal, is_started, warnings } = completed;
        (self.restored, self.state) = (true, journal.state);
        self.replaced = journal.replaced.iter().map(|path| path.display().to_string()).collect();
        self.replaced.extend(journal.trashed.iter().map(|entry| entry.location.clone()));
        self.missing.extend(journal.damage.into_values());
        if !self.joins {
            self.notes.extend(plan.jobs_of(&journal.lost).into_iter().map(stopped));
        }
        self.notes.extend(Some(trash_notice(&journal.trashed)).filter(|it| !it.is_empty()));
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

    pub(super) fn outcome(&self) -> Outcome {
        if !self.restored || self.missing.is_empty() {
            return Ok(0);
        }
        let text = format!("The restore is partial. It lacks:\n- {}", self.missing.join("\n- "));
        Err(Failure::new(text).hint(damage::HINT).code(PARTIAL_EXIT_CODE))
    }

    pub(super) fn describe(&self) -> String {
        let state = match &self.state {
            Some(it) => {
                format!("jobs: {}, variables: {}, tokens: {}", it.jobs, it.variables, it.tokens)
            }
            None if self.joins => "that of the running cluster".to_owned(),
            None => "that of the backup".to_owned(),
        };
        let result = if self.missing.is_empty() { "restored" } else { "partial" };
        let rows = [
            ("Backup", self.backup_id.clone()),
            ("Time", time_and_age(self.backup_time)),
            ("Node", self.node.clone()),
            ("Cluster State", state),
            ("Status", if self.restored { result } else { "planned" }.to_owned()),
        ];
        let line = |it: &Data| row([it.noun, &it.name, &format::bytes(it.size_bytes), &it.path]);
        let data = list::with_header(&["Kind", "Name", "Size", "Path"], self.data.iter().map(line));
        let bullets = |lines: &[String]| {
            lines.iter().map(|line| format!("- {line}")).collect::<Vec<_>>().join("\n")
        };
        let replaced = if self.restored { "Former Data of This Host" } else { "Goes to the Trash" };
        list::with_sections(
            list::after_warnings(&self.warnings, &output::pairs(&rows)),
            [
                ("Data", data),
                ("Not Restored", bullets(&self.not_restored)),
                (replaced, bullets(&self.replaced)),
                ("Notes", bullets(&self.notes)),
            ],
        )
    }
}

fn missing(plan: &Plan<'_>) -> Vec<String> {
    let describe = |item: &Item| {
        let copy = format!("; `-backup {}` restores its doubtful copy", plan.backup.id);
        format!("{}: {}{}", item.label(), item.reason, if item.is_suspect() { &copy } else { "" })
    };
    plan.lacking().filter(|item| item.is_lacking()).map(describe).collect()
}

/// Names the jobs that may keep files outside their volumes.
fn unconfined(plan: &Plan<'_>) -> std::collections::BTreeSet<String> {
    let jobs = plan
        .lacking()
        .filter(|it| it.has_cause(stead_backup::cause::Cause::Unconfined))
        .flat_map(|it| &it.jobs);
    let hint = "hint: copy its programs and files to this host first";
    jobs.map(|it| {
        format!(
            "job {} has a `raw_exec` task, whose files on the host are in no backup; {hint}",
            it.id
        )
    })
    .collect()
}

fn stopped(JobRef { namespace, id }: &JobRef) -> String {
    let job = stead_model::JobKey::new(namespace.as_str(), id.as_str());
    format!("Job {job} is stopped, because it lacks data. Start it with `stead job start`.")
}

/// Describes the images that the jobs run, and the effects on the original cluster.
fn effects(plan: &Plan<'_>) -> Vec<String> {
    let has_images = !plan.pins().is_empty();
    if plan.snapshot.is_none() {
        let text = "Compose services and tasks with automatic updates run the images that wrote \
                    their data. Other tasks pull their tags, unless you restore them with -job.";
        return Vec::from_iter(has_images.then(|| text.to_owned()));
    }
    let role = if plan.journal.is_drill {
        "This is a drill: backups, alerts, the heartbeat and the autoscaler are off."
    } else {
        "This host continues the backups, alerts and heartbeat. If the original runs, use -drill."
    };
    let images = format!("Each job keeps the images that wrote its data; {}.", pins::UPGRADE_HINT);
    let users = "Users, roles, passwords and tokens are as in the backup, so a person who was removed \
                 since can log in again. Check `stead user list` after the restore.";
    [role.to_owned(), users.to_owned()].into_iter().chain(has_images.then_some(images)).collect()
}

fn not_restored(plan: &Plan<'_>) -> Vec<String> {
    let host = &plan.staged.host;
    let lacking = |item: &Item| format!("{} ({}): {}", item.label(), item.host_path, item.reason);
    let mut lines: Vec<String> = plan.lacking().map(lacking).collect();
    for (path, item) in plan.downloads() {
        let excluded = item.excluded.iter().map(|relative| path.join(relative));
        let excluded = excluded.filter(|path| plan.data.iter().all(|(own, _)| own != path));
        lines.extend(excluded.map(|path| format!("{}: excluded from the backup", path.display())));
    }
    let untouched = plan.journal.untouched.iter();
    lines.extend(untouched.map(|path| format!("{}: this host's own stays", path.display())));
    lines.extend(host.omitted.iter().map(|path| format!("{}: too large", path.display())));
    let held = plan.local_images().filter_map(|it| it.tag().request());
    let held: Vec<String> = held.map(|it| it.reference.to_string()).collect();
    // A name may end with a platform.
    let is_lost =
        |name: &&String| held.iter().all(|it| name.split(' ').next() != Some(it.as_str()));
    lines.extend(host.loaded_images.iter().filter(is_lost).map(|name| {
        format!("image {name}: it is in no registry; use `stead image load` or build it again")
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
    let (host, mut notes) = (&plan.staged.host, effects(plan));
    notes.extend(plan.missing_disks.iter().map(|text| format!("{text}.")));
    for (_, item) in plan.downloads().filter(|(_, item)| item.is_suspect()) {
        notes.push(format!("{} is not a good copy: {}.", item.name, item.reason));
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
    for (path, item) in
        plan.downloads().filter(|(_, item)| item.kind == Kind::Dump && !item.is_redundant())
    {
        notes.push(format!(
            "Import the dump {} from {}, or with `stead backup restore -job JOB -dump`.",
            item.name,
            path.display()
        ));
    }
    notes.extend(plan.stopped_jobs.iter().map(stopped));
    if host.is_server && plan.backup.servers > 1 {
        let text = "When three servers are running, run `stead operator grow -to 3`.";
        notes.push(text.to_owned());
    }
    notes
}
