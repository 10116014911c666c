//! `ingress cert …` and `ingress ca`: the certificates of the ingress.

use std::time::Duration;

use serde_json::json;
use stead_acme::status::Summary;
use stead_api_client::v1;
use stead_sys::{clock, text};
use stead_view::status::CertificateStatus;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::{format, input};

const LIST_CONTEXT: &str = "Error listing the certificates";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RENEW_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add your own certificate, which takes precedence over automatic ones
    ///
    /// It is stored under its first name, and replaces one that was added under that name.
    Add {
        /// PEM file with the certificate and its intermediates, or - for stdin
        #[arg(value_name = "certificate")]
        chain: String,
        /// PEM file with the private key [default: the certificate's file]
        #[arg(value_name = "key")]
        key: Option<String>,
    },
    /// Delete a certificate
    ///
    /// A route that still needs the name gets an automatic certificate.
    Delete {
        /// Name of the certificate, as `ingress cert list` shows it
        #[arg(value_name = "name")]
        name: String,
    },
    /// List the certificates, and the reasons why any is missing
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Order a certificate now, and wait for the result
    ///
    /// Skips the delay after a failure, but not a rate limit. Let's Encrypt issues at most five
    /// certificates a week for one name.
    Renew {
        /// Host name
        #[arg(value_name = "name")]
        name: String,
        /// Fetch the CA's suggested renewal time, renew only if it has passed, and do not wait
        #[arg(long)]
        if_due: bool,
        /// Return without waiting for the result
        #[arg(long)]
        detach: bool,
    },
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Add { chain, key } => {
            let chain = read_pem(&chain)?;
            let key = key.map_or_else(|| Ok(chain.clone()), |path| read_pem(&path))?;
            let body = json!({"Chain": chain, "Key": key});
            connection.warn_if_unencrypted("the private key");
            let call = v1::add_certificate().body(&body);
            let added = client.call(call, "Error adding the certificate").await?;
            let added: Summary = decode(added)?;
            let (names, expiry) = (added.names.join(", "), time(added.not_after));
            output::line(format!("Added the certificate for {names}, valid until {expiry}"));
            if !added.explanation.is_empty() {
                output::note(format!("Warning: {}", added.explanation));
            }
            Ok(0)
        }
        Command::Delete { name } => {
            let (query, context) = ([("name", name.as_str())], "Error deleting the certificate");
            let deleted: Summary =
                client.call(v1::remove_certificate().query(&query).read_as(), context).await?;
            output::line(format!("Deleted the certificate for {}", deleted.names.join(", ")));
            Ok(0)
        }
        Command::List { format } => {
            let list = client.call(v1::certificates(), LIST_CONTEXT).await?;
            format.print(list, |list: Vec<Summary>| describe(&list))
        }
        Command::Renew { name, if_due, detach } => {
            let query =
                [("name", name.as_str()), ("if_due", if if_due { "true" } else { "false" })];
            let context = "Error renewing the certificate";
            let old: Summary =
                client.call(v1::renew_certificate().query(&query).read_as(), context).await?;
            let subject = if if_due { "a renewal check" } else { "a new certificate" };
            output::line(format!("Requested {subject} for {}", old.name));
            if if_due || detach { Ok(0) } else { await_renewal(&client, &old).await }
        }
    }
}

/// Prints the root of the local CA.
pub(super) async fn ca(connection: &Connection) -> Outcome {
    let ca = connection.client().call(v1::ingress_ca(), "Error reading the local CA").await?;
    output::line(ca.certificate.trim_end());
    Ok(0)
}

/// Reads a PEM file. The text around its blocks may have any encoding.
fn read_pem(path: &str) -> Result<String, Failure> {
    let context = format!("Error reading {path}");
    let bytes = input::bytes(path).map_err(|error| Failure::with_context(&context, &error))?;
    Ok(text::normalize(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned()))
}

async fn await_renewal(client: &Client, old: &Summary) -> Outcome {
    let started = clock::monotonic();
    while started.elapsed() < RENEW_TIMEOUT {
        let list: Vec<Summary> = client.call(v1::certificates().read_as(), LIST_CONTEXT).await?;
        let new = list.into_iter().find(|it| it.name == old.name && it.source != "own");
        let Some(new) =
            new.filter(|new| CertificateStatus::of(&new.status) != CertificateStatus::Unused)
        else {
            return Err(Failure::new(format!("No route needs {} any more", old.name)));
        };
        if new.serial != old.serial && !new.serial.is_empty() {
            let expiry = time(new.not_after);
            output::line(format!(
                "Obtained a certificate from {}, valid until {expiry}",
                new.issuer
            ));
            return Ok(0);
        }
        if !new.requested && !new.explanation.is_empty() {
            let text = format!("No new certificate for {}: {}", new.name, new.explanation);
            return Err(Failure::new(text).hint(new.hint));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new("The order has not completed yet").hint("run `stead ingress cert list`"))
}

fn describe(list: &[Summary]) -> String {
    if list.is_empty() {
        return "No certificates found".to_owned();
    }
    let mut rows = vec![row(["Name", "Status", "Source", "Issuer", "Expires", "Next Order"])];
    let mut problems = Vec::new();
    for it in list {
        let name = match it.names.len() {
            0 | 1 => it.name.clone(),
            count => format!("{} (+{})", it.name, count - 1),
        };
        rows.push(row([
            &name,
            &it.status,
            &format::or_none(&it.source),
            &format::or_none(&it.issuer),
            &time(it.not_after),
            &time(it.next_order),
        ]));
        if !it.explanation.is_empty() {
            problems.push(format!("{}: {}; hint: {}", it.name, it.explanation, it.hint));
        }
    }
    if problems.is_empty() {
        return table(&rows);
    }
    format!("{}\n\nProblems\n{}", table(&rows), problems.join("\n"))
}

fn time(seconds: i64) -> String {
    format::time(seconds.saturating_mul(1_000_000_000))
}
