//! Turns the errors of an order into a cause and a fix.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use stead_routes::acme_settings::ChallengeKind;
use stead_sys::escape::ShellQuoted;

use crate::challenges::{self, Findings, is_public, list, own_address};
use crate::status::format_time;
use crate::stored::Failure;

/// Failure of one order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OrderError {
    /// The CA failed to validate the challenge.
    Invalid(Problem),
    /// The CA rejected a request.
    Rejected(Problem),
    /// The CA requests a retry delay.
    Throttled { until: i64, detail: String },
    /// The CA could not be reached, or its response is not ACME.
    Unreachable(String),
    /// The CA, or a proxy in front of it, returned a server error without a problem document.
    Unavailable(String),
    /// The challenge could not be set up, so nothing was validated.
    Setup(Failure),
}

/// An ACME problem document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Problem {
    /// The last part of the type, such as `caa`.
    pub(crate) kind: String,
    pub(crate) detail: String,
}

impl OrderError {
    /// Returns whether another challenge may succeed.
    pub(crate) fn depends_on_challenge(&self) -> bool {
        match self {
            Self::Invalid(problem) => problem.kind != "caa",
            Self::Setup(_) => true,
            Self::Rejected(_)
            | Self::Throttled { .. }
            | Self::Unreachable(_)
            | Self::Unavailable(_) => false,
        }
    }

    /// Returns whether the CA does not count the failure against the name.
    pub(crate) fn is_harmless(&self) -> bool {
        match self {
            Self::Rejected(problem) => matches!(&*problem.kind, "serverInternal" | "badNonce"),
            Self::Invalid(_) => false,
            Self::Throttled { .. }
            | Self::Unreachable(_)
            | Self::Unavailable(_)
            | Self::Setup(_) => true,
        }
    }

    pub(crate) fn explain(&self, name: &str, kind: ChallengeKind, findings: &Findings) -> Failure {
        match self {
            Self::Invalid(problem) | Self::Rejected(problem) if problem.kind == "caa" => {
                Failure::new(
                    format!(
                        "a CAA record forbids this CA to issue for the name; {}",
                        quote(problem)
                    ),
                    "add a CAA record for the CA, such as `0 issue \"letsencrypt.org\"`",
                )
            }
            Self::Invalid(problem) => {
                let Failure { message, hint } = invalid(name, kind, problem, findings);
                Failure::new(format!("{message}; {}", quote(problem)), hint)
            }
            Self::Rejected(problem) => rejected(name, problem),
            Self::Throttled { until, detail } => Failure::new(
                format!("the CA's rate limit applies until {}: {detail}", format_time(*until)),
                "wait; stead orders again at that time",
            ),
            Self::Unreachable(cause) => Failure::new(
                format!("failed to reach the CA: {cause}"),
                "check the leader's connection to the CA, and `directory` and `ca_file` in \
                 `ingress.acme`",
            ),
            Self::Unavailable(status) => Failure::new(
                format!("the CA has a temporary fault: it returned {status}"),
                "wait; stead retries",
            ),
            Self::Setup(failure) => failure.clone(),
        }
    }
}

fn quote(problem: &Problem) -> String {
    format!("the CA reports: {}", problem.detail)
}

fn rejected(name: &str, problem: &Problem) -> Failure {
    let (cause, hint) = match problem.kind.as_str() {
        "malformed" | "rejectedIdentifier" if name.contains('_') => {
            ("the CA does not issue certificates for a name with `_`", "use `-` in the host name")
        }
        "rejectedIdentifier" | "unsupportedIdentifier" => (
            "the CA does not issue certificates for this name",
            "use a name that you own, or list the domain in `ingress.acme.local_domains`",
        ),
        "externalAccountRequired" => (
            "the CA requires external account binding",
            "set `eab_key_id` and `eab_hmac_key` in `ingress.acme`",
        ),
        "invalidContact" | "unsupportedContact" => {
            ("the CA rejects the contact address", "correct or remove `ingress.acme.email`")
        }
        "invalidProfile" => {
            ("the CA does not offer the profile", "correct or remove `ingress.acme.profile`")
        }
        "serverInternal" | "badNonce" => ("the CA has a temporary fault", "wait; stead retries"),
        _ => ("the CA rejected the order", "check `ingress.acme` in the agent configuration"),
    };
    Failure::new(format!("{cause}; {}", quote(problem)), hint)
}

fn invalid(name: &str, kind: ChallengeKind, problem: &Problem, findings: &Findings) -> Failure {
    let retry = format!("then run `stead ingress cert renew {}`", ShellQuoted(name));
    let port = match kind {
        ChallengeKind::Dns => {
            return Failure::new(
                format!("the CA did not find the TXT record at {}", findings.record),
                format!("check that the zone's NS records name the configured provider, {retry}"),
            );
        }
        ChallengeKind::Http => 80,
        ChallengeKind::TlsAlpn => 443,
    };
    let own = &findings.listeners.addresses;
    let resolved = findings.addresses.as_ref().map(|addresses| &addresses.all);
    match resolved {
        Some(all) if all.is_empty() => return challenges::no_address(name, &findings.listeners),
        Some(all) if problem.kind == "dns" && !all.iter().copied().any(is_public) => {
            return challenges::private_address(all);
        }
        _ if problem.kind == "dns" => {
            let hint = format!("check the name's public records, name servers and DNSSEC, {retry}");
            return Failure::new("the CA failed to resolve the name", hint);
        }
        _ => {}
    }
    if let Some(failure) = crate::front::failure(&problem.detail, &retry) {
        return failure;
    }
    let is_closed = problem.kind == "connection" || problem.detail.starts_with("Failed to connect");
    // An address may be the cluster's if no public address of its family is known, as behind NAT.
    let may_be_own = |address: &IpAddr| {
        is_closed
            && is_public(*address)
            && !own.iter().any(|it| is_public(*it) && it.is_ipv4() == address.is_ipv4())
    };
    let foreign =
        list(resolved.into_iter().flatten().filter(|it| !own.contains(*it) && !may_be_own(it)));
    if !foreign.is_empty() && !own.is_empty() {
        let through_proxy = if kind == ChallengeKind::Http {
            "let it forward `/.well-known/acme-challenge/`"
        } else {
            "use `http-01`"
        };
        Failure::new(
            format!("the name resolves to another address ({foreign})"),
            format!(
                "point all A and AAAA records at {}, or forward port {port} from that address; if \
                 that is a CDN or tunnel, {through_proxy}, or add a DNS provider for the zone",
                own_address(&findings.listeners)
            ),
        )
    } else if is_closed {
        let at = resolved.map(|all| format!(" at {}", list(all))).unwrap_or_default();
        Failure::new(
            format!("port {port} is not reachable{at}"),
            format!(
                "open the port in the provider's firewall or forward it on the router, {retry}"
            ),
        )
    } else {
        Failure::new(
            format!("another server answers on port {port}"),
            format!("forward the port to the ingress, or add a DNS provider for the zone, {retry}"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::challenges::{Addresses, Listeners};

    #[test]
    fn a_rejected_order_blames_the_name_or_the_settings() {
        for (name, kind, expected) in [
            ("a_b.example.com", "malformed", "use `-`"),
            ("example.com", "rejectedIdentifier", "local_domains"),
            ("a_b.example.com", "externalAccountRequired", "eab_key_id"),
        ] {
            let problem = Problem { kind: kind.to_owned(), detail: String::new() };
            assert!(rejected(name, &problem).hint.contains(expected), "{name} {kind}");
        }
    }

    #[test]
    fn failed_validations_name_their_cause() {
        let set = |text: &str| text.split_whitespace().map(|it| it.parse().unwrap()).collect();
        for (own, resolved, kind, expected) in [
            ("203.0.113.2", "203.0.113.2", "connection", "port 80 is not reachable at 203.0.113.2"),
            ("203.0.113.2", "198.51.100.7", "connection", "another address (198.51.100.7)"),
            ("192.168.1.2", "198.51.100.7", "connection", "port 80 is not reachable"),
            ("192.168.1.2", "198.51.100.7", "unauthorized", "another address (198.51.100.7)"),
            ("203.0.113.2", "203.0.113.2 2001:db8::1", "unauthorized", "address (2001:db8::1)"),
            ("203.0.113.2", "203.0.113.2", "unauthorized", "another server answers on port 80"),
            ("192.168.1.2", "192.168.1.2", "dns", "a private address"),
            ("203.0.113.2", "", "dns", "no address in DNS"),
            ("203.0.113.2", "203.0.113.2", "caa", "CAA record"),
        ] {
            let findings = Findings {
                listeners: Listeners { http: true, tls: true, addresses: set(own) },
                addresses: Some(Addresses { all: set(resolved), is_public_view: true }),
                record: String::new(),
            };
            let problem = Problem { kind: kind.to_owned(), detail: "a\u{1b}[2J\nb".repeat(500) };
            let failure =
                OrderError::Invalid(problem).explain("a.com", ChallengeKind::Http, &findings);
            assert!(failure.message.contains(expected), "{own} {resolved} {kind}: {failure}");
            assert!(failure.message.len() <= 800 && !failure.message.contains(char::is_control));
        }
    }
}
