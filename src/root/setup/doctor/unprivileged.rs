//! The checks for a user other than root, who can neither start a container nor see the agent's
//! process and files. The agent runs them for the admin user.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_api_client::v1;
use stead_config::{Config, admin_socket};

use super::checks::{Finding, Severity, warning};
use super::{container, maintenance};
use crate::agent::doctor::TIMEOUT_SECS;
use crate::setup::plan::CONFIG_DIR;

const HINT: &str = "run `sudo stead doctor`";

/// Returns the findings of the agent that uses the configuration at `path`, or else those that need
/// no privileges.
pub(super) fn findings(path: Option<&Path>, config: &anyhow::Result<Config>) -> Vec<Finding> {
    let local = || super::examine(path);
    let is_installed = path.is_none_or(|path| path.starts_with(CONFIG_DIR));
    let socket = if is_installed {
        admin_socket::admin_address().and_then(|it| it.strip_prefix("unix://").map(PathBuf::from))
    } else {
        config.as_ref().ok().map(|config| config.data_dir.join(admin_socket::SOCKET))
    };
    let mut findings = match socket.map_or(Ok(None), |socket| request(&socket)) {
        Ok(Some(findings)) => findings,
        Ok(None) => return local(),
        Err(error) => {
            let found = format!("the agent did not run the checks: {error:#}");
            return [local(), vec![warning("agent", found, HINT)]].concat();
        }
    };
    if !is_installed {
        // The agent has checked its own files, which may be others.
        let named = local().into_iter().find(|it| it.check == "config" && !findings.contains(it));
        findings.extend(named);
    }
    if findings.iter().all(|finding| finding.check != container::CHECK) {
        let found = "not tested: the agent is an older version, or does not run as root";
        findings.push(warning(container::CHECK, found.to_owned(), HINT));
    }
    findings
}

/// Returns whether `error` only means that this user cannot read a file.
pub(super) fn is_denied(error: &anyhow::Error) -> bool {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| cause.kind() == io::ErrorKind::PermissionDenied)
}

fn request(socket: &Path) -> anyhow::Result<Option<Vec<Finding>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let timeout = Duration::from_secs(TIMEOUT_SECS.into());
    let reported = runtime.block_on(maintenance::get_within(socket, v1::doctor(), timeout))?;
    let finding = |stead_view::Finding { check, state, found, fix }| {
        let state = match state.as_str() {
            "good" => Severity::Good,
            "warning" => Severity::Warning,
            _ => Severity::Bad,
        };
        // The command exits after it has printed the findings.
        Finding { check: check.leak(), state, found, cure: (!fix.is_empty()).then_some(fix) }
    };
    Ok(reported.map(|all| all.into_iter().map(finding).collect()))
}
