//! The commands of one log entry, with their JSON encoding.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use stead_state::{Command, State};

use super::apply::Speculation;
use crate::lock;

/// Commands that form one log entry. Shared by the log cache, the log writer and the state machine.
#[derive(Clone)]
pub struct Batch(Arc<Inner>);

struct Inner {
    /// Present until the batch is applied. The log and the other servers need only `text`.
    work: Mutex<Option<BatchWork>>,
    /// Empty if the log is in memory only.
    text: String,
    /// Number of commands.
    count: usize,
}

/// A batch's input to the state machine.
pub(crate) enum BatchWork {
    /// Commands to apply.
    Pending(Vec<Command>),
    /// The result of applying the commands speculatively to a copy of the state.
    Speculated(Box<Speculation>),
}

impl Batch {
    /// Builds a batch from commands and their JSON encodings. `texts` may be empty for an in-memory
    /// log.
    pub(crate) fn new(commands: Vec<Command>, texts: &[String]) -> Self {
        let length = texts.iter().map(|text| text.len() + 1).sum::<usize>() + 1;
        let mut text = String::with_capacity(length);
        for (at, one) in texts.iter().enumerate() {
            text.push(if at == 0 { '[' } else { ',' });
            text.push_str(one);
        }
        if !texts.is_empty() {
            text.push(']');
        }
        Self::from_parts(commands, text)
    }

    /// Parses a batch from its form in the log.
    pub(crate) fn parse(text: String) -> Result<Self, serde_json::Error> {
        let commands = parse_commands(&text)?;
        Ok(Self::from_parts(commands, text))
    }

    fn from_parts(commands: Vec<Command>, text: String) -> Self {
        let count = commands.len();
        Self(Arc::new(Inner { work: Mutex::new(Some(BatchWork::Pending(commands))), text, count }))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.count
    }

    fn work(&self) -> MutexGuard<'_, Option<BatchWork>> {
        lock(&self.0.work)
    }

    /// Applies the commands to a copy of `base`, unless the state machine has already taken them.
    ///
    /// A concurrent `take` blocks, but for less time than applying the commands itself would need.
    /// Speculation consumes the commands, so a batch without JSON to reparse is skipped.
    pub(crate) fn speculate(&self, base: Arc<State>) {
        if self.text().is_empty() {
            return;
        }
        let mut work = self.work();
        if let Some(BatchWork::Pending(commands)) =
            work.take_if(|work| matches!(work, BatchWork::Pending(_)))
        {
            *work = Some(BatchWork::Speculated(Box::new(Speculation::new(base, commands))));
        }
    }

    /// Returns the speculative result if it is still valid, otherwise the commands.
    ///
    /// The commands are moved out, so that they are freed while still in the CPU cache. A second
    /// call reparses the JSON. An in-memory log has no JSON, but it never outlives its state
    /// machine, so there is no second call.
    pub(crate) fn take(
        &self,
        is_valid: impl FnOnce(&Speculation) -> bool,
    ) -> Result<BatchWork, serde_json::Error> {
        let cached = self.work().take();
        match cached {
            Some(BatchWork::Pending(commands)) => Ok(BatchWork::Pending(commands)),
            Some(BatchWork::Speculated(speculation)) if is_valid(&speculation) => {
                Ok(BatchWork::Speculated(speculation))
            }
            Some(BatchWork::Speculated(_)) | None => {
                parse_commands(self.text()).map(BatchWork::Pending)
            }
        }
    }

    /// Returns the form stored in the log: a JSON array of commands.
    pub(crate) fn text(&self) -> &str {
        &self.0.text
    }
}

fn parse_commands(text: &str) -> Result<Vec<Command>, serde_json::Error> {
    // Parse from bytes, as the HTTP layer does, so that each type's deserializer is compiled only
    // once.
    serde_json::from_slice(text.as_bytes())
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "commands of {} bytes", self.0.text.len())
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "commands of {} bytes", self.0.text.len())
    }
}
