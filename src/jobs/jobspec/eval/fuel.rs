//! The step budget of one file. Pure: no I/O, clock or randomness.

use std::cell::Cell;

use stead_sys::watchdog::{self, Interrupt};

/// Maximum number of evaluation steps for one job file.
const MAX_STEPS: usize = 6_000_000;

/// The reason why evaluation cannot continue.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Exhausted {
    #[error(
        "Evaluating this file takes more than {MAX_STEPS} steps. Reduce the size of its loops."
    )]
    Steps,
    #[error("Evaluating this file was stopped: {0}. Reduce the size of its loops.")]
    Interrupted(Interrupt),
}

/// The remaining steps. After one failure, every charge fails.
#[derive(Debug)]
pub(crate) struct Fuel(Cell<Result<usize, Exhausted>>);

impl Fuel {
    pub(super) fn full() -> Self {
        Self(Cell::new(Ok(MAX_STEPS)))
    }

    pub(super) fn covers(&self, steps: usize) -> bool {
        self.0.get().is_ok_and(|left| left >= steps)
    }

    pub(crate) fn spend(&self, steps: usize) -> Result<(), Exhausted> {
        let left = self.0.get()?.checked_sub(steps).ok_or(Exhausted::Steps);
        let check = |left| watchdog::check(steps).map(|()| left).map_err(Exhausted::Interrupted);
        self.0.set(left.and_then(check));
        self.0.get().map(drop)
    }
}
