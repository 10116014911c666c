//! Decides which containers run in their job's user namespace, and reads what their node reports.
//!
//! The IDs of such a container are a range of unused host IDs. Its mounts are idmapped, so files
//! have the same numeric owner on disk as in the container.
//!
//! Pure: no I/O, clock or randomness.

mod exemption;
mod mode;
mod status;
#[cfg(test)]
mod tests;

pub use self::exemption::{Exemption, exemption};
pub use self::mode::Mode;
pub use self::status::Status;
pub(crate) use self::status::keep_status;
pub use crate::job_meta::USER_NAMESPACE_META as META;
use crate::{Job, Node, Task, TaskGroup, job_meta};

/// Node attribute: `true` if the node can run containers in user namespaces, otherwise `false`.
pub const NODE_ATTRIBUTE: &str = "stead.user_namespaces";
/// Node attribute: the reason why it cannot.
pub const REASON_ATTRIBUTE: &str = "stead.user_namespaces.reason";
/// Number of user IDs in a namespace, and of group IDs.
pub const ID_COUNT: u32 = 1 << 20;

stead_sys::text_enum! {
    /// The setting of a job. It does not apply to a container with an [`Exemption`].
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub enum Setting {
        /// Containers have the host's users.
        #[default]
        Off = "off",
        /// Containers get the namespace where the node and their file systems allow it.
        Auto = "auto",
        /// A container that cannot get the namespace does not start.
        Required = "required",
    }
    /// Returns the value in [`META`].
    pub fn as_str;
}

impl Setting {
    /// Parses [`META`]. The error describes a valid value.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "off" | "false" => Ok(Self::Off),
            "auto" => Ok(Self::Auto),
            "required" | "true" => Ok(Self::Required),
            _ => Err("`auto`, `required` or `off`"),
        }
    }

    /// Returns the job's setting. An invalid one is off.
    pub fn of(job: &Job) -> Self {
        job_meta::user_namespace(job).value().unwrap_or_default()
    }
}

/// The result of the job's setting and a task's own options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Nothing requests a namespace.
    Off,
    /// The job requests one, but the task needs the host's users.
    Exempt(Exemption),
    /// See [`Setting::Auto`].
    Auto,
    /// See [`Setting::Required`].
    Required,
}

impl Decision {
    /// Whether the node tries to give the task a namespace.
    pub fn is_requested(&self) -> bool {
        matches!(self, Self::Auto | Self::Required)
    }
}

/// Decides for one task. Its own [`Mode`] overrides the job's setting and every exemption.
pub fn decide(job: &Job, group: &TaskGroup, task: &Task) -> Decision {
    let requested = match Setting::of(job) {
        _ if Mode::of(task).is_private() => return Decision::Required,
        Setting::Off => return Decision::Off,
        Setting::Auto => Decision::Auto,
        Setting::Required => Decision::Required,
    };
    exemption(job, group, task).map_or(requested, Decision::Exempt)
}

/// Whether the node's probe has succeeded.
pub fn is_supported_by(node: &Node) -> bool {
    node.attributes.get(NODE_ATTRIBUTE).is_some_and(|value| value == "true")
}

fn option<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    task.config.as_ref()?.get(key)?.as_str()
}
