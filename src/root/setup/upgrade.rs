//! The two callers of `stead_upgrade`: `setup`, and the Debian package's `postinst`.

use std::process::ExitCode;

use stead_cli::exit::Failure;
use stead_cli::output::{line, note};
use stead_upgrade::{Upgrade, closed_routes, files};

use super::install;
use super::plan::{CONFIG_DIR, InstalledState, PACKAGED, Step, TOKEN, UNIT};

/// Whether `steps` replace the binary or the unit of a service. A host that joins another cluster
/// has no earlier condition to return to.
pub(crate) fn is_upgrade(found: &InstalledState, steps: &[Step]) -> bool {
    found.any_binary
        && found.unit.is_some()
        && steps.iter().any(|it| matches!(it, Step::Copy(_) | Step::Write { path: UNIT, .. }))
        && !steps.iter().any(|it| matches!(it, Step::Write { path: TOKEN, .. }))
}

/// Prints the routes that this version closes, and returns their names. Only a server has them.
pub(crate) fn announce_closed_routes() -> Vec<String> {
    let Some(config) = install::config().filter(|it| it.server.is_some()) else {
        return Vec::new();
    };
    closed_routes::announce(&config, CONFIG_DIR, stead_ingress::feature::job_sources, line)
}

/// Executes `steps` as an upgrade of `binary`, which reloads and restarts the service itself.
/// `closed` is the result of [`announce_closed_routes`].
pub(crate) fn execute(binary: &str, steps: &[Step], closed: &[String]) -> Result<(), Failure> {
    let config = install::config().ok_or_else(|| Failure::new("failed to read /etc/stead"))?;
    let paths = steps.iter().filter_map(|step| match step {
        Step::Write { path, .. } | Step::Delete(path) => Some(*path),
        Step::Copy(_) | Step::Systemctl(_) | Step::EndTasks => None,
    });
    let paths: Vec<&str> = paths.collect();
    let replace = || {
        steps.iter().filter(|it| !matches!(it, Step::Systemctl(_))).try_for_each(install::execute)
    };
    let upgrade = Upgrade { binary, files: &paths, config: &config, report: line };
    upgrade
        .run_closing(closed, &replace)
        .map_err(|failed| Failure::new(failed.text).code(failed.code))?;
    // A repeated `-join` also enables and starts a disabled service.
    let mut rest = steps.iter().filter(|it| matches!(it, Step::Systemctl(["enable" | "start", _])));
    rest.try_for_each(install::execute).map_err(Failure::from)
}

/// Completes an upgrade whose files dpkg has replaced. `postinst` undoes one that remains pending.
pub fn main() -> ExitCode {
    let lock = files::lock().map_err(Failure::from);
    let result = lock.and_then(|_lock| match install::config_error() {
        Some(error) => {
            Err(Failure::new(format!("this version rejects the configuration: {error}")))
        }
        None => execute(PACKAGED, &[], &announce_closed_routes()),
    });
    let Err(failure) = result else { return ExitCode::SUCCESS };
    note(&failure.text);
    ExitCode::from(failure.code)
}
