//! The `compose ls` and `compose version` commands, which need no project.

use std::collections::BTreeMap;

use regex::Regex;
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::container::{FILES_META, State};
use stead_model::project::PROJECT_META;

use super::project::job_of;
use super::{render, stack};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;
use crate::resolve::JobRef;

/// The release of Docker Compose whose commands these follow.
const COMPOSE_VERSION: &str = "5.5.1";

/// List the projects
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also count the containers that do not run
    #[arg(long, short)]
    all: bool,
    /// Regular expression for the names to list; repeatable
    #[arg(long, value_name = "name=PATTERN", value_parser = parse_filter)]
    filter: Vec<Regex>,
    /// Form of the output
    #[arg(long, default_value = "table", value_parser = ["table", "json"])]
    format: String,
    /// Print only the names
    #[arg(long, short)]
    quiet: bool,
}

fn parse_filter(text: &str) -> Result<Regex, String> {
    Regex::new(text.strip_prefix("name=").ok_or("expected name=PATTERN")?)
        .map_err(|it| it.to_string())
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let (client, namespace) = (connection.client(), job_of("", connection).namespace);
    let call = v1::jobs_with_meta().namespace(&namespace);
    let stubs = client.call(call, "Error listing projects").await?;
    let mut projects = BTreeMap::<&str, (BTreeMap<&str, usize>, &str)>::new();
    for stub in &stubs {
        let Some(name) = stub.meta.get(PROJECT_META) else { continue };
        let is_match = args.filter.is_empty() || args.filter.iter().any(|it| it.is_match(name));
        if !is_match || stub.kind == "batch" {
            continue;
        }
        let job = JobRef { namespace: namespace.clone(), id: stub.id.clone() };
        for it in stack::containers(&client, &job, &mut 0).await? {
            if it.state != State::Removed && (args.all || stack::is_up(&it)) {
                let (counts, files) = projects.entry(name).or_default();
                *counts.entry(it.state.as_str()).or_default() += 1;
                *files = stub.meta.get(FILES_META).map_or("N/A", String::as_str);
            }
        }
    }
    let rows = projects.iter().map(|(name, (counts, files))| {
        let counts: Vec<_> =
            counts.iter().map(|(state, count)| format!("{state}({count})")).collect();
        (name, counts.join(", "), files)
    });
    if args.quiet {
        projects.keys().for_each(output::line);
    } else if args.format == "json" {
        let rows = rows.map(
            |(name, status, files)| json!({ "Name": name, "Status": status, "ConfigFiles": files }),
        );
        output::line(rows.collect::<Value>().to_string());
    } else {
        let mut lines = vec!["NAME\tSTATUS\tCONFIG FILES".to_owned()];
        lines.extend(rows.map(|(name, status, files)| format!("{name}\t{status}\t{files}")));
        output::line(render::align(&lines, 20, 3).join("\n"));
    }
    Ok(0)
}

/// Print stead's version, and the release of Docker Compose that these commands follow
#[derive(Debug, clap::Args)]
pub(crate) struct VersionArgs {
    /// Form of the output
    #[arg(long, short, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
    /// Print only the number
    #[arg(long)]
    short: bool,
}

pub(super) fn print_version(args: &VersionArgs) {
    let own = env!("CARGO_PKG_VERSION");
    output::line(match args.format.as_str() {
        _ if args.short => own.to_owned(),
        "json" => json!({ "version": format!("v{own}") }).to_string(),
        _ => format!("stead compose version v{own} (follows Docker Compose {COMPOSE_VERSION})"),
    });
}
