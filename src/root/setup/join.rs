//! Checks the address and the token of `setup -join` before the host is changed. The agent would
//! report their errors only in its log.

use std::fs::read_to_string;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::bail;
use stead_cli::output::note;
use stead_cluster::pki::enroll::{self, Enrollment};
use stead_sys::address::server_rpc_addr;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};

use super::install;
use super::plan::{CONFIG, Goal, InstalledState, Step};

/// Time for the server to respond while the operator waits.
const INTERACTIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same in a script, whose host or server may still be booting.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Fails if the agent could not join after `steps`. A member that keeps its configuration needs
/// neither the address nor the token. With `keeps_node`, a valid token readmits a removed node.
pub(crate) fn check(
    installed: &InstalledState,
    goal: &Goal,
    steps: &[Step],
    keeps_node: bool,
) -> anyhow::Result<()> {
    let Goal::Installed(Some(join)) = goal else { return Ok(()) };
    let configures = steps.iter().any(|step| matches!(step, Step::Write { path: CONFIG, .. }));
    let (config, is_server) = (install::config(), join.own_address.is_some());
    let region = config.as_ref().map_or("global", |config| &config.region);
    let enrollment = Enrollment { token: &join.token, is_server, region };
    let role = config.as_ref().and_then(|it| it.client.as_ref()).filter(|_| keeps_node);
    let node = role.and_then(|it| read_to_string(it.node.state_dir.join("client-id")).ok());
    // A client that follows its server to a new address may repeat its expired token.
    let has_certificate = installed.config.is_some() && !is_server;
    let is_harmless = |kind| {
        installed.is_member && (!configures || (has_certificate && kind == ErrorKind::Denied))
    };
    let (address, node) = (server_rpc_addr(&join.server), node.as_deref().map(str::trim));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Box::pin(retry(&address, enrollment, node, is_harmless)))
}

async fn retry(
    address: &str,
    enrollment: Enrollment<'_>,
    node: Option<&str>,
    is_harmless: impl Fn(ErrorKind) -> bool,
) -> anyhow::Result<()> {
    let timeout = if std::io::stdin().is_terminal() { INTERACTIVE_TIMEOUT } else { SCRIPT_TIMEOUT };
    let tasks = TaskSet::new("setup", &CancellationToken::new());
    let (started, mut is_first) = (clock::monotonic(), true);
    loop {
        let error = enroll::readmit(address, enrollment, node, &tasks).await.err();
        let Some(error) = error.filter(|it| !is_harmless(it.kind)) else { return Ok(()) };
        if error.kind != ErrorKind::Unavailable {
            bail!("failed to join {address}, so nothing was changed: {error}");
        }
        if started.elapsed() > timeout {
            bail!(
                "failed to join, so nothing was changed: {error}\nhint: use the address that \
                 `stead operator join-token` prints on the server, and allow its TCP port in the \
                 firewalls"
            );
        }
        if std::mem::take(&mut is_first) {
            note(format!("{error}; retrying for {} s", timeout.as_secs()));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
