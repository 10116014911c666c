//! Resource limits of template execution. Pure: no I/O, clock or randomness.

use stead_sys::watchdog;

/// Maximum length of a string that a function may produce, in bytes.
pub const MAX_TEXT: usize = 16 << 20;

/// Resource limits of one execution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of evaluation steps.
    pub steps: u64,
    /// Maximum output size in bytes.
    pub output: usize,
}

impl Default for Limits {
    /// About one second of work, and [`MAX_TEXT`] bytes of output.
    fn default() -> Self {
        Self { steps: 5_000_000, output: MAX_TEXT }
    }
}

/// The remaining step budget. Every operation that traverses values or produces text is charged.
#[derive(Debug)]
pub struct Fuel(u64);

impl Fuel {
    /// Creates a budget of `steps` steps.
    pub fn new(steps: u64) -> Self {
        Self(steps)
    }

    /// Returns the steps that are left.
    pub(super) fn remaining(&self) -> u64 {
        self.0
    }

    /// Charges `steps`, or fails if the budget is exhausted or the watchdog stops the execution.
    pub fn spend(&mut self, steps: usize) -> Result<(), String> {
        let left = self.0.checked_sub(steps as u64);
        self.0 = 0;
        let left = left.ok_or("template takes too long: step limit exceeded")?;
        watchdog::check(steps).map_err(|reason| format!("template takes too long: {reason}"))?;
        self.0 = left;
        Ok(())
    }
}
