//! The target `hcloud-server`: its configuration, the user data of a new server, and the API client.
//!
//! The keys are those of the community plugin nomad-hcloud-autoscaler. [`crate::nodes`] plans the
//! creation and deletion of servers, and the agent executes the plan.

mod access;
mod target;
#[cfg(test)]
mod tests;
mod user_data;

pub(crate) use stead_hetzner::Progress;
use stead_hetzner::labels;
pub use stead_hetzner::{
    Agent, Api, ApiError, Binary, DEFAULT_ENDPOINT, FloatingIp, Group, Protection, Server, Template,
};

pub use self::access::{Access, Token};
pub use self::target::Target;
pub use self::user_data::{Join, user_data};

/// Parses `text` as each value of a target, and builds the user data. It must not panic.
#[doc(hidden)]
pub fn fuzz(text: &str) {
    for key in target::KEYS {
        let config = [("hcloud_group_id", "a"), ("hcloud_server_type", "cx23"), (key, text)];
        let config = config.map(|(key, value)| (key.to_owned(), value.to_owned()));
        if let Ok(target) = Target::parse(&config.into()) {
            let join = Join { address: text, token: text, region: text };
            drop(user_data(&target.template, &target.server_name(0), Some(join)));
        }
    }
}
