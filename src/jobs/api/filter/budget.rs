//! The work that one filter may do across all objects of a list.
//! Pure: no I/O, clock or randomness.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use stead_model::regexp::Pattern;

use super::EvalError;
use crate::number;
use crate::regexp::Compiler;

/// About one second of CPU time.
const MAX_STEPS: usize = 10_000_000;

/// Steps used so far, and the regular expressions, each compiled at its first use.
#[derive(Debug, Default)]
pub(super) struct Budget {
    steps: Cell<usize>,
    compiler: RefCell<Compiler>,
    patterns: RefCell<HashMap<String, Pattern>>,
}

impl Budget {
    /// Charges `steps`, or fails if the budget is exhausted.
    pub(super) fn spend(&self, steps: usize) -> Result<(), EvalError> {
        self.steps.set(self.steps.get().saturating_add(steps));
        if self.steps.get() > MAX_STEPS { Err(EvalError::TooLong) } else { Ok(()) }
    }

    /// Returns whether the regular expression `pattern` matches `text`.
    pub(super) fn is_match(&self, pattern: &str, text: &str) -> Result<bool, EvalError> {
        let mut patterns = self.patterns.borrow_mut();
        if !patterns.contains_key(pattern) {
            let compiled = self.compiler.borrow_mut().compile(pattern).map_err(|reason| {
                let pattern = number::quote(pattern);
                EvalError::Operator(format!(
                    "failed to compile regular expression {pattern}: {reason}"
                ))
            })?;
            patterns.insert(pattern.to_owned(), compiled);
        }
        let compiled = &patterns[pattern];
        self.spend(10 + compiled.search_cost(text.len()))?;
        Ok(compiled.regex().is_match(text))
    }
}
