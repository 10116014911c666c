//! systemd notifications (`sd_notify(3)`). Does nothing unless `NOTIFY_SOCKET` is set.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use stead_sys::command::command;
use stead_sys::tasks::TaskSet;

/// Sends `state`, such as `READY=1`.
pub(crate) fn send(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let sent = UnixDatagram::unbound().and_then(|socket| socket.send_to(state.as_bytes(), &path));
    if let Err(error) = sent {
        tracing::debug!(%error, "failed to send `{state}` to systemd");
    }
}

/// Returns whether systemd is shutting down the host.
///
/// Tasks belong to no systemd unit. systemd would kill them last, after the network is down, and
/// would wait in vain for processes that it must not kill.
pub(crate) async fn is_host_shutting_down() -> bool {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return false;
    }
    let mut query = tokio::process::Command::from(command("systemctl"));
    let query = query.arg("is-system-running").kill_on_drop(true).output();
    let output = tokio::time::timeout(Duration::from_secs(5), query).await;
    output.is_ok_and(|output| output.is_ok_and(|output| output.stdout.starts_with(b"stopping")))
}

/// Pings the systemd watchdog twice per interval (`sd_watchdog_enabled(3)`). systemd restarts the
/// agent if the runtime hangs and the pings stop.
pub(crate) fn spawn_watchdog(tasks: &TaskSet) {
    let query = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let Some(interval) = query("WATCHDOG_USEC").filter(|interval| *interval > 0) else { return };
    if query("WATCHDOG_PID").is_some_and(|pid| pid != u64::from(std::process::id())) {
        return;
    }
    let stop = tasks.stop_token();
    tasks.spawn("watchdog", async move {
        let half = Duration::from_micros(interval / 2);
        while stop.run_until_cancelled(tokio::time::sleep(half)).await.is_some() {
            send("WATCHDOG=1");
        }
    });
}
