//! The commands of one entry of the log, and their text.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_state::{Command, State};

use super::apply::Speculation;

/// Commands that become one entry of the log. Shared between the cache, the writer and the state machine.
#[derive(Clone)]
pub struct Batch(Arc<Inner>);

struct Inner {
    /// Until they are applied. The log and the other servers need only the text.
    work: Mutex<Option<Work>>,
    /// Empty where nothing is written.
    text: String,
    /// How many commands it has.
    count: usize,
}

/// What a batch has for the state machine.
pub(crate) enum Work {
    /// Commands to apply.
    Due(Vec<Command>),
    /// What they did to a copy.
    Ahead(Box<Speculation>),
}

impl Batch {
    /// A batch of commands and their texts in the log; the texts may be left out where nothing is written.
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
        Self::of(commands, text)
    }

    /// A batch as the log has it.
    pub(crate) fn parse(text: String) -> Result<Self, serde_json::Error> {
        let commands = commands_of(&text)?;
        Ok(Self::of(commands, text))
    }

    fn of(commands: Vec<Command>, text: String) -> Self {
        let count = commands.len();
        Self(Arc::new(Inner { work: Mutex::new(Some(Work::Due(commands))), text, count }))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.count
    }

    fn work(&self) -> MutexGuard<'_, Option<Work>> {
        self.0.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies the commands to a copy of `base`, unless the state machine has them already. One that asks meanwhile waits, for less
    /// time than it would take itself. The commands are used up, so nothing is done without a text to read them from again.
    pub(crate) fn speculate(&self, base: Arc<State>) {
        if self.text().is_empty() {
            return;
        }
        let mut work = self.work();
        if let Some(Work::Due(commands)) = work.take_if(|work| matches!(work, Work::Due(_))) {
            *work = Some(Work::Ahead(Box::new(Speculation::new(base, commands))));
        }
    }

    /// For the state machine: the speculation if it `holds`, else the commands. They are freed while the processor still has them
    /// at hand. A second time they are read from the text; a log without texts ends with its state machine, and has no second time.
    pub(crate) fn take(
        &self,
        holds: impl FnOnce(&Speculation) -> bool,
    ) -> Result<Work, serde_json::Error> {
        let kept = self.work().take();
        match kept {
            Some(Work::Due(commands)) => Ok(Work::Due(commands)),
            Some(Work::Ahead(speculation)) if holds(&speculation) => Ok(Work::Ahead(speculation)),
            Some(Work::Ahead(_)) | None => commands_of(self.text()).map(Work::Due),
        }
    }

    /// The text in the log: an array of commands.
    pub(crate) fn text(&self) -> &str {
        &self.0.text
    }
}

fn commands_of(text: &str) -> Result<Vec<Command>, serde_json::Error> {
    // As bytes, as requests are read: the reader of every noun is compiled once.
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
