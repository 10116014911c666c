//! Runs the steps of a restore in order.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use stead_backup::manifest::Item;
use stead_backup::{RecoveryKey, Session, damage};
use stead_cli::backup::progress::Progress;
use stead_cli::exit::Failure;

use super::plan::{Plan, Start};
use super::{ServerFlags, engine_failure, surroundings};
use crate::agent::recovery::changes::Changes;
use crate::setup::plan::CONFIG_DIR;
use crate::setup::restore::{Download, Journal, Restore, service};

/// The result of a restore.
#[derive(Debug)]
pub(super) struct Completed {
    pub journal: Journal,
    /// False if the host has no systemd.
    pub is_started: bool,
    pub warnings: Vec<String>,
}

pub(super) async fn run(
    plan: &Plan<'_>,
    flags: &ServerFlags,
    session: &mut Session,
    key: &RecoveryKey,
    target: &stead_backup::target::Target,
) -> Result<Completed, Failure> {
    let mut progress = Progress::new();
    let (journal, warnings) = if plan.start == Start::Committed {
        (plan.journal.clone(), Vec::new())
    } else {
        progress.show("Preparing this host", 0, 0);
        service::stop()?;
        if plan.start == Start::Fresh {
            service::end_tasks()?;
        }
        surroundings::create_links(plan).context("failed to create the symlinks to the volumes")?;
        let mut restore = Restore::begin(&plan.adapted.config, plan.journal.clone())?;
        let written = async {
            write_agent(&mut restore, plan, flags)?;
            let mut warnings = write_data(&mut restore, plan, session, &mut progress).await?;
            surroundings::create_excluded(plan)?;
            surroundings::record_disks(plan)?;
            surroundings::restore_tags(plan).await.context("failed to record the images")?;
            progress.show("Restoring images", 0, 0);
            warnings.extend(Box::pin(surroundings::restore_images(plan, session)).await?);
            if let Some(snapshot) = &plan.snapshot {
                progress.show("Restoring the cluster state", 0, 0);
                let changes = Changes {
                    stop: plan
                        .stopped_jobs
                        .iter()
                        .chain(plan.jobs_of(&restore.journal.lost))
                        .cloned()
                        .collect(),
                    images: plan.pins(),
                    is_drill: flags.drill,
                };
                restore.install_state(snapshot, key.expose(), changes).await?;
                stead_backup::feature::offer_credentials(plan.data_dir(), target)
                    .context("failed to store the credentials of the target")?;
            }
            Ok::<_, Failure>(warnings)
        };
        let warnings = written.await.map_err(repeatable)?;
        (restore.commit()?, warnings)
    };
    progress.show("Starting the service", 0, 0);
    let started = service::start().context("the data is restored, but the service did not start");
    let is_started = started.map_err(|error| repeatable(error.into()))?;
    Journal::remove(plan.data_dir())?;
    Ok(Completed { journal, is_started, warnings })
}

fn repeatable(failure: Failure) -> Failure {
    let remedy = failure.hint.clone().unwrap_or_else(|| "fix the cause".to_owned());
    failure.hint(format!("{remedy}; repeat the command to continue the restore"))
}

/// Moves the host's own agent aside, and writes the configuration and the identity.
fn write_agent(restore: &mut Restore, plan: &Plan<'_>, flags: &ServerFlags) -> anyhow::Result<()> {
    let mut paths = plan.staged.files()?;
    paths.extend((!flags.keep_config).then(|| CONFIG_DIR.into()));
    restore.set_aside(&paths)?;
    if flags.keep_config {
        Restore::install_overrides(&plan.adapted)?;
    } else {
        Restore::install_config(&plan.staged, &plan.adapted)?;
    }
    plan.staged.install_files().context("failed to write the node's identity")?;
    flags.join_token.iter().try_for_each(|token| restore.install_join_token(token.trim()))
}

/// Downloads the volumes and dumps that are not complete yet. Returns warnings.
async fn write_data(
    restore: &mut Restore,
    plan: &Plan<'_>,
    session: &mut Session,
    progress: &mut Progress,
) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    let paths: Vec<&Path> = plan.data.iter().map(|(path, _)| path.as_path()).collect();
    for (path, item) in plan.downloads() {
        let path = &surroundings::destination(plan, item, path)
            .with_context(|| format!("failed to restore {}", path.display()))?;
        if restore.journal.completed.contains(path) {
            continue;
        }
        surroundings::create_parents(plan, item)?;
        let download = restore.begin_download(path)?;
        let phase = format!("Restoring {} {}", item.noun(), item.name);
        progress.show(&phase, 0, item.size_bytes);
        let show = |now: stead_backup::Progress| progress.show(&phase, now.done, now.total);
        let salvaged = session.salvage(&item.snapshot, &item.path, &download.dir, show).await;
        let outcome = damage::assess(item, salvaged).map_err(engine_failure)?;
        if !outcome.is_readable && plan.snapshot.is_none() && !plan.is_forced {
            let text = format!("failed to restore {}", outcome.missing.unwrap_or_default());
            return Err(Failure::new(text).hint("stop its jobs in the cluster, then pass -force"));
        }
        warnings.extend(outcome.warnings);
        restore.journal.damage.extend(outcome.missing.map(|text| (path.clone(), text)));
        if outcome.is_readable {
            let file = downloaded_file(&download, item);
            restore.complete_download(&download, file.as_deref(), &paths)?;
        } else {
            restore.abandon_download(&download)?;
        }
    }
    Ok(warnings)
}

fn downloaded_file(download: &Download, item: &Item) -> Option<PathBuf> {
    let name = Path::new(&item.path).file_name().unwrap_or_default();
    item.is_file.then(|| download.dir.join(name))
}
