//! Decides which work is blamed for the crash of an agent. The field names of [`Record`] are part
//! of the stored format. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Cause of a crash that raised a signal.
pub(super) const ABORTED: &str = "the agent aborted, for example out of memory or stack";
const OUT_OF_MEMORY: &str = "the agent ran out of memory twice";

/// Maximum number of verdicts. The oldest are dropped.
const MAX_VERDICTS: usize = 256;
/// Maximum length of a stored cause, in characters.
const MAX_CAUSE_CHARS: usize = 200;

/// Traces of how the previous agent ended. Work is identified by its label.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence {
    /// Work whose thread raised a fatal signal.
    pub aborted: BTreeSet<String>,
    /// Renders that were in progress.
    pub rendering: BTreeSet<String>,
    /// Whether the OOM killer was active, and the host has not rebooted since.
    pub was_oom_killed: bool,
}

/// Work that is set aside or under suspicion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Version of the agent that crashed.
    version: String,
    /// Label and cause, oldest first.
    verdicts: Vec<(String, String)>,
    /// Work that may have caused a crash, with no clean exit since.
    suspects: BTreeSet<String>,
}

impl Record {
    /// Discards the record of another agent version, whose bug may be fixed.
    pub(super) fn for_version(self, version: &str) -> Self {
        if self.version == version {
            return self;
        }
        Self { version: version.to_owned(), ..Self::default() }
    }

    /// Applies the evidence of the previous agent's exit.
    pub(super) fn after(mut self, evidence: &Evidence) -> Self {
        let Evidence { aborted, rendering, was_oom_killed } = evidence;
        if aborted.is_empty() && (rendering.is_empty() || !was_oom_killed) {
            self.suspects.clear();
            return self;
        }
        // A render can use up the memory that another thread then fails to get.
        let is_certain =
            !aborted.is_empty() && (rendering.is_empty() || !aborted.is_disjoint(rendering));
        for label in aborted.iter().chain(rendering.iter().filter(|_| !is_certain)) {
            if is_certain || !self.suspects.insert(label.clone()) {
                self.suspects.remove(label);
                self.set_aside(label, if aborted.is_empty() { OUT_OF_MEMORY } else { ABORTED });
            }
        }
        self
    }

    pub(super) fn set_aside(&mut self, label: &str, cause: &str) {
        if self.cause(label).is_some() {
            return;
        }
        if self.verdicts.len() >= MAX_VERDICTS {
            self.verdicts.remove(0);
        }
        self.verdicts.push((label.to_owned(), cause.chars().take(MAX_CAUSE_CHARS).collect()));
    }

    /// Returns the reason why the work is set aside, if it is.
    pub(super) fn cause(&self, label: &str) -> Option<&str> {
        self.verdicts.iter().find(|(known, _)| known == label).map(|(_, cause)| cause.as_str())
    }

    pub(super) fn is_suspect(&self, label: &str) -> bool {
        self.suspects.contains(label)
    }

    /// Returns whether nothing is set aside.
    pub(super) fn is_empty(&self) -> bool {
        self.verdicts.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evidence(aborted: &[&str], rendering: &[&str], was_oom_killed: bool) -> Evidence {
        let set = |labels: &[&str]| labels.iter().map(|label| (*label).to_owned()).collect();
        Evidence { aborted: set(aborted), rendering: set(rendering), was_oom_killed }
    }

    fn blamed(exits: &[Evidence]) -> Vec<String> {
        let record = exits.iter().fold(Record::default(), Record::after);
        record.verdicts.into_iter().map(|(label, _)| label).collect()
    }

    #[test]
    fn kill_or_power_loss_during_a_render_blames_nothing() {
        assert!(blamed(&vec![evidence(&[], &["a"], false); 100]).is_empty());
    }

    #[test]
    fn abort_blames_the_crashing_thread_only() {
        assert_eq!(blamed(&[evidence(&["a"], &["a", "b"], false)]), ["a"]);
        assert_eq!(blamed(&[evidence(&["runner"], &[], false)]), ["runner"]);
        let starved = [evidence(&["x"], &["hog"], false), evidence(&["y"], &["hog"], false)];
        assert_eq!(blamed(&starved), ["hog"]);
    }

    #[test]
    fn oom_kill_blames_a_render_the_second_time_in_a_row() {
        let (both, one) = (evidence(&[], &["a", "b"], true), evidence(&[], &["a"], true));
        assert!(blamed(std::slice::from_ref(&both)).is_empty());
        assert!(blamed(&[both.clone(), Evidence::default(), one.clone()]).is_empty());
        assert_eq!(blamed(&[both, one]), ["a"]);
    }

    #[test]
    fn upgrade_discards_the_verdicts() {
        let record = Record::default().for_version("1").after(&evidence(&["a"], &[], false));
        assert!(!record.clone().for_version("1").is_empty());
        assert!(record.for_version("2").is_empty());
    }
}
