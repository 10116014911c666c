//! The middleware that puts a route behind stead's own login.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The tokens that may use a route. A management token always may.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Access {
    /// Namespace of the route's job. Without policies and roles, a token needs `read-job` in it.
    pub namespace: String,
    /// ID of the route's job.
    pub job: String,
    /// Names of ACL policies. A token needs one of them, or one of `roles`.
    pub policies: Vec<String>,
    /// Names of ACL roles.
    pub roles: Vec<String>,
}

/// Settings of the login for one route. Tags give `access`, and the agent fills in the rest.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Login {
    /// The tokens that may use the route.
    pub access: Access,
    /// The values of `Host` for which a browser can log in. Port 443 is left out.
    pub authorities: Vec<String>,
    /// URL of the web UI without a path, where browsers log in. Empty if the UI is disabled.
    pub ui_url: String,
    /// Whether `ui_url` is a host name of the ingress, so that browsers are sent there unasked.
    pub has_ui_host: bool,
    /// The key that signs cookies. While it is empty, the route answers 503.
    pub key: String,
}

impl Login {
    /// Returns a login that refuses every request until the agent completes it.
    pub fn new(access: Access) -> Self {
        Self { access, ..Self::default() }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("access", &self.access).finish_non_exhaustive()
    }
}
