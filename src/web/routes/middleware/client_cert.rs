//! The middleware `passTLSClientCert`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

pub use crate::compat::client_cert_fields as fields;
use crate::options::{Options, Result};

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

/// A part of the client's certificate. The number is an index into [`NAME_ATTRIBUTES`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Field {
    Subject(usize),
    Issuer(usize),
    Pem,
    SerialNumber,
    NotBefore,
    NotAfter,
    Sans,
    /// An option of a later release.
    Unknown,
}

/// Returns each field with the name of its option.
pub(crate) fn options() -> impl Iterator<Item = (Field, String)> {
    let names = || NAME_ATTRIBUTES.iter().map(|(option, ..)| option).enumerate();
    let subject = names().map(|(at, name)| (Field::Subject(at), format!("info.subject.{name}")));
    let issuer = names().map(|(at, name)| (Field::Issuer(at), format!("info.issuer.{name}")));
    let others = [
        (Field::Pem, "pem"),
        (Field::SerialNumber, "info.serialnumber"),
        (Field::NotBefore, "info.notbefore"),
        (Field::NotAfter, "info.notafter"),
        (Field::Sans, "info.sans"),
    ];
    subject.chain(issuer).chain(others.map(|(field, name)| (field, name.to_owned())))
}

/// Settings of the middleware. They convert to and from [`super::Middleware`].
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PassClientCert {
    /// The fields that the instances get.
    pub fields: BTreeSet<Field>,
}

pub(super) fn parse(o: &mut Options) -> Result<PassClientCert> {
    let mut fields = BTreeSet::new();
    for (field, name) in options() {
        fields.extend(o.flag(&name)?.then_some(field));
    }
    Ok(PassClientCert { fields })
}
