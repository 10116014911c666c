//! Progress display on stderr: a bar on a terminal, otherwise a line per phase and per quarter.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use stead_sys::text;

use crate::{format, output};

const BAR_TEMPLATE: &str = "[{bar:30}]  {binary_bytes}/{binary_total_bytes}  {elapsed}  {wide_msg}";
/// Template for a phase whose size is unknown.
const SPINNER_TEMPLATE: &str = "{spinner}  {elapsed}  {wide_msg}";
/// Number of lines into which the output without a terminal divides a phase.
const STEPS: u64 = 4;

/// The progress of one operation. The bar is cleared on drop.
#[derive(Debug)]
pub struct Progress {
    /// `None` if stderr is not a terminal.
    bar: Option<ProgressBar>,
    lines: Lines,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    pub fn new() -> Self {
        let bar = || ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        Self { bar: output::is_error_terminal().then(bar), lines: Lines::default() }
    }

    /// Shows `done` of `total` bytes. `total` is 0 if it is unknown.
    pub fn show(&mut self, phase: &str, done: u64, total: u64) {
        let Some(bar) = &self.bar else {
            if let Some(line) = self.lines.next(phase, done, total) {
                output::note(line);
            }
            return;
        };
        let template = if total == 0 { SPINNER_TEMPLATE } else { BAR_TEMPLATE };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_length(total.max(done));
        bar.set_position(done);
        bar.set_message(text::escape_controls(phase, &[]).into_owned());
        bar.tick();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// The phase and the step of the last printed line.
#[derive(Debug, Default)]
struct Lines {
    phase: String,
    step: u64,
}

impl Lines {
    fn next(&mut self, phase: &str, done: u64, total: u64) -> Option<String> {
        let step = done.min(total).saturating_mul(STEPS).checked_div(total).unwrap_or(0);
        if phase.is_empty() || (phase == self.phase && step <= self.step) {
            return None;
        }
        *self = Self { phase: phase.to_owned(), step };
        Some(match step {
            0 => phase.to_owned(),
            _ => format!("{phase}: {} of {}", format::bytes(done), format::bytes(total)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_gets_a_line_per_phase_and_quarter() {
        let mut lines = Lines::default();
        let mut count = |phase: &str, total: u64| {
            (0..=total.max(9)).filter_map(|done| lines.next(phase, done, total)).count()
        };
        assert_eq!([count("uploading", 1_000), count("pruning", 0), count("", 0)], [5, 1, 0]);
    }
}
