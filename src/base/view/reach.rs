//! The response of `/v1/reach`. The agent also encodes these types.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The things that a job or project could reach if it were taken over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct AppReach {
    pub namespace: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub is_project: bool,
    /// Whether it has no allocations, and will get none.
    pub is_stopped: bool,
    /// Those that control the host come first.
    pub items: Vec<Item>,
    /// The reasons why the items may be incomplete.
    pub gaps: Vec<String>,
}

impl AppReach {
    /// Whether any item controls the host.
    pub fn controls_host(&self) -> bool {
        self.items.iter().any(|item| item.controls_host)
    }
}

/// One thing that an app can reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Item {
    pub kind: Kind,
    /// A phrase whose subject is the app, with names in backquotes and no control characters.
    pub text: String,
    /// Whether it is known to be equivalent to root on the host.
    pub controls_host: bool,
    /// Names of the tasks that have it.
    pub tasks: Vec<String>,
}

/// The category of an [`Item`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// A socket, or rights in an API.
    Socket,
    Privilege,
    /// Root without a user namespace.
    Root,
    Network,
    Path,
    /// Another app, through a shared network, volume or path.
    App,
    /// All apps without network isolation.
    NotIsolated,
    /// The routes of other apps that admit clients by their address.
    PrivateRoute = 8,
    /// A kind of a newer release.
    #[default]
    #[serde(other)]
    Other = 7,
}
