//! The headers of `passTLSClientCert`, in Traefik's format.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use stead_routes::middleware::client_cert::{Field, NAME_ATTRIBUTES};
use x509_parser::extensions::GeneralName;
use x509_parser::x509::X509Name;

const CERTIFICATE: &str = "x-forwarded-tls-client-cert";
const INFO: &str = "x-forwarded-tls-client-cert-info";
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// Describes the verified certificate. The rest of the client's chain is left out, because the
/// client can append any certificate.
pub(super) fn set(headers: &mut HeaderMap, fields: &BTreeSet<Field>, leaf: Option<&[u8]>) {
    // A trusted proxy may have passed on its client's values.
    headers.remove(CERTIFICATE);
    headers.remove(INFO);
    let Some(leaf) = leaf else { return };
    let has_info = fields.iter().any(|field| *field != Field::Pem);
    let pem = fields.contains(&Field::Pem).then(|| STANDARD.encode(leaf));
    for (name, text) in [(CERTIFICATE, pem), (INFO, has_info.then(|| info(leaf, fields)).flatten())]
    {
        if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
            headers.insert(name, value);
        }
    }
}

fn info(der: &[u8], fields: &BTreeSet<Field>) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let selected = |field, text| if fields.contains(&field) { text } else { String::new() };
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|it| &it.value.general_names);
    let mut names: Vec<_> = names.filter_map(alternative_name).collect();
    names.sort_by_key(|(rank, _)| *rank);
    let names: Vec<String> = names.iter().map(|(_, name)| escape(name)).collect();
    let validity = certificate.validity();
    let parts = [
        ("Subject", distinguished_name(certificate.subject(), Field::Subject, fields)),
        ("Issuer", distinguished_name(certificate.issuer(), Field::Issuer, fields)),
        ("SerialNumber", selected(Field::SerialNumber, certificate.serial.to_string())),
        ("NB", selected(Field::NotBefore, validity.not_before.timestamp().to_string())),
        ("NA", selected(Field::NotAfter, validity.not_after.timestamp().to_string())),
        ("SAN", selected(Field::Sans, names.join(","))),
    ];
    let present = parts.iter().filter(|(_, text)| !text.is_empty());
    let present: Vec<String> = present.map(|(label, text)| format!("{label}=\"{text}\"")).collect();
    Some(utf8_percent_encode(&present.join(";"), ESCAPED).to_string().replace(' ', "+"))
}

/// Keeps a value from ending its field or adding an attribute.
fn escape(value: &str) -> String {
    value.replace('\\', "\\5C").replace('"', "\\22").replace('=', "\\3D")
}

fn distinguished_name(
    name: &X509Name<'_>,
    owner: fn(usize) -> Field,
    fields: &BTreeSet<Field>,
) -> String {
    let mut parts = Vec::new();
    for (at, (_, label, oid)) in NAME_ATTRIBUTES.into_iter().enumerate() {
        if fields.contains(&owner(at)) {
            let found = name.iter_attributes().filter(|it| it.attr_type().to_id_string() == oid);
            let values = found.filter_map(|attribute| attribute.as_str().ok());
            parts.extend(values.map(|value| format!("{label}={}", escape(value))));
        }
    }
    parts.join(",")
}

/// Returns a name with the position of its type in the header.
fn alternative_name(name: &GeneralName<'_>) -> Option<(u8, String)> {
    Some(match *name {
        GeneralName::DNSName(text) => (0, text.to_owned()),
        GeneralName::RFC822Name(text) => (1, text.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            (2, ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        GeneralName::URI(text) => (3, text.to_owned()),
        _ => return None,
    })
}
