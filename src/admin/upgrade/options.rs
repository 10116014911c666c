//! The settings of an upgrade. They are environment variables, because apt passes no flags.

use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, bail};

pub(crate) const FORCE: &str = "STEAD_UPGRADE_FORCE";
pub(crate) const TIMEOUT: &str = "STEAD_UPGRADE_TIMEOUT";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_TIMEOUT_SECS: u64 = 3600;
/// Tasks with a fencing lease survive 15 s without an agent, which must also cover the undo.
const FENCED_START_TIMEOUT: Duration = Duration::from_secs(8);
const MAX_STABLE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    pub(crate) is_forced: bool,
    /// Limit of each step.
    pub(crate) timeout: Duration,
    /// Time for the new agent to report its readiness.
    pub(crate) start_timeout: Duration,
    /// Time for which the agent must stay healthy.
    pub(crate) stable_time: Duration,
}

impl Options {
    pub(crate) fn read() -> anyhow::Result<Self> {
        let is_forced = match env::var(FORCE).unwrap_or_default().as_str() {
            "" | "0" => false,
            "1" => true,
            other => bail!("invalid {FORCE} `{other}`: expected 1 or 0"),
        };
        let parse = |text: String| {
            let seconds = text.parse::<u64>().ok().filter(|it| (1..=MAX_TIMEOUT_SECS).contains(it));
            seconds.map(Duration::from_secs).with_context(|| {
                format!("invalid {TIMEOUT} `{text}`: expected 1 to {MAX_TIMEOUT_SECS} seconds")
            })
        };
        let chosen = env::var(TIMEOUT).ok().filter(|it| !it.is_empty()).map(parse).transpose()?;
        let timeout = chosen.unwrap_or(DEFAULT_TIMEOUT);
        let start_timeout =
            if chosen.is_none() && has_fencing_lease() { FENCED_START_TIMEOUT } else { timeout };
        Ok(Self {
            is_forced,
            timeout,
            start_timeout,
            stable_time: MAX_STABLE_TIME.min(timeout / 2),
        })
    }
}

fn has_fencing_lease() -> bool {
    let mut entries = fs::read_dir("/run").into_iter().flatten().flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with("stead-fence-"))
}
