//! The state of a name's certificate, for the CLI and the web UI.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_sys::sort::Order as _;

use crate::names;
use crate::stored::{Certificate, Failure, Progress, Source, Stored};

/// Longest time before its expiry at which the operator's certificate gets a warning.
const OWN_WARNING: i64 = 30 * crate::DAY;

stead_sys::text_enum! {
    /// The condition of a name's certificate.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum State {
        /// There is no certificate yet, and no failure.
        Pending = "pending",
        /// There is no certificate, and [`Status::problem`] has the reason.
        Failed = "failed",
        /// The certificate is valid.
        Valid = "valid",
        /// The certificate is valid, but its renewal failed or is up to the operator.
        Expiring = "expiring",
        /// The certificate has expired.
        Expired = "expired",
    }
    /// Returns the name in lower case.
    pub fn as_str;
}

/// The certificate that is served for a name. It holds no secret. Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The condition.
    pub state: State,
    /// The origin, if there is a certificate.
    pub source: Option<Source>,
    /// The issuer's common name, or empty.
    pub issuer: String,
    /// The serial number in hexadecimal, or empty.
    pub serial: String,
    /// The expiry.
    pub not_after: Option<i64>,
    /// The planned renewal.
    pub renew_at: Option<i64>,
    /// The last failure, or a warning about the expiry.
    pub problem: Option<Failure>,
    /// The next order after a failure.
    pub retry_at: Option<i64>,
}

/// An entry of `GET /v1/ingress/certificates`. Times are Unix seconds, or 0 for none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Summary {
    /// The name under which the certificate is stored.
    pub name: String,
    /// All names that it covers.
    pub names: Vec<String>,
    /// A [`State`], or `unused` if no route needs it.
    pub status: String,
    /// A [`Source`], or empty without a certificate.
    pub source: String,
    /// The issuer's common name.
    pub issuer: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// The expiry.
    pub not_after: i64,
    /// The planned renewal, or the next order after a failure.
    pub next_order: i64,
    /// Whether a request to renew it waits for the leader.
    pub requested: bool,
    /// The last failure.
    pub explanation: String,
    /// Its fix.
    pub hint: String,
}

impl Stored {
    /// Lists all certificates, and the names that wait for one.
    pub fn summaries(&self, now: i64) -> Vec<Summary> {
        let waiting = self.progress.values().filter(|progress| {
            progress.unused_since.is_none() && !self.issued.contains_key(&progress.name)
        });
        let waiting = waiting.map(|progress| self.summary(&progress.name, None, now));
        let stored = self.certificates().map(|it| self.summary(&it.name, Some(it), now));
        let mut summaries: Vec<_> = stored.chain(waiting).collect();
        summaries.order_by(|a, b| a.name.cmp(&b.name));
        summaries
    }

    /// Describes `certificate`, which is stored under `name`.
    pub fn summary(&self, name: &str, certificate: Option<&Certificate>, now: i64) -> Summary {
        let status = self.status_with(name, certificate, now);
        let is_unused = status.source != Some(Source::Own)
            && self.progress.get(name).is_some_and(|it| it.unused_since.is_some());
        let next_order = status.retry_at.or(status.renew_at).filter(|_| !is_unused);
        let (explanation, hint) =
            status.problem.map(|it| (it.message, it.hint)).unwrap_or_default();
        Summary {
            name: name.to_owned(),
            names: certificate.map_or_else(|| vec![name.to_owned()], |it| it.pair.names.clone()),
            status: if is_unused { "unused" } else { status.state.as_str() }.to_owned(),
            source: status.source.map(Source::as_str).unwrap_or_default().to_owned(),
            issuer: status.issuer,
            serial: status.serial,
            not_after: status.not_after.unwrap_or(0),
            next_order: next_order.unwrap_or(0),
            requested: self.requests.contains_key(name),
            explanation,
            hint,
        }
    }

    /// Returns the name of the automatic certificate that a route uses for `name`.
    pub fn managed_name(&self, name: &str) -> Option<&str> {
        self.in_use(name).map(|progress| progress.name.as_str())
    }

    fn in_use(&self, name: &str) -> Option<&Progress> {
        let find = |name: &str| self.progress.get(name).filter(|it| it.unused_since.is_none());
        find(name).or_else(|| find(&format!("*.{}", names::parent(name)?)))
    }

    /// Returns the status of the certificate that a client gets for `name`.
    pub fn status(&self, name: &str, now: i64) -> Status {
        let served = self.served(now);
        let exact = served.iter().find(|it| it.pair.names.iter().any(|covered| covered == name));
        let certificate = exact.or_else(|| served.iter().find(|it| it.covers(name))).copied();
        self.status_with(name, certificate, now)
    }

    /// Returns the status of `certificate`, which is for `name`.
    pub fn status_with(&self, name: &str, certificate: Option<&Certificate>, now: i64) -> Status {
        let progress = match certificate {
            Some(certificate) if certificate.source == Source::Own => None,
            Some(certificate) => {
                self.in_use(&certificate.name).filter(|it| it.name == certificate.name)
            }
            None => self.in_use(name),
        };
        let own = certificate.filter(|certificate| certificate.source == Source::Own);
        let failure = progress.and_then(|progress| progress.failure.clone());
        let retry_at = progress.map(|progress| progress.retry_at.max(progress.blocked_until));
        let retry_at = retry_at.filter(|at| *at > now && failure.is_some());
        let problem = failure.or_else(|| expiry_warning(own?, now));
        let state = match (certificate, &problem) {
            (None, None) => State::Pending,
            (None, Some(_)) => State::Failed,
            (Some(certificate), _) if certificate.not_after <= now => State::Expired,
            (Some(_), Some(_)) => State::Expiring,
            (Some(_), None) => State::Valid,
        };
        Status {
            state,
            source: certificate.map(|it| it.source),
            issuer: certificate.map(|it| it.issuer.clone()).unwrap_or_default(),
            serial: certificate.map(|it| it.serial.clone()).unwrap_or_default(),
            not_after: certificate.map(|it| it.not_after),
            renew_at: certificate.filter(|_| own.is_none()).map(|it| self.renewal_time(it)),
            problem,
            retry_at,
        }
    }
}

/// Returns the time from which the operator's certificate gets a warning.
pub(crate) fn warning_time(certificate: &Certificate) -> i64 {
    certificate.default_renewal().max(certificate.not_after - OWN_WARNING)
}

pub(crate) fn expiry_warning(certificate: &Certificate, now: i64) -> Option<Failure> {
    let verb = if certificate.not_after <= now { "expired" } else { "expires" };
    (now >= warning_time(certificate)).then(|| Failure {
        message: format!(
            "the certificate {verb} at {}, and stead cannot renew it",
            format_time(certificate.not_after)
        ),
        hint: "add a new certificate with `stead ingress cert add`, or delete this one to get an \
               automatic certificate"
            .to_owned(),
    })
}

/// Formats Unix seconds as `2027-01-31 14:05 UTC`.
pub fn format_time(seconds: i64) -> String {
    time::OffsetDateTime::from_unix_timestamp(seconds).map_or_else(
        |_| seconds.to_string(),
        |at| format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute()),
    )
}
