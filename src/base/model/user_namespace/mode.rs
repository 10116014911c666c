//! Parses Docker's `userns_mode` and Podman's `userns`, which take the same values.
//! Pure: no I/O, clock or randomness.

use super::{ID_COUNT, option};
use crate::Task;

/// A container's own choice of user namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// The job's setting applies.
    #[default]
    Unset,
    /// The host's users.
    Host,
    /// The job's namespace.
    Private {
        /// From `keep-id`: the user of a task that sets none.
        uid: Option<u32>,
        /// From `keep-id`: its group.
        gid: Option<u32>,
    },
}

impl Mode {
    /// Parses a value. The error follows "invalid value …: ".
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (kind, options) = text.split_once(':').unwrap_or((text, ""));
        match (kind, options.is_empty()) {
            ("", true) => Ok(Self::Unset),
            ("host", true) => Ok(Self::Host),
            ("nomap" | "private", true) | ("container", false) => {
                Ok(Self::Private { uid: None, gid: None })
            }
            ("auto" | "keep-id", _) => Self::with_options(kind, options),
            ("ns", _) => Err("a container can join only its job's namespace; hint: write `auto`"),
            _ => Err("expected `host`, `auto`, `keep-id`, `nomap`, `private` or `container:TASK`"),
        }
    }

    fn with_options(kind: &str, options: &str) -> Result<Self, &'static str> {
        let (mut uid, mut gid) = (None, None);
        for option in options.split(',').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let number = value.parse::<u32>().ok();
            let id = number.filter(|id| *id < ID_COUNT).ok_or("expected an ID below 1048576");
            match (kind, name) {
                ("keep-id", "uid") => uid = Some(id?),
                ("keep-id", "gid") => gid = Some(id?),
                (_, "size") if number.is_some_and(|size| size <= ID_COUNT) => {}
                (_, "size") => return Err("expected a size of at most 1048576"),
                (_, "uidmapping" | "gidmapping") if keeps_owners(value) => {}
                (_, "uidmapping" | "gidmapping") => {
                    return Err("files have the same owner on disk as in the container; hint: \
                                remove the mapping, and set `user` to the owner of the files");
                }
                _ => return Err("expected the option `size`, or `uid` and `gid` after `keep-id`"),
            }
        }
        Ok(Self::Private { uid, gid })
    }

    /// Returns the mode as written in the task. The driver rejects an invalid one.
    pub fn of(task: &Task) -> Self {
        written(task).and_then(|text| Self::parse(text).ok()).unwrap_or_default()
    }

    /// Returns the name after `container:` in the task's mode.
    pub fn joined_by(task: &Task) -> Option<&str> {
        let name = written(task)?.strip_prefix("container:")?;
        Some(name.strip_suffix("-${NOMAD_ALLOC_ID}").unwrap_or(name))
    }

    /// Whether the container requires the job's namespace.
    pub fn is_private(self) -> bool {
        matches!(self, Self::Private { .. })
    }
}

fn written(task: &Task) -> Option<&str> {
    option(task, "userns_mode").or_else(|| option(task, "userns")).filter(|_| task.is_container())
}

/// Whether `CONTAINER:HOST:COUNT` gives files the owners that an idmapped mount gives them.
fn keeps_owners(mapping: &str) -> bool {
    let numbers: Vec<_> = mapping.splitn(3, ':').map(|part| part.parse::<u32>().ok()).collect();
    matches!(numbers[..], [Some(inside), Some(outside), Some(count)]
        if inside == outside && inside.saturating_add(count) <= ID_COUNT)
}
