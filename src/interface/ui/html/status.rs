//! Status badges. A status always has a label, so that colour is never the only signal.

use maud::{Markup, html};

/// The meaning of a colour, in increasing order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Neutral,
    Good,
    /// In progress, or informational.
    Info,
    Warning,
    Bad,
}

impl Tone {
    /// Returns the CSS class that sets `--tone`, `--tone-text` and `--tone-soft`.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Good => "good",
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }

    /// Returns the tone of a status in the API.
    pub(crate) fn of(status: &str) -> Self {
        match status {
            "running" | "ready" | "successful" | "success" | "healthy" | "alive" | "eligible" => {
                Self::Good
            }
            "pending" | "initializing" | "starting" | "unblocking" => Self::Info,
            "blocked" | "paused" | "draining" | "ineligible" | "unknown" | "disconnected" => {
                Self::Warning
            }
            "failed" | "failure" | "lost" | "down" | "unhealthy" | "unavailable" => Self::Bad,
            _ => Self::Neutral,
        }
    }
}

pub(crate) fn badge(tone: Tone, label: &str) -> Markup {
    html! { span.badge.(tone.class()) { (label) } }
}

/// Returns the badge for a status in the API, such as `running`.
pub(crate) fn status(status: &str) -> Markup {
    badge(Tone::of(status), &super::format::capitalize(status))
}
