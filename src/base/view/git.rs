//! The requests and responses of `/v1/git/…`. Times are Unix seconds.

use serde::{Deserialize, Serialize};
use stead_model::acl::Secret;

/// Adds or changes a repository. Whatever it does not name stays.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Change {
    /// Whether the repository is added, and must not exist yet.
    pub is_new: bool,
    #[serde(rename = "URL")]
    pub url: Option<String>,
    /// Empty for the default branch.
    pub branch: Option<String>,
    /// A Compose file, or a directory with a Compose file or with job files.
    pub path: Option<String>,
    /// Zero leaves only the webhook.
    pub poll_seconds: Option<u64>,
    pub token: Option<Secret>,
    /// The first values of the project, in the format of `.env`.
    pub values: Option<Secret>,
    /// The first domains of the project, each as `[service[:port]=]host`.
    pub domains: Option<Vec<String>>,
    pub accepts_host_key: bool,
}

/// A [`Change`] with the settings that a server of version 0.3.0 ignores.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ExtendedChange {
    #[serde(flatten)]
    pub change: Change,
    /// Replaces the generated secret, because GitLab generates its signing token itself.
    pub webhook_secret: Option<Secret>,
    /// The HTTP port of an app that has only a Dockerfile. Zero selects its `EXPOSE`.
    pub port: Option<u16>,
    /// The directories that such an app keeps, besides its `VOLUME` paths.
    pub volumes: Option<Vec<String>>,
}

/// A repository with its deployments.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Repository {
    pub namespace: String,
    /// Also the name of its project.
    pub name: String,
    #[serde(rename = "URL")]
    pub url: String,
    pub branch: String,
    pub path: String,
    pub poll_seconds: u64,
    /// `checking`, `paused`, `blocked`, or the status of the last deployment.
    pub status: String,
    pub is_paused: bool,
    /// The reason why no deployment can start.
    pub problem: String,
    pub warnings: Vec<String>,
    /// The user whose permissions the deployments have.
    pub grantor: String,
    /// The public key. Empty unless the URL uses SSH.
    pub deploy_key: String,
    /// Empty for a caller who may not deploy.
    pub webhook_secret: Secret,
    /// The commit from which the project or the jobs are defined now.
    pub current_commit: String,
    pub has_project: bool,
    /// The domains for a project that does not exist yet.
    pub domains: Vec<String>,
    pub jobs: Vec<String>,
    /// Newest first.
    pub deployments: Vec<Deployment>,
}

impl Repository {
    pub const CHECKING: &str = "checking";
    pub const PAUSED: &str = "paused";
    pub const BLOCKED: &str = "blocked";

    /// Returns the path of the webhook at the address of the web UI.
    pub fn webhook_path(&self) -> String {
        format!("/ui/git/{}@{}/webhook", self.name, self.namespace)
    }
}

/// One attempt to run a commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Deployment {
    /// Starts at 1.
    pub number: u64,
    pub commit: String,
    pub author: String,
    pub subject: String,
    /// `poll`, `webhook`, or the name of a user.
    pub trigger: String,
    pub status: String,
    /// The cause of a failure, or a warning.
    pub message: String,
    pub start_time: i64,
}

impl Deployment {
    pub const DEPLOYING: &str = "deploying";
    pub const DEPLOYED: &str = "deployed";
    pub const FAILED: &str = "failed";
    /// A risk needs a confirmation. The message names it.
    pub const HELD: &str = "held";
}

/// The end of a deployment's log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Log {
    /// The number of earlier lines that were dropped.
    pub omitted: usize,
    pub lines: Vec<String>,
}

/// Returns the abbreviation of a commit ID.
pub fn short_commit(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// Returns the default name of the repository at `url`.
pub fn default_name(url: &str) -> String {
    let last = url.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or_default();
    let name = last.trim_end_matches(".git").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_ascii_lowercase()
}
