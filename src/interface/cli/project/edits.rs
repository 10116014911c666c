//! Turns the arguments of a command into an edit of the record.

use serde_json::json;
use stead_compose::convert::Domain;
use stead_compose::record::{Edit, MAIN_FILE};

use super::change::{self, Flags};
use super::{Record, show};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{format, input};

#[derive(Debug, clap::Args)]
pub(crate) struct Env {
    /// Values to set; `NAME=-` reads one from stdin
    #[arg(value_name = "NAME=VALUE")]
    values: Vec<String>,
    /// Name of a value to delete; repeatable
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// List the values, and not only their names
    #[arg(long, conflicts_with_all = ["values", "unset"])]
    reveal: bool,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Domains {
    /// Domains to add; a bare host name leads to the service that already has a domain
    #[arg(value_name = "[SERVICE[:PORT]=]HOST", value_parser = domain)]
    added: Vec<Domain>,
    /// Host name to remove; repeatable
    #[arg(long, value_name = "HOST")]
    remove: Vec<String>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Apply {
    /// Compose file, or `-` for stdin [default: the stored one]
    #[arg(value_name = "file")]
    file: Option<String>,
    /// File of values to set; the other values stay
    #[arg(long, value_name = "FILE")]
    env_file: Option<String>,
    /// Create empty volumes even if Docker has data of the project
    #[arg(long)]
    ignore_docker_data: bool,
    #[command(flatten)]
    flags: Flags,
}

pub(super) async fn env(record: Record<'_>, args: Env, connection: &Connection) -> Outcome {
    let stored = record.view(&[("reveal", &args.reveal.to_string())]).await?.definition.values.0;
    if args.values.is_empty() && args.unset.is_empty() {
        let lines =
            stored.iter().map(
                |(name, value)| if args.reveal { format!("{name}={value}") } else { name.clone() },
            );
        let text = format::or_none(&lines.collect::<Vec<_>>().join("\n"));
        return show::print(&args.flags.waiting.format, &json!(stored), text);
    }
    if let Some(name) = args.unset.iter().find(|name| !stored.contains_key(*name)) {
        return Err(Failure::new(format!("The app has no value {name}"))
            .hint(format!("`stead app env {}` lists the names", record.job.id)));
    }
    let mut edit = Edit { delete_values: args.unset.into_iter().collect(), ..Edit::default() };
    for word in &args.values {
        let invalid = || {
            Failure::new("invalid value: expected NAME=VALUE").hint("quote a value that has spaces")
        };
        let (name, value) = word.split_once('=').ok_or_else(invalid)?;
        let value = if value == "-" {
            input::text(value)?.trim_end_matches('\n').to_owned()
        } else {
            value.to_owned()
        };
        edit.set_values.0.insert(name.to_owned(), value);
    }
    connection.warn_if_unencrypted("the app's configuration");
    change::save(record, edit, &args.flags).await
}

/// Parses a domain. Its service is empty if `text` names none.
fn domain(text: &str) -> Result<Domain, String> {
    if text.contains('=') {
        return text.parse();
    }
    Ok(Domain { service: String::new(), ..format!("service={text}").parse()? })
}

pub(super) async fn domains(record: Record<'_>, mut args: Domains) -> Outcome {
    let view = record.view(&[]).await?;
    for added in args.added.iter_mut().filter(|it| it.service.is_empty()) {
        let Some(Domain { service, port, .. }) = view.usual_destination() else {
            return Err(Failure::new(format!("Several services could serve {}", added.host))
                .hint(format!("write SERVICE={}", added.host)));
        };
        (added.service, added.port) = (service, port);
    }
    let mut all = view.definition.domains;
    if args.added.is_empty() && args.remove.is_empty() {
        return show::print(
            &args.flags.waiting.format,
            &json!(all),
            format::or_none(&all.join("\n")),
        );
    }
    let has_host = |domain: &str, host: &str| {
        domain.split_once('=').is_some_and(|(_, own)| own.eq_ignore_ascii_case(host))
    };
    if let Some(host) = args.remove.iter().find(|host| !all.iter().any(|it| has_host(it, host))) {
        return Err(Failure::new(format!("The app has no domain {host}"))
            .hint(format!("`stead app domain {}` lists them", record.job.id)));
    }
    for host in args.remove.iter().chain(args.added.iter().map(|it| &it.host)) {
        all.retain(|it| !has_host(it, host));
    }
    all.extend(args.added.iter().map(ToString::to_string));
    let expected_version = Some(view.summary.version.number);
    change::save(
        record,
        Edit { expected_version, domains: Some(all), ..Edit::default() },
        &args.flags,
    )
    .await
}

pub(super) async fn apply(record: Record<'_>, args: Apply, connection: &Connection) -> Outcome {
    let mut edit = Edit { ignores_docker_data: args.ignore_docker_data, ..Edit::default() };
    if let Some(path) = &args.file {
        edit.set_files.0.insert(MAIN_FILE.to_owned(), input::text(path)?);
    } else {
        edit.expected_version = Some(record.view(&[]).await?.summary.version.number);
    }
    if let Some(path) = &args.env_file {
        edit.dotenv = input::text(path)?.into();
    }
    connection.warn_if_unencrypted("the app's configuration");
    change::save(record, edit, &args.flags).await
}

pub(super) async fn revert(record: Record<'_>, number: u64, flags: &Flags) -> Outcome {
    change::save(record, Edit { revert_to: Some(number), ..Edit::default() }, flags).await
}
