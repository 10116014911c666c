//! The `job init` command.

use std::io::Write as _;
use std::path::PathBuf;

use stead_api_client::v1;
use stead_view::VariableStub;

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Write an example job file
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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

pub(crate) async fn run(args: &Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    if args.list_templates {
        let context = "Error retrieving job templates from the server";
        let variables: Vec<VariableStub> =
            client.call(v1::variables().with("prefix", TEMPLATE_PREFIX).read_as(), context).await?;
        let names =
            variables.iter().map(|variable| variable.path.trim_start_matches(TEMPLATE_PREFIX));
        output::line(names.collect::<Vec<_>>().join("\n"));
        return Ok(0);
    }
    let name = args.file.display();
    let text = match &args.template {
        Some(template) => {
            let path = format!("{TEMPLATE_PREFIX}{template}");
            let context = format!("Error retrieving job template `{template}`");
            let variable = client.call(v1::variable(&path), &context).await?;
            match variable.items.and_then(|mut items| items.0.remove("template")) {
                Some(text) => text,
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
