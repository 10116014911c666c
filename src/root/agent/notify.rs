//! systemd notifications (`sd_notify(3)`). Does nothing unless `NOTIFY_SOCKET` is set.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use stead_client::halt::units;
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
pub(crate) async fn is_host_shutting_down() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() && units::is_host_shutting_down().await
}

/// Extends the unit's stop timeout until `tasks` stop or the guard is dropped. It still expires if
/// the runtime hangs.
pub(crate) fn spawn_stop_extension(tasks: &TaskSet) -> tokio_util::sync::DropGuard {
    const INTERVAL: Duration = Duration::from_secs(10);
    let stop = tasks.stop_token().child_token();
    let guard = stop.clone().drop_guard();
    tasks.spawn("stop timeout", async move {
        while !stop.is_cancelled() {
            send("EXTEND_TIMEOUT_USEC=90000000");
            stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await;
        }
    });
    guard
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
