//! The `tls ca info` and `tls cert info` commands. The output matches Nomad's.

use std::net::IpAddr;
use std::path::PathBuf;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use super::exit::{Failure, Outcome};
use super::output;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Certificate file in PEM format
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Prints a CA certificate with its name constraints.
pub(super) fn ca(args: &Args) -> Outcome {
    show(args, |certificate| {
        let limits = certificate.name_constraints().ok().flatten();
        let permitted = limits.and_then(|limits| limits.value.permitted_subtrees.as_ref());
        let permitted = permitted.into_iter().flatten().map(|subtree| &subtree.base);
        vec![("Permitted DNS Domains", Names::collect(permitted).dns)]
    })
}

/// Prints a certificate with its subject alternative names.
pub(super) fn certificate(args: &Args) -> Outcome {
    show(args, |certificate| {
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let Names { dns, addresses } = Names::collect(names);
        vec![("DNS Names", dns), ("IP Addresses", addresses)]
    })
}

fn show(
    Args { file }: &Args,
    extra_rows: impl Fn(&X509Certificate<'_>) -> Vec<(&'static str, Vec<String>)>,
) -> Outcome {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::new(format!("Error reading certificate file: {}: {error}", file.display()))
    };
    let text = stead_sys::text_file::read_pem(file).map_err(|error| failed(&error))?;
    let (_, pem) = parse_x509_pem(&text).map_err(|error| failed(&error))?;
    if pem.label != "CERTIFICATE" {
        return Err(failed(&format!("expected a CERTIFICATE PEM block, found {}", pem.label)));
    }
    let certificate = pem.parse_x509().map_err(|error| failed(&error))?;
    let issuer = certificate.issuer().iter_common_name().find_map(|name| name.as_str().ok());
    let end = jiff::Timestamp::from_second(certificate.validity().not_after.timestamp());
    let end = end.map_err(|error| failed(&error))?;
    let mut rows = vec![
        ("Serial Number", certificate.serial.to_string()),
        ("Issuer CN", issuer.unwrap_or_default().to_owned()),
        ("Common Name", certificate.subject().to_string()),
        ("Expiry Date", end.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()),
    ];
    let listed = |(name, all): (_, Vec<String>)| (name, format!("[{}]", all.join(" ")));
    rows.extend(extra_rows(&certificate).into_iter().map(listed));
    output::line(output::pairs(&rows));
    Ok(0)
}

/// DNS names and IP addresses from a certificate extension.
#[derive(Default)]
struct Names {
    dns: Vec<String>,
    addresses: Vec<String>,
}

impl Names {
    fn collect<'a>(names: impl IntoIterator<Item = &'a GeneralName<'a>>) -> Self {
        let mut found = Self::default();
        for name in names {
            if let GeneralName::DNSName(name) = name {
                found.dns.push((*name).to_owned());
            } else if let GeneralName::IPAddress(bytes) = name {
                let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                found.addresses.extend(address.map(|address| address.to_string()));
            }
        }
        found
    }
}
