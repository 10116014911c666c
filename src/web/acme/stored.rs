//! The records that the certificate manager stores as encrypted variables.
//!
//! | Path | Record | Written by |
//! |---|---|---|
//! | `certs/issued/<id>` | [`Certificate`] from ACME or the local CA | the manager |
//! | `certs/own/<id>` | [`Certificate`] of the operator | the API |
//! | `certs/progress/<id>` | [`Progress`] | the manager |
//! | `certs/challenge/<id>` | [`Pending`] | the manager |
//! | `certs/request/<id>` | [`Request`] | the API; the manager deletes it |
//! | `leader/…` | Accounts and the local CA, which nodes do not need | the manager |
//!
//! A path cannot hold a dot, so `<id>` is a hash of the name. Each variable has one item, in JSON.
//! Times are Unix seconds.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use stead_routes::acme_settings::ChallengeKind;
use stead_routes::table::{Challenge, KeyPair};
use stead_sys::sort::Order as _;

/// The items of a variable.
pub type Items = BTreeMap<String, String>;

/// Prefix of the variables that nodes need.
pub const NODE_PREFIX: &str = "certs/";
/// Prefix of the variables that only servers need.
pub const SERVER_PREFIX: &str = "leader/";
const ITEM: &str = "json";
const MAX_MESSAGE_CHARS: usize = 800;

/// A value that is stored as one variable.
pub trait Record: Serialize + DeserializeOwned {
    /// The common start of the paths.
    const PREFIX: &'static str;

    /// Returns the name that distinguishes the record from others of its type.
    fn name(&self) -> &str;

    /// Returns the path of the record called `name`.
    fn path_of(name: &str) -> String {
        format!("{}{}", Self::PREFIX, digest(name))
    }

    /// Returns the variable's path and items.
    fn encode(&self) -> (String, Items) {
        // The records have only string keys, so encoding cannot fail.
        let json = serde_json::to_string(self).unwrap_or_default();
        (Self::path_of(self.name()), Items::from([(ITEM.to_owned(), json)]))
    }
}

/// Returns a short hash that is valid in a path.
pub(crate) fn digest(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(&Sha256::digest(text)[..18])
}

macro_rules! record {
    ($type:ty, $prefix:literal, $field:ident) => {
        impl Record for $type {
            const PREFIX: &'static str = $prefix;

            fn name(&self) -> &str {
                &self.$field
            }
        }
    };
}

record!(Certificate, "certs/issued/", name);
record!(Progress, "certs/progress/", name);
record!(Pending, "certs/challenge/", name);
record!(Request, "certs/request/", name);
record!(Account, "leader/account/", directory);
record!(LocalCa, "leader/local-ca/", name);

stead_sys::text_enum! {
    /// The origin of a certificate.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Source {
        /// An ACME CA.
        Acme = "acme",
        /// The cluster's local CA.
        Local = "local",
        /// The operator.
        Own = "own",
    }
    /// Returns `acme`, `local` or `own`.
    pub fn as_str;
}

/// A certificate with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The name that it is stored under: the first that it covers.
    pub name: String,
    /// The names, the chain and the key.
    pub pair: KeyPair,
    /// Its origin.
    pub source: Source,
    /// URL of the ACME directory, or empty.
    #[serde(default)]
    pub directory: String,
    /// The issuer's common name.
    pub issuer: String,
    /// The serial number, in hexadecimal.
    pub serial: String,
    /// Start of the validity period.
    pub not_before: i64,
    /// End of the validity period.
    pub not_after: i64,
}

impl Certificate {
    /// Returns whether the certificate has the name, or a wildcard for it.
    pub fn covers(&self, name: &str) -> bool {
        self.pair.names.iter().any(|pattern| crate::names::covers(pattern, name))
    }

    /// Returns the time of renewal if the CA suggests none: when a third of the lifetime is left,
    /// or half of a lifetime under 10 days.
    pub fn default_renewal(&self) -> i64 {
        let lifetime = self.not_after - self.not_before;
        self.not_after - lifetime / if lifetime < 10 * crate::DAY { 2 } else { 3 }
    }
}

/// A certificate that the operator added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Own(pub Certificate);

impl Record for Own {
    const PREFIX: &'static str = "certs/own/";

    fn name(&self) -> &str {
        &self.0.name
    }
}

/// The reason why a name has no current certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The cause, as one line.
    pub message: String,
    /// The fix, as one line.
    pub hint: String,
}

impl Failure {
    /// Builds a failure. The message may quote another server, so it is escaped and shortened.
    pub(crate) fn new(message: impl AsRef<str>, hint: impl Into<String>) -> Self {
        let message = stead_sys::text::escape_controls(message.as_ref(), &[]);
        Self { message: message.chars().take(MAX_MESSAGE_CHARS).collect(), hint: hint.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; hint: {}", self.message, self.hint)
    }
}

/// The state of the orders for one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The name.
    pub name: String,
    /// URL of the CA's directory, to which the other fields refer.
    pub directory: String,
    /// Namespace of the job that the orders count against.
    pub namespace: String,
    /// ID of that job.
    pub job: String,
    /// Attempts since the last success. Each is counted before its first order is placed.
    pub attempts: u32,
    /// Earliest time of the next order.
    pub retry_at: i64,
    /// The CA's `Retry-After`, which nothing overrides.
    pub blocked_until: i64,
    /// The cause of the last failure, or of the wait.
    pub failure: Option<Failure>,
    /// The challenge that last succeeded, which the next order tries first.
    pub challenge: Option<ChallengeKind>,
    /// Hash of the settings, ports and addresses at the last order. A change ends the backoff.
    pub conditions: String,
    /// Times of the recent orders.
    pub orders: Vec<i64>,
    /// Time at which the name got its first certificate.
    pub first_issued_at: Option<i64>,
    /// The CA's suggestion for the current certificate.
    pub renewal: Option<Renewal>,
    /// Whether the operator requested a new certificate.
    pub is_forced: bool,
    /// The time since which no route has needed the name.
    pub unused_since: Option<i64>,
}

/// A time of renewal within the window that the CA suggests (ARI).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// Serial number of the certificate.
    pub serial: String,
    /// The time.
    pub at: i64,
}

/// A challenge that is being validated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// The name of the order.
    pub name: String,
    /// The proof of control.
    pub proof: Proof,
}

/// The response to a challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// A response that every node serves.
    Served(Challenge),
    /// A TXT record, which is stored so that the next leader can remove it.
    Txt {
        /// The record's name.
        record: String,
        /// The record's text.
        value: String,
    },
}

/// The operator's request to renew a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The certificate's name.
    pub name: String,
    /// Whether to fetch the CA's suggestion, and renew only if that is due.
    pub if_due: bool,
}

/// An ACME account.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// URL of the CA's directory.
    pub directory: String,
    /// The contact address that the CA has.
    pub email: Option<String>,
    /// The account's URL and key, as JSON.
    pub credentials: String,
}

stead_sys::redacted_debug!(Account, directory);

/// The local CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalCa {
    /// Always `root`.
    pub name: String,
    /// The root certificate and its key.
    pub pair: KeyPair,
}

/// All records, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored {
    /// Certificates from ACME or the local CA.
    pub issued: BTreeMap<String, Certificate>,
    /// The operator's certificates.
    pub own: BTreeMap<String, Own>,
    /// The state of each managed name.
    pub progress: BTreeMap<String, Progress>,
    /// Challenges that are being validated.
    pub pending: BTreeMap<String, Pending>,
    /// Requests that the manager has not yet processed.
    pub requests: BTreeMap<String, Request>,
    /// Accounts, by directory.
    pub accounts: BTreeMap<String, Account>,
    /// The local CA, once it exists.
    pub local_ca: BTreeMap<String, LocalCa>,
}

impl Stored {
    /// Decodes variables from their paths and items. Unknown and unreadable ones are skipped.
    pub fn read<'a>(variables: impl IntoIterator<Item = (&'a str, &'a Items)>) -> Self {
        fn add<R: Record>(records: &mut BTreeMap<String, R>, path: &str, json: &str) {
            if path.starts_with(R::PREFIX)
                && let Ok(record) = stead_sys::json::from_str::<R>(json)
            {
                records.insert(record.name().to_owned(), record);
            }
        }
        let mut stored = Self::default();
        for (path, items) in variables {
            let Some(json) = items.get(ITEM) else { continue };
            add(&mut stored.issued, path, json);
            add(&mut stored.own, path, json);
            add(&mut stored.progress, path, json);
            add(&mut stored.pending, path, json);
            add(&mut stored.requests, path, json);
            add(&mut stored.accounts, path, json);
            add(&mut stored.local_ca, path, json);
        }
        stored
    }

    /// Returns the certificates for a table, in order of preference. A certificate is left out if
    /// the operator's replace it, or if it has expired and a valid one has its names.
    pub fn key_pairs(&self, now: i64) -> Vec<KeyPair> {
        self.served(now).into_iter().map(|certificate| certificate.pair.clone()).collect()
    }

    /// Returns the challenges for a table.
    pub fn challenges(&self) -> Vec<Challenge> {
        let served = self.pending.values().filter_map(|pending| match &pending.proof {
            Proof::Served(challenge) => Some(challenge.clone()),
            Proof::Txt { .. } => None,
        });
        served.collect()
    }

    /// Returns the operator's certificates, then the issued ones.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.own.values().map(|own| &own.0).chain(self.issued.values())
    }

    pub(crate) fn served(&self, now: i64) -> Vec<&Certificate> {
        let valid: Vec<_> = self.certificates().filter(|it| it.not_after > now).collect();
        let own = &valid[..valid.partition_point(|it| it.source == Source::Own)];
        let is_replaced = |certificate: &Certificate| {
            let others = match certificate.source {
                _ if certificate.not_after <= now => &valid[..],
                Source::Acme | Source::Local => own,
                Source::Own => &[],
            };
            certificate.pair.names.iter().all(|name| others.iter().any(|it| it.covers(name)))
        };
        let mut served: Vec<_> = self.certificates().filter(|it| !is_replaced(it)).collect();
        // A renewed certificate may list its names in another order, and then has another record.
        served.order_by_key(|it| {
            let own_expiry = (it.source == Source::Own).then_some(it.not_after);
            (it.not_after <= now, Reverse(own_expiry))
        });
        served
    }

    /// Returns the time at which an issued certificate is renewed.
    pub fn renewal_time(&self, certificate: &Certificate) -> i64 {
        let renewal = self.progress.get(&certificate.name).and_then(|it| it.renewal.as_ref());
        let suggested = renewal.filter(|renewal| renewal.serial == certificate.serial);
        suggested.map_or_else(|| certificate.default_renewal(), |renewal| renewal.at)
    }
}
