//! The routes that change an app, and their bodies. Each takes `?job=` and `?namespace=`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stead_api_client::routes;
use stead_compose::access::Login;
use stead_compose::deploy::Derived;
use stead_compose::record::{Applied, Edit, Preview};
use stead_view::access::Planned;

use crate::risk::{Consent, Origin, Risk};
use crate::store::StoreLine;

routes! {
    plan_change() = PUT "changes/plan" -> Plan;
    start_change() = PUT "changes" -> Started;
    prepare_run() = PUT "changes/snapshot" -> Started;
    changes() = GET "changes" -> Vec<Progress>;
    history() = GET "changes/history" -> Vec<Event>;
    holds() = GET "changes/holds" -> Vec<crate::hold::Hold>;
}

/// The body of [`plan_change`] and [`start_change`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Request {
    pub edit: Edit,
    /// The job that `compose up` has derived from a directory, which the leader cannot read.
    pub derived: Option<Derived>,
    /// Replaces the edit with a job file, as the body of a `PUT /v1/jobs`.
    pub registration: Option<Value>,
    /// Replaces the edit, apart from its expected version.
    pub undo: Option<Undo>,
    /// Switches a login, without a change of the files.
    pub login: Option<Login>,
    pub consent: Consent,
    /// Whether new code stays after its failure.
    pub keeps_failure: bool,
    /// The least time that new code gets to pass its health checks, unless it crashes.
    pub wait_seconds: u32,
}

/// The body of [`prepare_run`], which takes a snapshot if this code is new for the app.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RunRequest {
    pub service: String,
    /// The keys of the task's `config` that select its code, as the app's files define them.
    pub config: Map<String, Value>,
}

/// A return to an earlier state.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Undo {
    /// An [`Event::target`], or `@` and a time in Unix seconds. Empty for the last change.
    pub to: String,
    /// Returns only the definition.
    pub keeps_data: bool,
    /// Also returns the domains, public ports and logins.
    pub has_old_access: bool,
}

/// The effects of a request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plan {
    pub risks: Vec<Risk>,
    pub preview: Preview,
    /// The services that start with another image, commit or command, or for the first time.
    pub new_code: BTreeSet<String>,
    /// The names of the data that gets a snapshot, or that an undo replaces.
    pub data: BTreeSet<String>,
    /// The effect on each volume and host path.
    pub stores: Vec<StoreLine>,
    /// Each address of the app, with its clients.
    pub access: Vec<Planned>,
    /// The state to which an undo returns. For a backup, the rest of the plan is empty, and the
    /// caller continues with the restore of the job.
    pub target: Option<Event>,
    /// The services whose containers are replaced or restarted, also only for a snapshot.
    pub restarts: BTreeSet<String>,
    /// The services that were failing before, and that the change does not replace.
    pub broken: BTreeSet<String>,
    /// The effects that have no line and need no action, such as the privileges of a new app.
    pub notes: Vec<String>,
}

impl Plan {
    /// Describes the effect on a service that is updated or unchanged.
    pub fn effect_on(&self, service: &str, is_updated: bool) -> &'static str {
        match (is_updated, self.restarts.contains(service)) {
            _ if self.new_code.contains(service) => "update, restarts with new code",
            (true, true) => "update, restarts",
            (true, false) => "update, no restart",
            (false, true) => "unchanged, restarts",
            (false, false) => "unchanged",
        }
    }
}

/// The response of [`start_change`]. The change continues without the connection.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Started {
    pub plan: Plan,
    pub progress: Progress,
}

/// The state of a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    #[default]
    Running,
    /// The job is registered. Unless [`Progress::is_judged`], its services may still be starting.
    Applied,
    /// A risk needs a confirmation. Nothing was changed.
    Held,
    /// A step before the deployment has failed. Nothing was changed.
    Refused,
    /// The new version has failed, and the previous one is back.
    RolledBack,
    /// The new version has failed, and stays.
    Failed,
    /// The rollback has failed, and the job is stopped.
    Abandoned,
    /// The job was changed or stopped before the verdict.
    Superseded,
}

/// A change that runs or has ended. [`changes`] lists the latest ones, newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Progress {
    /// Empty for a change that needed no operation, which is not listed.
    #[serde(rename = "ID")]
    pub id: String,
    pub origin: Origin,
    pub status: Status,
    /// The current phase, or else the result.
    pub text: String,
    /// Unix nanoseconds.
    pub started: i64,
    /// Set once the new job is registered.
    pub applied: Option<Applied>,
    /// Whether the change ends only after a verdict on the new code.
    pub is_judged: bool,
    /// Set if a rollback has left the data as it is.
    pub offer: Option<Offer>,
    /// Whether the previous version has failed after a rollback too.
    pub is_down: bool,
}

/// The undo that returns the data after a rollback.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Offer {
    /// The value of [`Undo::to`].
    pub version: u64,
    /// The time from which writes would go, in Unix seconds.
    pub time: i64,
}

/// A line of an app's history. [`history`] lists them, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Event {
    /// `None` for a backup, and for the change of a variable.
    pub version: Option<u64>,
    /// Empty for a version.
    pub backup: String,
    /// Unix seconds.
    pub time: i64,
    pub author: String,
    pub cause: String,
    /// The time of the data to which an undo can return, in Unix seconds.
    pub data_time: Option<i64>,
    pub has_failed: bool,
}

impl Event {
    /// Returns the value of [`Undo::to`] that selects this line.
    pub fn target(&self) -> String {
        self.version.map_or_else(|| self.backup.clone(), |number| number.to_string())
    }
}
