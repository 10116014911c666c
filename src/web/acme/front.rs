//! HTTP-01 through another proxy, such as a CDN or a tunnel, that connects by HTTPS.

use stead_routes::table::{Challenge, KeyPair};

use crate::stored::{Failure, Proof, Stored};

const USE_DNS: &str = "add a DNS provider for the zone";

impl Stored {
    /// Returns a self-signed certificate for each name that has a pending HTTP-01 challenge and no
    /// certificate. Without one, the handshake would fail before the challenge is requested.
    pub fn placeholders(&self) -> Vec<KeyPair> {
        let uncovered = self.pending.values().filter(|pending| {
            matches!(pending.proof, Proof::Served(Challenge::Http { .. }))
                && !self.certificates().any(|it| it.covers(&pending.name))
        });
        uncovered.filter_map(|pending| placeholder(&pending.name).ok()).collect()
    }
}

fn placeholder(name: &str) -> Result<KeyPair, rcgen::Error> {
    let names = vec![name.to_owned()];
    let mut params = rcgen::CertificateParams::new(names.clone())?;
    params.distinguished_name.push(rcgen::DnType::CommonName, "stead: certificate pending");
    let key = rcgen::KeyPair::generate()?;
    Ok(KeyPair { names, chain: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

/// Explains an HTTP status that the ingress never sends for a challenge. ACME has no field for the
/// status; Boulder and Pebble end the `detail` of the problem with it.
pub(crate) fn failure(detail: &str, retry: &str) -> Option<Failure> {
    let status: u16 = detail.rsplit(' ').next()?.parse().ok()?;
    let (cause, fix) = match status {
        526 => (
            "accepts only a trusted certificate, which the name does not have yet",
            "set Cloudflare's SSL mode to Full until the certificate is issued, or install an \
             origin certificate with `stead ingress cert add`",
        ),
        502 | 503 | 525 => (
            "cannot connect, or accepts only a trusted certificate",
            "make it send the host name as TLS server name and skip verification until the \
             certificate is issued (cloudflared: `originServerName` and `noTLSVerify`), or point \
             it at port 80",
        ),
        504 | 520..=524 => (
            "gets no response from it",
            "check the origin's address at that proxy and open ports 80 and 443 for it",
        ),
        530 => ("has no connection to its tunnel or origin", "start the tunnel for this name"),
        401 | 403 => (
            "refuses the CA's request",
            "if the name's records are correct, exempt `/.well-known/acme-challenge/` from that \
             proxy's login and firewall rules",
        ),
        _ => return None,
    };
    Some(Failure::new(
        format!("a proxy in front of the ingress {cause} (status {status})"),
        format!("{fix}, or {USE_DNS}, {retry}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_selects_the_remedy() {
        let hint = |end: &str| {
            let detail = format!("192.0.2.1: Invalid response from https://a.com/x: {end}");
            failure(&detail, "").map(|it| it.hint)
        };
        for (status, fix) in [("526", "Full"), ("502", "noTLSVerify"), ("403", "exempt")] {
            assert!(hint(status).unwrap().contains(fix), "{status}");
        }
        assert_eq!((hint("404"), hint("\"<html> 526\"")), (None, None));
    }
}
