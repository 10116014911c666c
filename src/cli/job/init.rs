//! The `job init` command.

use std::io::Write as _;
use std::path::PathBuf;

use serde_json::Value;

use crate::cli::client::escape;
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::text;
use crate::cli::output;

/// Write an example job file
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// File to create
    #[arg(default_value = "example.nomad.hcl")]
    file: PathBuf,
    /// Omit the explanatory comments
    #[arg(long)]
    short: bool,
    /// Job template to write instead: the `template` item of the variable nomad/job-templates/NAME
    #[arg(long, value_name = "NAME")]
    template: Option<String>,
    /// List the available job templates
    #[arg(long)]
    list_templates: bool,
}

/// Path prefix of the variables that hold job templates.
const TEMPLATE_PREFIX: &str = "nomad/job-templates/";

pub(in crate::cli) async fn run(args: &Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    if args.list_templates {
        let found: Vec<Value> =
            client
                .get_json("/v1/vars", &[("prefix", TEMPLATE_PREFIX)])
                .await
                .map_err(failed("Error retrieving job templates from the server"))?;
        let names = found.iter().map(|one| text(one, "Path").trim_start_matches(TEMPLATE_PREFIX));
        output::line(names.collect::<Vec<_>>().join("\n"));
        return Ok(0);
    }
    let name = args.file.display();
    let text = match &args.template {
        Some(template) => {
            let path = format!("/v1/var/{TEMPLATE_PREFIX}{}", escape(template));
            let context = format!("Error retrieving job template `{template}`");
            let found: Value = client.get_json(&path, &[]).await.map_err(failed(&context))?;
            match found["Items"]["template"].as_str() {
                Some(text) => text.to_owned(),
                None => {
                    return Err(Failure::new(format!(
                        "{context}: the variable has no `template` item"
                    )));
                }
            }
        }
        None if args.short => stead_jobspec::SHORT_EXAMPLE.to_owned(),
        None => stead_jobspec::EXAMPLE.to_owned(),
    };
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).open(&args.file).map_err(
            |error| match error.kind() {
                std::io::ErrorKind::AlreadyExists => {
                    Failure::new(format!("Job '{name}' already exists"))
                }
                _ => Failure::with_context(&format!("failed to create {name}"), &error),
            },
        )?;
    file.write_all(text.as_bytes())
        .map_err(|error| Failure::with_context(&format!("failed to write {name}"), &error))?;
    output::line(format!("Example job file written to {name}"));
    Ok(0)
}
