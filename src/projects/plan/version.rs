//! One state of an app, as a change installs it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_compose::access::Access;
use stead_compose::record::Definition;
use stead_model::job::JobSubmission;
use stead_model::{Items, Job};

use crate::point::Image;

/// A job that has passed admission, with all that a project stores beside it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Version {
    pub job: Job,
    pub submission: Option<JobSubmission>,
    pub images: Vec<Image>,
    /// `None` for a job that is no project.
    pub definition: Option<Definition>,
    /// The project's record of access. `None` leaves it as it is.
    pub access: Option<Access>,
    /// The variables to write, by path. `None` deletes one.
    pub variables: BTreeMap<String, Option<Items>>,
    /// Whether the job has access settings that an undo or a restore has kept, and that its files may
    /// lack. A later change must not drop them without a confirmation.
    pub keeps_access: bool,
    pub author: String,
    pub note: String,
}
