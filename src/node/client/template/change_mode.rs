//! Applies the `change_mode`, `splay` and `wait` settings of templates.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::task::{ChangeScript, Template, WaitConfig};
use stead_model::{MonotonicTime, Nanos};

/// Effect of changed templates on their task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeAction {
    /// Restart the task. This supersedes signals and scripts.
    Restart,
    /// Notify the running task.
    Tell {
        /// Signal names, each sent once.
        signals: BTreeSet<String>,
        /// Scripts to run in the task.
        scripts: Vec<ChangeScript>,
    },
}

impl ChangeAction {
    /// Combines the change modes of templates that changed together.
    pub fn of<'a>(changed: impl IntoIterator<Item = &'a Template>) -> Self {
        let (mut signals, mut scripts) = (BTreeSet::new(), Vec::new());
        for template in changed {
            match template.change_mode.as_str() {
                "restart" | "" => return Self::Restart,
                "signal" => {
                    signals.insert(template.change_signal.clone());
                }
                "script" => scripts.extend(template.change_script.clone()),
                _ => {}
            }
        }
        Self::Tell { signals, scripts }
    }
}

/// Nomad's default `splay`.
const DEFAULT_SPLAY: Nanos = Nanos::from_secs(5);

/// Returns a random delay up to the longest `splay` of the changed templates.
///
/// Nomad applies the splay to every change. Its purpose is to keep the instances of a group from
/// restarting together, so the default splay is applied only to such restarts.
pub fn splay<'a>(
    changed: impl IntoIterator<Item = &'a Template>,
    action: &ChangeAction,
    instances: i64,
    random: u64,
) -> Nanos {
    let is_spread = *action == ChangeAction::Restart && instances > 1;
    let splays = changed.into_iter().map(|template| template.splay);
    let splays = splays.filter(|splay| is_spread || *splay != DEFAULT_SPLAY);
    let longest = splays.map(|splay| splay.0).max().unwrap_or(0).max(0);
    let within = u64::try_from(longest).unwrap_or(0).saturating_add(1);
    Nanos(i64::try_from(random % within).unwrap_or(0))
}

/// Debounce state of a changed template that its `wait` block holds back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Debounce {
    digest: String,
    since: MonotonicTime,
    last: MonotonicTime,
}

impl Debounce {
    /// Starts debouncing at the first change since the file was written.
    pub fn begin(digest: &str, now: MonotonicTime) -> Self {
        Self { digest: digest.to_owned(), since: now, last: now }
    }

    /// Records the latest rendered digest.
    pub fn note(&mut self, digest: &str, now: MonotonicTime) {
        if self.digest != digest {
            digest.clone_into(&mut self.digest);
            self.last = now;
        }
    }

    /// Returns the time to write the file: after `min` without changes, or `max` after the first
    /// change. As in Consul Template, `max` defaults to four times `min`.
    pub fn ends(&self, wait: &WaitConfig) -> MonotonicTime {
        let min = wait.min.unwrap_or_default();
        let max = wait.max.unwrap_or_else(|| Nanos(min.0.saturating_mul(4)));
        self.last.plus(min).min(self.since.plus(max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_debounced_up_to_the_maximum() {
        let wait = WaitConfig { min: Some(Nanos(10)), max: Some(Nanos(25)) };
        let mut debounce = Debounce::begin("a", MonotonicTime(100));
        assert_eq!(debounce.ends(&wait), MonotonicTime(110));
        debounce.note("a", MonotonicTime(105));
        assert_eq!(debounce.ends(&wait), MonotonicTime(110), "an identical digest is not a change");
        debounce.note("b", MonotonicTime(109));
        assert_eq!(debounce.ends(&wait), MonotonicTime(119));
        debounce.note("c", MonotonicTime(118));
        assert_eq!(debounce.ends(&wait), MonotonicTime(125));
        assert_eq!(debounce.ends(&WaitConfig { max: None, ..wait }), MonotonicTime(128));
    }

    fn template(mode: &str, signal: &str) -> Template {
        let script = ChangeScript { command: "/reload".to_owned(), ..ChangeScript::default() };
        Template {
            change_mode: mode.to_owned(),
            change_signal: signal.to_owned(),
            change_script: (mode == "script").then_some(script),
            splay: Nanos(10),
            ..Template::default()
        }
    }

    #[test]
    fn restart_supersedes_signals_and_scripts() {
        let all = [template("signal", "SIGHUP"), template("restart", ""), template("script", "")];
        assert_eq!(ChangeAction::of(&all), ChangeAction::Restart);
        let ChangeAction::Tell { signals, scripts } =
            ChangeAction::of([&all[0], &all[0], &all[2], &template("noop", "")])
        else {
            panic!("restarted")
        };
        assert_eq!((signals.len(), scripts.len()), (1, 1));
    }

    #[test]
    fn splay_is_bounded_and_the_default_applies_only_to_group_restarts() {
        let (explicit, default) =
            (template("noop", ""), Template { splay: DEFAULT_SPLAY, ..template("restart", "") });
        let wait = |one: &Template, count| {
            let action = ChangeAction::of([one]);
            (0..100).map(|random| splay([one], &action, count, random * 1_000_003).0).max().unwrap()
        };
        assert!((1..=10).contains(&wait(&explicit, 1)));
        assert_eq!(wait(&default, 1), 0);
        assert!(wait(&default, 2) > 0);
    }
}
