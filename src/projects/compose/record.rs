//! The requests and responses of the project routes, which the CLI, the web UI and other features
//! share. Every route takes `?namespace=`.
//!
//! | route after `/v1/` | request | response |
//! |---|---|---|
//! | `GET projects` | | A list of [`Summary`] |
//! | `GET projects/user-namespaces[?node=ID]` | | [`UserNamespaces`] |
//! | `GET project/NAME[?version=N][&reveal=true][&deleted=true]` | | [`View`] |
//! | `GET project/NAME/versions` | | A list of [`Version`], newest first |
//! | `GET project/NAME/access` | | The record of access, which is internal |
//! | `PUT project/NAME/plan` | [`Edit`] | [`Preview`] |
//! | `PUT project/NAME` | [`Edit`] | [`Applied`] |
//! | `PUT project/NAME/stop`, `…/start`, `…/restart` | | [`Applied`] |
//! | `PUT project/NAME/down[?delete_version=N]` | | [`Applied`] |
//! | `DELETE project/NAME?volumes=keep\|trash` | | [`Applied`] |
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_model::Items;

use crate::convert::Domain;

/// Name of the Compose file of a pasted project, and of one from a catalog.
pub const MAIN_FILE: &str = "compose.yaml";

/// The origin of a project's files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum Source {
    /// The record has the only copy.
    #[default]
    Pasted,
    /// Like a pasted project, once it is installed.
    Catalog { index: String, entry: String },
    /// `stead compose up` read the files.
    Directory { path: String },
    /// `repository` is the name under which the repository was added. `url` has no credentials.
    Git { repository: String, url: String, branch: String, commit: String },
}

/// The options of Compose and of the conversion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Settings {
    /// The Compose files, in the order of merging. Empty for the standard names.
    pub compose_files: Vec<String>,
    pub profiles: Vec<String>,
    /// The directory on the node to which relative bind mounts refer.
    pub directory: Option<String>,
    /// Node ID.
    pub node: Option<String>,
    /// The services that `compose up` has deployed. Empty for all.
    pub services: Vec<String>,
    /// Numbers of replicas that override the files, by service.
    pub scale: BTreeMap<String, u32>,
    /// Additional `meta` keys of the job.
    pub meta: BTreeMap<String, String>,
}

/// Everything from which a project's job is derived.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Definition {
    pub source: Source,
    /// The text of each file, by its path from the project's directory. Without a directory, a
    /// relative bind mount of one of these files mounts this text.
    pub files: Items,
    /// The values for interpolation, and the contents of `.env`.
    pub values: Items,
    /// The values of the directory at the last `compose up`. As secret as `values`.
    pub source_values: Items,
    /// Each is `service[:port]=host[/path]`.
    pub domains: Vec<String>,
    /// Each is `[service:]port[-port]`.
    pub public: Vec<String>,
    pub settings: Settings,
}

/// A change to a definition. Whatever it does not name stays.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Edit {
    /// Refuses the change unless this is the current version. Zero requires a new project.
    pub expected_version: Option<u64>,
    /// Starts from this version instead of the current one.
    pub revert_to: Option<u64>,
    pub source: Option<Source>,
    pub set_files: Items,
    pub delete_files: BTreeSet<String>,
    /// Text in the format of `.env`. Its values are set before `set_values`.
    pub dotenv: stead_model::acl::Secret,
    pub set_values: Items,
    pub delete_values: BTreeSet<String>,
    pub source_values: Option<Items>,
    /// The complete new list.
    pub domains: Option<Vec<String>>,
    /// The complete new list.
    pub public: Option<Vec<String>>,
    pub settings: Option<Settings>,
    /// Services to replace even if they are unchanged.
    pub recreate: BTreeSet<String>,
    /// The former counts of the groups that the caller has scaled to zero for this edit.
    pub suspended: BTreeMap<String, i64>,
    pub ignores_docker_data: bool,
    /// The caller has submitted the job, so only the record changes.
    pub is_deployed: bool,
    /// Shown in the list of versions.
    pub note: String,
}

/// An entry of a project's history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Version {
    /// Starts at 1.
    pub number: u64,
    /// Unix seconds.
    pub time: i64,
    /// Name of the user or token.
    pub author: String,
    pub note: String,
}

/// A project in a list. Contains no secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Summary {
    pub namespace: String,
    /// Also the ID of the job.
    pub name: String,
    pub source: Source,
    pub version: Version,
    /// Whether the job is stopped, or does not exist.
    pub is_stopped: bool,
}

/// The support for user namespaces.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UserNamespaces {
    /// Whether a new project gets one without a key in its file.
    pub is_default: bool,
    /// The reason why the node cannot provide one.
    pub obstacle: Option<String>,
}

/// One version of a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct View {
    pub summary: Summary,
    /// Each value is empty without `?reveal=true`.
    pub definition: Definition,
    /// Whether the files are masked, because the caller may not read the project's secrets.
    pub is_redacted: bool,
    /// The known container ports of each service.
    pub services: BTreeMap<String, Vec<u16>>,
    /// The names that the files reference without a default, and that have no value.
    pub missing_values: BTreeSet<String>,
    /// Conditions that need attention, such as a job that was changed apart from its record.
    pub notices: Vec<String>,
}

impl View {
    /// Returns the service and port to which a new domain leads by default: those of the app's
    /// domains, or else its only service. `None` if there are several. The host is not meaningful.
    #[doc(hidden)]
    pub fn usual_destination(&self) -> Option<Domain> {
        let mut all: Vec<Domain> =
            self.definition.domains.iter().filter_map(|it| it.parse().ok()).collect();
        if all.is_empty() {
            let whole = |service: &String| Domain {
                service: service.clone(),
                port: None,
                host: String::new(),
            };
            all.extend(self.services.keys().map(whole));
        }
        // A path leads to a part of the app.
        let has_whole = all.iter().any(|it| !it.host.contains('/'));
        all.retain(|it| !has_whole || !it.host.contains('/'));
        let first = all.first()?;
        all.iter()
            .all(|it| (&it.service, it.port) == (&first.service, first.port))
            .then(|| first.clone())
    }
}

/// An error or a warning.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Problem {
    /// Empty if the problem has no location.
    pub file: String,
    pub line: usize,
    pub column: usize,
    pub message: String,
    pub hint: Option<String>,
}

/// The part of a project that a line of a plan describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    Service,
    File,
    Value,
    Domain,
    PublicPort,
    Volume,
    /// The login in front of a service.
    Login,
}

/// The effect of a line of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    Create,
    Start,
    Update,
    Delete,
    Unchanged,
}

/// A line of a plan. It never contains a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Line {
    pub subject: Subject,
    pub name: String,
    pub effect: Effect,
}

/// An address of a service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Address {
    pub service: String,
    /// A URL, or a description of a port.
    pub address: String,
    pub reachable_from: String,
}

/// The plan of an [`Edit`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Preview {
    /// The current version, for [`Edit::expected_version`].
    pub version: u64,
    /// With an error, the edit cannot be applied.
    pub errors: Vec<Problem>,
    pub warnings: Vec<Problem>,
    pub lines: Vec<Line>,
    pub addresses: Vec<Address>,
    pub node_name: Option<String>,
}

/// The result of a change. The services may still be starting.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Applied {
    pub version: u64,
    /// Empty if the job did not change.
    #[serde(rename = "EvalID")]
    pub eval_id: String,
    pub job_version: u64,
    pub warnings: Vec<Problem>,
}
