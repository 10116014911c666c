//! The clients that reach each address of a job. Internal, with no stable API.
//!
//! Pure: no I/O, clock or randomness.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::{IngressReport, IngressStatus};

/// The clients of an address, from the fewest to the most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Audience {
    NotServed,
    /// Clients with a login, a password or a certificate.
    Login,
    /// Clients with certain addresses.
    Private,
    Public,
    /// Another proxy decides.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Audience {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotServed => "not served",
            Self::Login => "login",
            Self::Private => "private",
            Self::Public => "public",
            Self::Unknown => "other proxy",
        }
    }
}

/// A URL or a port of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Address {
    pub namespace: String,
    #[serde(rename = "JobID")]
    pub job_id: String,
    pub service: String,
    /// A URL, the rule of a route that has none, or `port` and a number.
    pub address: String,
    pub audience: Audience,
    /// The clients in words, or the reason why the address is not served.
    pub detail: String,
}

impl Address {
    pub fn describe(&self) -> String {
        format!("{}: {}", self.audience.as_str(), self.detail)
    }
}

/// An address after a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Planned {
    pub after: Address,
    /// `None` for a new address.
    pub before: Option<Address>,
}

impl Planned {
    /// Pairs the addresses of two versions of a job.
    pub fn compare(old: &[Address], new: &[Address]) -> Vec<Self> {
        let find = |all: &[Address], one: &Address| {
            all.iter().filter(|it| it.address == one.address).min_by_key(|it| *it != one).cloned()
        };
        let kept = new.iter().map(|it| Self { after: it.clone(), before: find(old, it) });
        let removed = old.iter().filter(|it| find(new, it).is_none()).map(|it| {
            let (audience, detail) = (Audience::NotServed, "it is removed".to_owned());
            Self { after: Address { audience, detail, ..it.clone() }, before: Some(it.clone()) }
        });
        kept.chain(removed).collect()
    }

    pub fn is_changed(&self) -> bool {
        self.before.as_ref() != Some(&self.after)
    }

    /// Describes the clients, and those that it had before.
    pub fn describe(&self) -> String {
        let (after, text) = (&self.after, self.after.describe());
        match &self.before {
            Some(it) if it.audience != after.audience => {
                format!("{text} (was {})", it.audience.as_str())
            }
            Some(it) if it.detail != after.detail => format!("{text} (was {})", it.detail),
            Some(it) if it.service != after.service => {
                format!("{text} (leads to {}, and no longer to {})", after.service, it.service)
            }
            _ => text,
        }
    }
}

/// The whole response of `GET /v1/ingress/status`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AccessReport {
    #[serde(flatten)]
    pub report: IngressReport,
    /// Empty from an agent of 0.4.0 or earlier.
    pub access: Vec<Address>,
    /// The server whose `ingress` settings the other hosts get. Empty until it has stored them.
    pub settings_source: String,
}

impl AccessReport {
    pub fn of_job<'a>(
        &'a self,
        namespace: &'a str,
        id: &'a str,
    ) -> impl Iterator<Item = &'a Address> {
        self.access.iter().filter(move |it| it.namespace == namespace && it.job_id == id)
    }
}

impl Deref for AccessReport {
    type Target = IngressStatus;

    fn deref(&self) -> &IngressStatus {
        &self.report.status
    }
}
