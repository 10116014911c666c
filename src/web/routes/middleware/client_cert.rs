//! The middleware `passTLSClientCert`.
//!
//! [`Middleware`] is a released type without a variant for it. It is therefore a `headers` step that
//! removes one reserved header for each selected field, which has no effect in an earlier proxy.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::{Headers, Middleware};
use crate::options::{Options, Result};

const PREFIX: &str = "stead-pass-client-cert.";
const FIELDS: [&str; 5] =
    ["pem", "info.serialnumber", "info.notbefore", "info.notafter", "info.sans"];

/// The attributes of a subject or issuer in the header's order: option, label and OID.
pub const NAME_ATTRIBUTES: [(&str, &str, &str); 8] = [
    ("domaincomponent", "DC", "0.9.2342.19200300.100.1.25"),
    ("country", "C", "2.5.4.6"),
    ("province", "ST", "2.5.4.8"),
    ("locality", "L", "2.5.4.7"),
    ("organization", "O", "2.5.4.10"),
    ("organizationalunit", "OU", "2.5.4.11"),
    ("serialnumber", "SN", "2.5.4.5"),
    ("commonname", "CN", "2.5.4.3"),
];

pub(super) fn parse(o: &mut Options) -> Result<Middleware> {
    let of_name = |name| NAME_ATTRIBUTES.map(|(option, ..)| format!("info.{name}.{option}"));
    let of_names = ["subject", "issuer"].into_iter().flat_map(of_name);
    let mut request = Vec::new();
    for field in of_names.chain(FIELDS.map(str::to_owned)) {
        if o.flag(&field)? {
            request.push((format!("{PREFIX}{field}"), String::new()));
        }
    }
    Ok(Middleware::Headers(Box::new(Headers { request, ..Headers::default() })))
}

/// Returns the options that `steps` enable, such as `pem` or `info.subject.commonname`.
pub fn fields(steps: &[Middleware]) -> BTreeSet<String> {
    let changes = steps.iter().flat_map(|step| match step {
        Middleware::Headers(headers) => headers.request.as_slice(),
        _ => &[],
    });
    changes.filter_map(|(name, _)| name.strip_prefix(PREFIX)).map(str::to_owned).collect()
}
