//! systemd notifications (`sd_notify(3)`). Does nothing unless `NOTIFY_SOCKET` is set.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use stead_sys::command::command;
use stead_sys::tasks::Tasks;

/// Sends `state`, such as `READY=1`.
pub(crate) fn tell(state: &str) {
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
pub(crate) async fn machine_stops() -> bool {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return false;
    }
    let mut asked = tokio::process::Command::from(command("systemctl"));
    let asked = asked.arg("is-system-running").kill_on_drop(true).output();
    let said = tokio::time::timeout(Duration::from_secs(5), asked).await;
    said.is_ok_and(|said| said.is_ok_and(|said| said.stdout.starts_with(b"stopping")))
}

/// Pings the systemd watchdog twice per interval (`sd_watchdog_enabled(3)`). systemd restarts the
/// agent if the runtime hangs and the pings stop.
pub(crate) fn watch(tasks: &Tasks) {
    let asked = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let Some(interval) = asked("WATCHDOG_USEC").filter(|interval| *interval > 0) else { return };
    if asked("WATCHDOG_PID").is_some_and(|pid| pid != u64::from(std::process::id())) {
        return;
    }
    let stop = tasks.stop_token();
    tasks.spawn("watchdog", async move {
        let half = Duration::from_micros(interval / 2);
        while stop.run_until_cancelled(tokio::time::sleep(half)).await.is_some() {
            tell("WATCHDOG=1");
        }
    });
}
