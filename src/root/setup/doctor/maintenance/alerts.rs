//! Findings about alert channels and active alerts.
//!
//! Pure: no I/O, clock or randomness.

use stead_view::AlertStatus;

use super::{Finding, good, names, warning};

pub(super) const CHECK: &str = "alerts";

pub(super) fn findings(status: &AlertStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    if status.channels.is_empty() {
        let hint = "add ntfy, a webhook or email with `stead alert add`; see docs/guides/alerts.md";
        findings.push(warning(CHECK, "no alert channel, so problems are not reported", hint));
    }
    let hint = "fix the destination, then run `stead alert test`";
    for channel in status.channels.iter().filter(|channel| !channel.error.is_empty()) {
        let found = format!("channel `{}` does not deliver: {}", channel.name, channel.error);
        findings.push(warning(CHECK, found, hint));
    }
    if let Some(heartbeat) = status.heartbeat.as_ref().filter(|it| !it.error.is_empty()) {
        findings.push(warning(CHECK, format!("the heartbeat fails: {}", heartbeat.error), hint));
    }
    let active = status.active.iter().map(|alert| alert.title.clone());
    if let Some(active) = names(active) {
        let hint = "run `stead alert status` for the details";
        findings.push(warning(CHECK, format!("active alerts: {active}"), hint));
    }
    if findings.is_empty() {
        let channels = names(status.channels.iter().map(|channel| format!("`{}`", channel.name)));
        let found = format!("none is active; alerts go to {}", channels.unwrap_or_default());
        findings.push(good(CHECK, found));
    }
    findings
}

#[cfg(test)]
mod tests {
    use stead_view::AlertChannel;

    use super::super::lines;
    use super::*;

    #[test]
    fn a_missing_or_failing_channel_is_a_warning() {
        let mut status = AlertStatus::default();
        assert!(lines(&findings(&status))[0].starts_with("Warning: no alert channel"));
        status.channels.push(AlertChannel { name: "ntfy".into(), ..AlertChannel::default() });
        assert_eq!(lines(&findings(&status)), ["Good: none is active; alerts go to `ntfy`"]);
        status.channels[0].error = "timeout".into();
        assert_eq!(
            lines(&findings(&status)),
            ["Warning: channel `ntfy` does not deliver: timeout"]
        );
    }
}
