//! The `tls ca create` and `tls cert create` commands, which write PEM files to the current
//! directory.
//!
//! File names and certificate names match Nomad's, so the files are interchangeable.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use stead_sys::fs::write_atomic;

use super::exit::{Failure, Outcome};
use super::{output, tls_info as info};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Create or inspect a certificate authority (CA)
    #[command(subcommand)]
    Ca(Ca),
    /// Create or inspect a certificate
    #[command(subcommand)]
    Cert(Cert),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Ca {
    /// Create a CA: writes DOMAIN-agent-ca.pem and DOMAIN-agent-ca-key.pem
    Create(CaArgs),
    /// Show the details of a CA certificate
    Info(info::Args),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Cert {
    /// Create a certificate signed by the CA in the current directory
    Create(CertArgs),
    /// Show the details of a certificate
    Info(info::Args),
}

#[derive(Debug, clap::Args)]
pub(super) struct CaArgs {
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 1825)]
    days: u32,
    /// Domain of the agents' certificate names
    #[arg(long, default_value = "nomad")]
    domain: String,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
#[command(group = clap::ArgGroup::new("role").required(true))]
pub(super) struct CertArgs {
    /// Create a certificate for a server
    #[arg(long, group = "role")]
    server: bool,
    /// Create a certificate for a client node
    #[arg(long, group = "role")]
    client: bool,
    /// Create a certificate for CLI users
    #[arg(long, group = "role")]
    cli: bool,
    /// CA certificate [default: DOMAIN-agent-ca.pem]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// CA private key [default: DOMAIN-agent-ca-key.pem]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    days: u32,
    /// Domain of the agents' certificate names
    #[arg(long, default_value = "nomad")]
    domain: String,
    /// Additional DNS name for the certificate; repeatable
    #[arg(long, value_name = "NAME")]
    additional_dnsname: Vec<String>,
    /// Additional IP address for the certificate; repeatable
    #[arg(long, value_name = "IP")]
    additional_ipaddress: Vec<IpAddr>,
}

/// Runs a `tls` command. `region` becomes part of the certificate's name, and defaults to `global`.
pub(super) fn run(command: Command, region: Option<String>) -> Outcome {
    match command {
        Command::Ca(Ca::Create(args)) => ca(&args),
        Command::Ca(Ca::Info(args)) => info::ca(&args),
        Command::Cert(Cert::Info(args)) => info::certificate(&args),
        Command::Cert(Cert::Create(args)) => {
            cert(&args, &region.unwrap_or_else(|| "global".into()))
        }
    }
}

fn failed(error: &dyn std::fmt::Display) -> Failure {
    Failure::new(format!("Error creating certificate: {error}"))
}

fn params_valid_for(days: u32) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(Vec::new()).map_err(|error| failed(&error))?;
    let today = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).date();
    let date = |date: jiff::civil::Date| {
        let (month, day) = (date.month().unsigned_abs(), date.day().unsigned_abs());
        rcgen::date_time_ymd(date.year().into(), month, day)
    };
    let end = today.checked_add(jiff::Span::new().try_days(days).map_err(|error| failed(&error))?);
    // Backdate by one day to tolerate clock skew.
    params.not_before = date(today.yesterday().map_err(|error| failed(&error))?);
    params.not_after = date(end.map_err(|error| failed(&error))?);
    Ok(params)
}

/// Writes a new file. Never overwrites, because a lost CA key cannot be recovered.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    if path.exists() {
        return Err(Failure::new(format!("{} already exists", path.display()))
            .hint("move the file, or run the command in another directory"));
    }
    let written = write_atomic(path, text.as_bytes(), mode);
    written
        .map_err(|error| Failure::new(format!("failed to write {}: {error}", path.display())))?;
    output::line(format!("==> saved {}", path.display()));
    Ok(())
}

fn ca(args: &CaArgs) -> Outcome {
    let mut params = params_valid_for(args.days)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.distinguished_name.push(DnType::CommonName, "stead agent CA");
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let certificate = params.self_signed(&key).map_err(|error| failed(&error))?;
    let file = |end: &str| PathBuf::from(format!("{}-agent-ca{end}.pem", args.domain));
    write(&file("-key"), &key.serialize_pem(), 0o600)?;
    write(&file(""), &certificate.pem(), 0o644)?;
    Ok(0)
}

fn cert(args: &CertArgs, region: &str) -> Outcome {
    let role = if args.server {
        "server"
    } else if args.client {
        "client"
    } else {
        "cli"
    };
    let read_ca_file = |given: &Option<PathBuf>, end: &str| {
        let path = given.clone();
        let path = path.unwrap_or_else(|| format!("{}-agent-ca{end}.pem", args.domain).into());
        stead_sys::text_file::read(&path).map_err(|error| {
            Failure::new(format!("failed to read CA file {}: {error}", path.display()))
                .hint("create a CA with `stead tls ca create`")
        })
    };
    let (ca, ca_key) = (read_ca_file(&args.ca, "")?, read_ca_file(&args.key, "-key")?);
    let ca_key = KeyPair::from_pem(&ca_key).map_err(|error| failed(&error))?;
    let issuer = Issuer::from_ca_cert_pem(&ca, ca_key).map_err(|error| failed(&error))?;
    let mut params = params_valid_for(args.days)?;
    let common_name = format!("{role}.{region}.{}", args.domain);
    let names = [common_name.as_str(), "localhost"];
    let names = names.into_iter().chain(args.additional_dnsname.iter().map(String::as_str));
    for name in names {
        let name = name.try_into().map_err(|error: rcgen::Error| failed(&error))?;
        params.subject_alt_names.push(SanType::DnsName(name));
    }
    let addresses =
        [IpAddr::from([127, 0, 0, 1])].into_iter().chain(args.additional_ipaddress.clone());
    params.subject_alt_names.extend(addresses.map(SanType::IpAddress));
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let certificate = params.signed_by(&key, &issuer).map_err(|error| failed(&error))?;
    let file = |end: &str| PathBuf::from(format!("{region}-{role}-{}{end}.pem", args.domain));
    write(&file("-key"), &key.serialize_pem(), 0o600)?;
    write(&file(""), &certificate.pem(), 0o644)?;
    Ok(0)
}
