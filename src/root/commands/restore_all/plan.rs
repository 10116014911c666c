//! Plans a restore, and finds the reasons to refuse it. Changes nothing on the host.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stead_backup::details::{Details, Link, TaskImage};
use stead_backup::images::LocalImage;
use stead_backup::local::directories::DISK_HINT;
use stead_backup::local::space::Budget;
use stead_backup::manifest::{Item, JobRef, Kind, Manifest, Status};
use stead_backup::{Session, pins};
use stead_cli::backup::NANOS_PER_SEC;
use stead_cli::backup::restore::Args;
use stead_cli::exit::Failure;
use stead_image::Reference;
use stead_sys::clock;

use super::select::{Choice, node_names};
use super::surroundings::location;
use super::{ServerFlags, engine_failure, surroundings};
use crate::agent::data_disks;
use crate::agent::recovery::adapt::{Adapted, Placement, adapt};
use crate::agent::recovery::host::{Staged, is_normal};
use crate::setup::install::local_address_for;
use crate::setup::plan::CONFIG_DIR;
use crate::setup::restore::{Journal, agent_data, has_data, is_system_path, service};

/// Directory in the data directory that receives the dumps.
const DUMPS_DIR: &str = "restored-dumps";
const FORCE_HINT: &str = "add -force to stop its tasks and move that data to the trash";
const KEEP_HINT: &str = "pass -keep-data to keep these files and restore the rest, or -force to \
                         move them to the trash and go back to the files in the backup";
const KEEP_AND_FORCE_HINT: &str = "pass -keep-data -force to keep the files of the backup's volumes \
    and move the rest to the trash, or only -force to also go back to the files in the backup; \
    both stop this host's tasks";

/// The point at which the command starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    Fresh,
    /// An earlier command was interrupted.
    Interrupted,
    /// An earlier command restored everything, but did not start the service.
    Committed,
}

#[derive(Debug)]
pub(super) struct Plan<'a> {
    pub backup: &'a Manifest,
    pub details: &'a Details,
    /// They come first in the report.
    pub warnings: Vec<String>,
    pub staged: Staged,
    pub adapted: Adapted,
    /// The downloaded state, unless the host joins a running cluster.
    pub snapshot: Option<PathBuf>,
    /// The node's saved volumes and dumps with their destinations, parents first.
    pub data: Vec<(PathBuf, &'a Item)>,
    /// The jobs that would otherwise start without their data.
    pub stopped_jobs: BTreeSet<JobRef>,
    /// The host's own data, which goes to the trash.
    pub conflicts: Vec<String>,
    pub journal: Journal,
    pub start: Start,
    pub is_forced: bool,
    /// Describes the volumes whose disk is not mounted.
    pub missing_disks: Vec<String>,
    /// The symlinks that led to the data.
    pub links: Vec<Link>,
}

impl Plan<'_> {
    pub(super) fn data_dir(&self) -> &Path {
        &self.staged.host.data_dir
    }

    /// Returns the volumes and dumps that are written.
    pub(super) fn downloads(&self) -> impl Iterator<Item = &(PathBuf, &Item)> {
        self.data.iter().filter(|(path, _)| !self.journal.untouched.contains(path))
    }

    /// Returns the node's items that the backup does not hold.
    pub(super) fn lacking(&self) -> impl Iterator<Item = &Item> {
        let is_own = |item: &&Item| item.node_name == self.staged.host.name;
        let is_lacking = |item: &&Item| {
            item.status != Status::Saved && self.data.iter().all(|(_, own)| own != item)
        };
        self.backup.items.iter().filter(is_own).filter(is_lacking)
    }

    /// Returns whether `image` came from a registry. Older backups have digests of loaded images.
    pub(super) fn is_pulled(&self, image: &TaskImage) -> bool {
        let (host, name) = (&self.staged.host, image.reference.parse::<Reference>());
        let is_loaded = image.node_name == host.name
            && name.is_ok_and(|name| host.loaded_images.contains(&name.to_string()));
        pins::has_registry_digest(image) && !is_loaded
    }

    /// Returns the node's built, imported and loaded images that the backup holds.
    pub(super) fn local_images(&self) -> impl Iterator<Item = &LocalImage> {
        let held = self.details.local_images.iter().filter(|it| it.snapshot.is_some());
        held.filter(|it| it.task.node_name == self.staged.host.name)
    }

    /// Returns the images whose digests the restored jobs get.
    pub(super) fn pins(&self) -> Vec<TaskImage> {
        let mut images = pins::of_writers(self.backup, self.details);
        images.retain(|image| self.is_pulled(image));
        images
    }

    /// Returns the jobs that use the volumes at `paths`.
    pub(super) fn jobs_of(&self, paths: &BTreeSet<PathBuf>) -> BTreeSet<&JobRef> {
        let items =
            self.data.iter().filter(|it| it.1.kind == Kind::Volume && paths.contains(&it.0));
        items.flat_map(|(_, item)| &item.jobs).collect()
    }
}

/// Downloads the small parts of the backup into `work`.
pub(super) async fn prepare<'a>(
    args: &Args,
    choice: &'a Choice,
    session: &mut Session,
    work: &Path,
) -> Result<Plan<'a>, Failure> {
    let (backup, node) = (&choice.backup.manifest, &choice.node);
    let dir = work.join("node");
    session.restore(&node.snapshot, &node.path, &dir, |_| ()).await.map_err(essential)?;
    let staged = Staged::open(&dir)?;
    let restores_state = restores_state(&args.server, backup, &staged)?;
    let adapted = adapt_config(&args.server, backup, &staged)?;
    let snapshot =
        if restores_state { Some(download_state(backup, session, work).await?) } else { None };
    let mut plan = Plan {
        backup,
        details: &choice.backup.details,
        is_forced: args.force,
        missing_disks: Vec::new(),
        links: Vec::new(),
        warnings: choice.warnings.clone(),
        data: destinations(backup, &staged, args.selection.backup.is_some())?,
        stopped_jobs: BTreeSet::new(),
        conflicts: Vec::new(),
        journal: Journal {
            backup: backup.id.clone(),
            node: staged.host.name.clone(),
            is_joining: !restores_state,
            is_drill: args.server.drill,
            suffix: (clock::unix_nanos() / NANOS_PER_SEC).to_string(),
            ..Journal::default()
        },
        start: Start::Fresh,
        staged,
        adapted,
        snapshot,
    };
    plan.links = surroundings::recorded_links(&plan);
    surroundings::sort_outer_first(&mut plan);
    check_agent_disks(&mut plan, args)?;
    inspect_host(&mut plan, args)?;
    check_volume_disks(&mut plan, args)?;
    if plan.start == Start::Fresh
        && let Err(error) = check_space(&plan, session).await
    {
        if !args.dry_run {
            return Err(Failure::new(error.to_string()));
        }
        plan.warnings.push(error.to_string());
    }
    if restores_state {
        plan.stopped_jobs = &jobs_without_data(&plan, &args.server) | &choice.mismatched;
    } else if plan.start == Start::Fresh && !args.force && !args.dry_run {
        check_bind_mounts(&plan)?;
    }
    Ok(plan)
}

/// Fails if the host declares a disk for the agent's directories, and has not mounted it. The agent
/// would wait for that disk, so `-without-disk` does not help.
fn check_agent_disks(plan: &mut Plan<'_>, args: &Args) -> Result<(), Failure> {
    let mut restored = plan.adapted.config.clone();
    restored.data_dir = location(plan, plan.data_dir());
    // Stopping the host's own tasks needs their disks.
    let own = service::config()
        .filter(|config| config.client.as_ref().is_some_and(|it| it.node.state_dir.exists()));
    for config in [&restored].into_iter().chain(&own) {
        let Some(disk) = data_disks::missing_declared(config)? else { continue };
        let text = format!("{disk} is not mounted, and the agent's data belongs on it");
        if !args.dry_run {
            return Err(Failure::new(text).hint(
                "mount it or its replacement; if it is gone for good, remove it from /etc/fstab or \
                 disable its mount unit, then pass -without-disk",
            ));
        }
        plan.missing_disks = vec![text];
    }
    Ok(())
}

fn check_volume_disks(plan: &mut Plan<'_>, args: &Args) -> Result<(), Failure> {
    let missing = surroundings::missing_disks(plan)?;
    if !(missing.is_empty() || args.without_disk || args.dry_run) {
        return Err(Failure::new(missing.join("\n")).hint(DISK_HINT));
    }
    plan.missing_disks.extend(missing);
    Ok(())
}

/// Fails if the downloads do not fit on their disks.
async fn check_space(plan: &Plan<'_>, session: &mut Session) -> std::io::Result<()> {
    let mut budget = Budget::default();
    if plan
        .downloads()
        .all(|(path, it)| budget.take(&location(plan, path), it.size_bytes, 0).is_ok())
    {
        return Ok(());
    }
    let is_within = |path: &Path, (outer, item): &(PathBuf, &Item)| {
        path != outer
            && path
                .strip_prefix(outer)
                .is_ok_and(|rest| !item.excluded.iter().any(|it| rest.starts_with(it)))
    };
    // The data must fit on a disk like the one that it has filled before.
    let mut budget = Budget::without_reserve();
    for (path, item) in
        plan.downloads().filter(|(path, _)| !plan.downloads().any(|it| is_within(path, it)))
    {
        // The download reports any damage.
        let bytes = session.needed_bytes(&item.snapshot, &item.path).await.unwrap_or_default();
        budget.take(&location(plan, path), bytes, 0)?;
    }
    Ok(())
}

/// Fails if the running cluster would start a job on an empty bind mount. Without the cluster's
/// state, this command cannot stop it.
fn check_bind_mounts(plan: &Plan<'_>) -> Result<(), Failure> {
    // A named volume that binds a directory has no definition.
    let is_bind = |item: &Item| {
        item.volume_key.is_empty() || (item.definition.is_null() && !item.namespace.is_empty())
    };
    let binds = plan.lacking().filter(|item| is_bind(item) && is_missing(plan, item));
    let jobs: BTreeSet<&str> =
        binds.flat_map(|item| &item.jobs).map(|job| job.id.as_str()).collect();
    if jobs.is_empty() {
        return Ok(());
    }
    let jobs = Vec::from_iter(jobs).join(", ");
    Err(Failure::new(format!("the backup lacks a bind mount of these jobs: {jobs}"))
        .hint("they would start on empty data; stop them in the cluster, then pass -force"))
}

/// Fails if the restore would move the repository, which is in the directory `repository`.
pub(super) fn check_repository(plan: &Plan<'_>, repository: &Path) -> Result<(), Failure> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mut replaced = plan.downloads().map(|(path, _)| path.as_path()).chain([plan.data_dir()]);
    let repository = real(repository);
    let Some(parent) = replaced.find(|path| repository.starts_with(real(&location(plan, path))))
    else {
        return Ok(());
    };
    let text = format!("the repository is in {}, which the restore replaces", parent.display());
    Err(Failure::new(text).hint("move the repository, or keep that volume with -keep-data"))
}

/// Returns whether an item that the backup lacks was not excluded, and has no data on this host.
fn is_missing(plan: &Plan<'_>, item: &Item) -> bool {
    (item.status == Status::Failed || item.is_dumped)
        && item.kind == Kind::Volume
        && !has_data(&location(plan, Path::new(&item.host_path)))
}

/// Returns whether this host becomes the first server of the cluster.
fn restores_state(
    flags: &ServerFlags,
    backup: &Manifest,
    staged: &Staged,
) -> Result<bool, Failure> {
    let host = &staged.host;
    if !host.is_server && (flags.new_cluster || flags.drill) {
        return Err(Failure::new(format!("node {} is not a server", host.name))
            .hint(format!("restore a server first, such as `-node {}`", backup.leader)));
    }
    let is_first = host.is_server && flags.join.is_none();
    if is_first && backup.servers > 1 && !flags.new_cluster {
        let text =
            format!("the cluster had {} servers, which may still be running", backup.servers);
        return Err(Failure::new(text).hint(
            "pass -join with the address of a running server, or -new-cluster if all are lost",
        ));
    }
    Ok(is_first)
}

fn adapt_config(
    flags: &ServerFlags,
    backup: &Manifest,
    staged: &Staged,
) -> Result<Adapted, Failure> {
    let join = flags.join.as_deref();
    let placement = Placement {
        bind: flags.bind,
        fallback: join.map(local_address_for).transpose()?,
        join,
        is_drill: flags.drill,
        has_peers: backup.servers > 1 || node_names(backup).len() > 1,
    };
    let dir = if flags.keep_config { CONFIG_DIR.into() } else { staged.config_dir() };
    let adapted = adapt(&dir, &staged.host, placement).map_err(|error| {
        let text = format!("{error:#}").replace(&*dir.to_string_lossy(), CONFIG_DIR);
        Failure::new(format!("the configuration does not work on this host: {text}"))
    })?;
    if adapted.config.data_dir != staged.host.data_dir {
        let dir = staged.host.data_dir.display();
        return Err(Failure::new(format!("the configuration must have the data directory {dir}"))
            .hint("set `data_dir` in this host's /etc/stead, and pass -keep-config"));
    }
    Ok(adapted)
}

/// Converts the failure to read a part without which no agent can run.
fn essential(error: stead_backup::EngineError) -> Failure {
    if error.failure != stead_backup::Failure::Damaged {
        return engine_failure(error);
    }
    Failure::new(error.message).hint(
        "rebuild from another backup with -backup or -time, then restore the newer data with -volume",
    )
}

async fn download_state(
    backup: &Manifest,
    session: &mut Session,
    work: &Path,
) -> Result<PathBuf, Failure> {
    let state = backup.find(Kind::State).ok_or_else(|| {
        Failure::new(format!("backup {} lacks the cluster state", backup.id))
            .hint("select another backup with -backup or -time")
    })?;
    let dir = work.join("state");
    session.restore(&state.snapshot, &state.path, &dir, |_| ()).await.map_err(essential)?;
    Ok(dir.join(Path::new(&state.path).file_name().unwrap_or_default()))
}

/// A backup that `is_chosen` by its ID also provides the copies that are not good.
fn destinations<'a>(
    backup: &'a Manifest,
    staged: &Staged,
    is_chosen: bool,
) -> Result<Vec<(PathBuf, &'a Item)>, Failure> {
    let mut data = Vec::new();
    let is_held = |item: &&Item| item.status == Status::Saved || (is_chosen && item.is_suspect());
    for item in
        backup.items.iter().filter(is_held).filter(|item| item.node_name == staged.host.name)
    {
        let path = match item.kind {
            Kind::Volume => PathBuf::from(&item.host_path),
            Kind::Dump => {
                let name = format!("{}-{}.dump", item.namespace, item.name).replace('/', "-");
                staged.host.data_dir.join(DUMPS_DIR).join(name)
            }
            Kind::State | Kind::Jobs | Kind::Node => continue,
        };
        if !is_normal(&path) {
            return Err(Failure::new(format!("invalid path of {} in the backup", item.label())));
        }
        data.push((path, item));
    }
    data.sort_by(|a, b| a.0.cmp(&b.0));
    data.dedup_by(|a, b| a.0 == b.0);
    Ok(data)
}

/// Continues an earlier command, or else finds the host's own data.
fn inspect_host(plan: &mut Plan<'_>, args: &Args) -> Result<(), Failure> {
    let data_dir = plan.data_dir().to_owned();
    let identity = |it: &Journal| (it.backup.clone(), it.node.clone(), it.is_joining, it.is_drill);
    let is_same = |earlier: &Journal| identity(earlier) == identity(&plan.journal);
    let interrupted = Journal::interrupted(&data_dir)?;
    let committed = Journal::committed(&data_dir)?.filter(|it| is_same(it) && !args.force);
    if let Some(journal) = interrupted.clone().filter(is_same) {
        (plan.journal, plan.start) = (journal, Start::Interrupted);
        return Ok(());
    } else if let Some(journal) = committed {
        (plan.journal, plan.start) = (journal, Start::Committed);
        return Ok(());
    }
    let mut surviving = BTreeSet::new();
    for (path, item) in plan.data.iter().filter(|(_, item)| item.kind == Kind::Volume) {
        // The operator may have provided data that no job writes, such as a project's files.
        let is_only_read = !item.jobs.is_empty() && item.readers == item.jobs;
        let keeps_data = args.server.keep_data || (is_only_read && !args.force);
        let real = location(plan, path);
        if is_system_path(path) || data_dir.starts_with(path) || (keeps_data && has_data(&real)) {
            plan.journal.untouched.insert(path.clone());
        } else if has_data(&real) {
            surviving.insert(path.clone());
            plan.conflicts.extend((!path.starts_with(&data_dir)).then(|| item.host_path.clone()));
        }
    }
    let data_dirs: BTreeSet<PathBuf> = service::config()
        .map(|it| it.data_dir)
        .into_iter()
        .chain([location(plan, &data_dir)])
        .collect();
    plan.conflicts
        .extend(data_dirs.iter().flat_map(|dir| agent_data(dir, &plan.journal.untouched)));
    if let Some(Journal { backup, node, .. }) = &interrupted {
        plan.conflicts.push(format!("an incomplete restore (-backup {backup} -node {node})"));
    }
    if plan.conflicts.is_empty() || args.force || args.dry_run {
        return Ok(());
    }
    let kept = &surviving | &plan.journal.untouched;
    let needs_force =
        interrupted.is_some() || data_dirs.iter().any(|dir| !agent_data(dir, &kept).is_empty());
    let hint = match (surviving.is_empty(), needs_force) {
        (true, _) => FORCE_HINT,
        (false, true) => KEEP_AND_FORCE_HINT,
        (false, false) => KEEP_HINT,
    };
    Err(Failure::new(format!("this host has data of its own: {}", plan.conflicts.join(", ")))
        .hint(hint))
}

/// Returns the jobs whose data is neither restored nor excluded. A job waits for a volume of
/// another node, but could start here with an empty directory for a bind mount.
fn jobs_without_data(plan: &Plan<'_>, flags: &ServerFlags) -> BTreeSet<JobRef> {
    let own = plan.lacking().filter(|item| is_missing(plan, item));
    let others = plan.backup.saved().filter(|item| {
        let is_bind = item.kind == Kind::Volume && item.volume_key.is_empty();
        let is_here = plan.data.iter().any(|(_, own)| own.jobs == item.jobs);
        flags.new_cluster && is_bind && !is_here
    });
    let dumped = plan.backup.items.iter().filter(|item| {
        flags.new_cluster && item.is_dumped && item.node_name != plan.staged.host.name
    });
    own.chain(others).chain(dumped).flat_map(|item| item.jobs.clone()).collect()
}
