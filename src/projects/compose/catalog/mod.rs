//! The header of a catalog entry, and the requests and responses of the catalog's routes.
//!
//! | route after `/v1/` | request | response |
//! |---|---|---|
//! | `GET apps?q=WORDS` | | [`Found`] |
//! | `GET app?id=[INDEX/]ID` | | [`Details`] |
//! | `PUT app/plan` | [`Install`] | [`Review`] |
//! | `PUT app/install` | [`Install`] | [`Applied`](crate::record::Applied) |
//! | `GET apps/indexes` | | A list of [`IndexStatus`] |
//! | `PUT apps/index/NAME` | [`IndexSource`] | [`IndexStatus`] |
//! | `PUT apps/index/NAME/refresh` | | [`IndexStatus`] |
//! | `DELETE apps/index/NAME` | | |
//!
//! Pure: no I/O, clock or randomness.

mod domain;
mod header;

use serde::{Deserialize, Serialize};
use stead_model::Items;

pub use self::domain::follow_domain;
pub use self::header::{HEADER_KEY, Header, Input, UpdateRanges};
pub(crate) use self::header::{apply, keep_login};
use crate::record::Preview;

/// Name of the index whose entries are part of the binary.
pub const BUILT_IN: &str = "stead";
/// The value that has the app's host name.
pub const DOMAIN_VALUE: &str = "APP_DOMAIN";
/// The value that turns the login in front of the app on or off.
pub const LOGIN_VALUE: &str = "APP_LOGIN";

/// The value that lists, with commas, the services of a project from git that have a login.
#[doc(hidden)]
pub const GIT_LOGINS_VALUE: &str = "STEAD_LOGIN_SERVICES";
/// The input that decides whether backups include the app's media libraries.
pub const MEDIA_VALUE: &str = "BACK_UP_MEDIA";
/// The key of a project or a service that puts a login in front of its routes.
pub const LOGIN_KEY: &str = "x-stead-login";

/// An entry in a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Listing {
    pub index: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub description: String,
    pub tags: Vec<String>,
    /// URL of the app's own documentation.
    pub documentation: String,
}

impl Listing {
    /// Returns `[INDEX/]ID`.
    pub fn reference(&self) -> String {
        if self.index == BUILT_IN { self.id.clone() } else { format!("{}/{}", self.index, self.id) }
    }

    /// Returns the default name of the project.
    pub fn project_name(&self) -> String {
        self.id.to_ascii_lowercase().replace(['.', '_'], "-")
    }
}

/// The result of a search, best matches first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Found {
    pub apps: Vec<Listing>,
    /// The errors of the indexes that were not searched.
    pub errors: Vec<String>,
}

/// An entry, with everything that its form needs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Details {
    pub listing: Listing,
    pub compose: String,
    pub inputs: Vec<Input>,
    pub needs_domain: bool,
    /// The reason why the login in front of the app is on by default. Empty if it is off.
    pub login_reason: String,
    pub notes: String,
}

/// The choices for an installation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Install {
    /// `[INDEX/]ID`.
    pub app: String,
    /// Name of the new project.
    pub name: String,
    pub domain: String,
    /// The inputs. They can also replace generated values.
    pub values: Items,
    /// Whether visitors need a login. `None` is the entry's default.
    pub login: Option<bool>,
    /// Node ID.
    pub node: Option<String>,
    /// The [`Review::digest`] that the user has accepted.
    pub accept: String,
}

stead_sys::text_enum! {
    /// The kind of a [`Risk`].
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    #[non_exhaustive]
    pub enum RiskKind {
        HostPath = "Host path",
        DockerSocket = "Docker socket",
        Privilege = "Privilege",
        SharedVolume = "Shared volume",
        SharedNetwork = "Shared network",
        PublicPort = "Public port",
        PrivatePort = "Private port",
        Route = "Further route",
        NoLogin = "No login",
        NoBackup = "No backup",
    }
    pub fn label;
}

/// Access that an entry requests beyond its own containers, volumes and domain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Risk {
    pub kind: RiskKind,
    /// Empty for the whole project.
    pub service: String,
    /// One line of printable text.
    pub detail: String,
}

/// The plan of an [`Install`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Review {
    pub images: Vec<String>,
    pub risks: Vec<Risk>,
    /// Identifies the entry's files, the images and the risks. Empty if nothing needs acceptance.
    pub digest: String,
    pub preview: Preview,
}

/// The location of an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IndexSource {
    #[serde(rename = "URL")]
    pub url: String,
    /// Implied by a branch, and by a URL that ends in `.git`.
    pub is_git: bool,
    /// Empty for the default branch.
    pub branch: String,
}

/// An added index.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IndexStatus {
    pub name: String,
    pub source: IndexSource,
    pub apps: usize,
    /// Time of the last download, in Unix seconds.
    pub fetched: i64,
    /// The errors of the entries that were left out.
    pub skipped: Vec<String>,
    /// The error of the last download, if it failed.
    pub error: String,
}
