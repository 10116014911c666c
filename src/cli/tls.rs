//! ◇ `tls ca` and `tls cert`: an authority of one's own, and certificates of it, as files in this directory.
//!
//! Names of files and certificates are Nomad's, so that either's work with either.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use stead_sys::fs::write_atomic;

use super::exit::{Failure, Outcome};
use super::{output, tls_info as info};

/// The group's commands.
#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Work with a certificate authority
    #[command(subcommand)]
    Ca(Ca),
    /// Work with certificates
    #[command(subcommand)]
    Cert(Cert),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Ca {
    /// Make an authority: DOMAIN-agent-ca.pem and its key
    Create(CaArgs),
    /// Show what an authority's certificate says
    Info(info::Args),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Cert {
    /// Make a certificate, signed by the authority in this directory
    Create(CertArgs),
    /// Show what a certificate says
    Info(info::Args),
}

#[derive(Debug, clap::Args)]
pub(super) struct CaArgs {
    /// How long it is good for
    #[arg(long, value_name = "DAYS", default_value_t = 1825)]
    days: u32,
    /// The domain of the agents' names
    #[arg(long, default_value = "nomad")]
    domain: String,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
#[command(group = clap::ArgGroup::new("role").required(true))]
pub(super) struct CertArgs {
    /// For a server
    #[arg(long, group = "role")]
    server: bool,
    /// For a client
    #[arg(long, group = "role")]
    client: bool,
    /// For people at the command line
    #[arg(long, group = "role")]
    cli: bool,
    /// The authority's certificate [default: DOMAIN-agent-ca.pem]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The authority's key [default: DOMAIN-agent-ca-key.pem]
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// How long it is good for
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    days: u32,
    /// The domain of the agents' names
    #[arg(long, default_value = "nomad")]
    domain: String,
    /// Another name that it is good for; may be given several times
    #[arg(long, value_name = "NAME")]
    additional_dnsname: Vec<String>,
    /// An address that it is good for; may be given several times
    #[arg(long, value_name = "IP")]
    additional_ipaddress: Vec<IpAddr>,
}

/// Runs a command. `region` is that of the certificate's names.
pub(super) fn run(command: Command, region: Option<String>) -> Outcome {
    match command {
        Command::Ca(Ca::Create(args)) => ca(&args),
        Command::Ca(Ca::Info(args)) => info::authority(&args),
        Command::Cert(Cert::Info(args)) => info::certificate(&args),
        Command::Cert(Cert::Create(args)) => {
            cert(&args, &region.unwrap_or_else(|| "global".into()))
        }
    }
}

fn failed(error: &dyn std::fmt::Display) -> Failure {
    Failure::new(format!("Error creating certificate: {error}"))
}

fn lasting(days: u32) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(Vec::new()).map_err(|error| failed(&error))?;
    let today = jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).date();
    let date = |date: jiff::civil::Date| {
        let (month, day) = (date.month().unsigned_abs(), date.day().unsigned_abs());
        rcgen::date_time_ymd(date.year().into(), month, day)
    };
    let end = today.checked_add(jiff::Span::new().try_days(days).map_err(|error| failed(&error))?);
    // From the day before: clocks differ.
    params.not_before = date(today.yesterday().map_err(|error| failed(&error))?);
    params.not_after = date(end.map_err(|error| failed(&error))?);
    Ok(params)
}

/// Never over a file that is there: an authority's key cannot be had again.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    if path.exists() {
        return Err(Failure::new(format!("{} is there already", path.display()))
            .hint("move it away, or work in another directory"));
    }
    let written = write_atomic(path, text.as_bytes(), mode);
    written.map_err(|error| Failure::new(format!("write {}: {error}", path.display())))?;
    output::line(format!("==> saved {}", path.display()));
    Ok(())
}

fn ca(args: &CaArgs) -> Outcome {
    let mut params = lasting(args.days)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.distinguished_name.push(DnType::CommonName, "stead agent CA");
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let made = params.self_signed(&key).map_err(|error| failed(&error))?;
    let file = |end: &str| PathBuf::from(format!("{}-agent-ca{end}.pem", args.domain));
    write(&file("-key"), &key.serialize_pem(), 0o600)?;
    write(&file(""), &made.pem(), 0o644)?;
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
    let authority = |given: &Option<PathBuf>, end: &str| {
        let path = given.clone();
        let path = path.unwrap_or_else(|| format!("{}-agent-ca{end}.pem", args.domain).into());
        std::fs::read_to_string(&path).map_err(|error| {
            Failure::new(format!("read the authority, {}: {error}", path.display()))
                .hint("`stead tls ca create` makes one")
        })
    };
    let (ca, ca_key) = (authority(&args.ca, "")?, authority(&args.key, "-key")?);
    let ca_key = KeyPair::from_pem(&ca_key).map_err(|error| failed(&error))?;
    let issuer = Issuer::from_ca_cert_pem(&ca, ca_key).map_err(|error| failed(&error))?;
    let mut params = lasting(args.days)?;
    let own = format!("{role}.{region}.{}", args.domain);
    let names = [own.as_str(), "localhost"];
    let names = names.into_iter().chain(args.additional_dnsname.iter().map(String::as_str));
    for name in names {
        let name = name.try_into().map_err(|error: rcgen::Error| failed(&error))?;
        params.subject_alt_names.push(SanType::DnsName(name));
    }
    let addresses =
        [IpAddr::from([127, 0, 0, 1])].into_iter().chain(args.additional_ipaddress.clone());
    params.subject_alt_names.extend(addresses.map(SanType::IpAddress));
    params.distinguished_name.push(DnType::CommonName, own);
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let made = params.signed_by(&key, &issuer).map_err(|error| failed(&error))?;
    let file = |end: &str| PathBuf::from(format!("{region}-{role}-{}{end}.pem", args.domain));
    write(&file("-key"), &key.serialize_pem(), 0o600)?;
    write(&file(""), &made.pem(), 0o644)?;
    Ok(0)
}
