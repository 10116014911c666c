//! The commands that run around the start and the stop of a container.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Task, job_meta};

/// Maximum number of hooks of one kind.
pub const MAX_HOOKS: usize = 64;

/// The value of [`job_meta::hooks`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Hooks {
    /// Each runs to completion in a container of its own, with the task's mounts and network.
    pub pre_start: Vec<Command>,
    /// Run in the container after its first start, and after each requested one.
    pub post_start: Vec<Command>,
    /// Run in the container before its stop signal.
    pub pre_stop: Vec<Command>,
}

/// One hook.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Command {
    /// Program and arguments.
    pub args: Vec<Word>,
    /// Variables in addition to the task's.
    pub env: BTreeMap<String, Word>,
    /// Replaces the task's user.
    pub user: Option<String>,
    /// Replaces the task's working directory.
    pub work_dir: Option<String>,
    /// Whether it gets all capabilities.
    pub privileged: bool,
    /// Replaces the task's image, in `pre_start`.
    pub image: Option<String>,
}

/// An argument, or the value of a variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Word {
    /// Used as it is.
    Literal(String),
    /// An item of one of the task's `secret` blocks.
    Secret {
        /// `LABEL.ITEM`.
        secret: String,
    },
}

impl Hooks {
    /// Reads the hooks of a task. Returns `None` if they are invalid.
    pub fn of(task: &Task) -> Option<Self> {
        let Some(json) = job_meta::hooks(task).text else { return Some(Self::default()) };
        let hooks: Self = stead_sys::json::from_str(json).ok()?;
        let longest = hooks.pre_start.len().max(hooks.post_start.len()).max(hooks.pre_stop.len());
        (longest <= MAX_HOOKS).then_some(hooks)
    }
}
