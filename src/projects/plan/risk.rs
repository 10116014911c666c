//! The risks of a change, and the decision whether it proceeds.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The source of a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// `compose up`, and the import from Docker.
    Up,
    /// The editor, the `project` commands and the catalog.
    #[default]
    Edit,
    Commit,
    Update,
    Undo,
    /// A restore from a backup or from the trash.
    Restore,
    /// `job run` and `job revert`.
    JobFile,
    /// `operator snapshot restore`.
    StateSnapshot,
}

/// A way in which a change can do harm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// More people can reach a service.
    Opens,
    /// Data is no longer mounted.
    DetachesData,
    /// A replaced container has data outside its volumes.
    DiscardsFiles,
    /// Newer code has written the data.
    OlderCode,
    /// Another app uses data that the change needs to replace.
    SharedData,
    /// The change gets no complete snapshot.
    NoWayBack,
    /// A service gets more access to the host.
    NewRights,
}

/// One risk. It contains no value of the app.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Risk {
    pub kind: Kind,
    /// The service or the data. It is the same in every plan of one change.
    pub subject: String,
    pub message: String,
    /// The way to avoid the risk.
    pub hint: String,
}

impl Risk {
    pub fn new(kind: Kind, subject: &str, message: String, hint: &str) -> Self {
        Self { kind, subject: subject.to_owned(), message, hint: hint.to_owned() }
    }

    /// Returns the name by which a request confirms this risk.
    pub fn id(&self) -> String {
        format!("{:?}:{}", self.kind, self.subject)
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; hint: {}", self.message, self.hint)
    }
}

/// The risks that the author of a change accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consent {
    /// The author cannot be asked.
    #[default]
    Absent,
    /// A person has confirmed the risks with these IDs, and would be asked about others.
    Given(BTreeSet<String>),
    All,
}

/// The result of [`decide`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Proceed,
    /// The change proceeds, and an alert names its risks.
    Alert,
    Hold,
}

/// An app's choice about changes whose risks are not confirmed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Caution {
    /// The running job's `stead_hold_risks`.
    pub setting: Option<bool>,
    /// Whether a release after 0.3.0 has created the project or the repository.
    pub is_new: bool,
    /// See [`crate::version::Version::keeps_access`].
    pub keeps_access: bool,
}

/// Decides whether a change with these risks proceeds.
pub fn decide(origin: Origin, risks: &[Risk], consent: &Consent, caution: Caution) -> Decision {
    let is_held = match (consent, origin) {
        _ if risks.is_empty() => return Decision::Proceed,
        (Consent::All, _) => return Decision::Proceed,
        (Consent::Given(ids), _) if risks.iter().all(|it| ids.contains(&it.id())) => {
            return Decision::Proceed;
        }
        (Consent::Given(_), _) => true,
        _ if caution.keeps_access && risks.iter().any(|it| it.kind == Kind::Opens) => true,
        // No release has updated an app without its snapshot.
        (_, Origin::Update) if risks.iter().any(|it| it.kind == Kind::NoWayBack) => true,
        (_, Origin::Commit | Origin::Update) => caution.setting.unwrap_or(caution.is_new),
        (_, Origin::Up | Origin::Edit | Origin::Undo | Origin::JobFile) => {
            caution.setting == Some(true)
        }
        // These show their risks in their own plan.
        (_, Origin::Restore | Origin::StateSnapshot) => false,
    };
    if is_held { Decision::Hold } else { Decision::Alert }
}
