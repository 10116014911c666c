//! `backup restore -all`, which rebuilds a lost server. It reads the repository itself, without an
//! agent. `select` chooses the copies, `plan` checks the host without changing it, `execute` drives
//! the steps of `setup::restore`, and `report` describes the plan and the result.

mod execute;
mod plan;
mod report;
mod select;
mod surroundings;

use std::io::IsTerminal as _;
use std::path::PathBuf;

use serde_json::json;
use stead_backup::catalog::Catalog;
use stead_backup::{EngineError, Options, RecoveryKey, Session};
use stead_cli::backup::progress::Progress;
use stead_cli::backup::restore::{Args, Selection, ServerFlags};
use stead_cli::backup::{NANOS_PER_SEC, secrets};
use stead_cli::exit::{Failure, Outcome};
use stead_cli::output;

use self::report::Report;
use crate::agent;
use crate::setup::restore::create_dir;

/// The worker is alone on the host, so its limit is generous.
const WORKER_MEMORY_MB: u64 = 16 << 10;

/// A private directory for the node's keys and the state snapshot. Deleted on drop.
struct WorkDir(PathBuf);

impl WorkDir {
    fn create() -> Result<Self, Failure> {
        let path = std::env::temp_dir().join(format!("stead-restore-{}", stead_sys::ids::uuid()));
        create_dir(&path, 0o700)?;
        Ok(Self(path))
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        // Only root can read leftover files.
        std::fs::remove_dir_all(&self.0).unwrap_or_default();
    }
}

fn engine_failure(error: EngineError) -> Failure {
    Failure { hint: error.hint, ..Failure::new(error.message) }
}

pub(crate) async fn run(args: &Args) -> Outcome {
    if !nix::unistd::geteuid().is_root() {
        let hint = "use `sudo`, with -key-file and -credentials-file instead of variables";
        return Err(Failure::new("restore -all must be run as root").hint(hint));
    }
    if args.selection.target_name.is_some() {
        return Err(Failure::new("-target does not apply to -all").hint("pass that target's URL"));
    }
    if args.server.join_token.as_ref().is_some_and(|token| !agent::is_join_token(token)) {
        let text = "invalid -join-token: expected a token from `stead operator join-token`";
        return Err(Failure::new(text));
    }
    let target = secrets::target(args.target.as_deref().unwrap_or_default(), &args.access).await?;
    let key: RecoveryKey =
        secrets::recovery_key(args.key_file.as_deref())?.parse().map_err(engine_failure)?;
    let work = WorkDir::create()?;
    let mut options = Options::new(target, key.clone());
    (options.cache_dir, options.memory_limit_mb) = (Some(work.0.join("cache")), WORKER_MEMORY_MB);
    let mut progress = Progress::new();
    progress.show("Reading the repository", 0, 0);
    let mut session = Session::open(&options).await.map_err(engine_failure)?;
    let catalog = Catalog::read(&mut session).await.map_err(engine_failure)?;
    let Selection { backup, time, node, .. } = &args.selection;
    let wanted = select::Wanted {
        id: backup.as_deref(),
        time: time.map(|it| it.0 / NANOS_PER_SEC),
        node: node.as_deref(),
    };
    let choice = select::choose(&catalog, wanted)?;
    let plan = Box::pin(plan::prepare(args, &choice, &mut session, &work.0)).await?;
    drop(progress);
    if let Some(repository) = options.target.directory() {
        plan::check_repository(&plan, repository)?;
    }
    let mut report = Report::of(&plan);
    if !args.dry_run {
        if !args.yes && std::io::stdin().is_terminal() {
            output::note(format!("{}\n", report.describe()));
            if !output::confirm("Proceed? [y/N]")? {
                return Err(Failure::new("Nothing was restored"));
            }
        }
        let outcome =
            Box::pin(execute::run(&plan, &args.server, &mut session, &key, &options.target))
                .await?;
        report.complete(&plan, outcome);
    }
    session.close().await;
    output::line(args.format.render(&json!(report))?.unwrap_or_else(|| report.describe()));
    report.outcome()
}
