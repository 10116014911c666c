//! The `job inspect` command.

use serde_json::{Value, json};

use crate::cli::client::escape;
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, list, number, text};
use crate::cli::{output, output_format, resolve};

/// Print a submitted job as JSON
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(in crate::cli) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Job version to print [default: the latest]
    #[arg(long, value_name = "VERSION")]
    version: Option<i64>,
    /// Accepted for Nomad compatibility; JSON is the default output
    #[arg(long)]
    json: bool,
    /// Format the job with a Go template, such as '{{.Version}}'
    #[arg(short, value_name = "template", conflicts_with = "json")]
    t: Option<String>,
    /// Print the job's original source instead
    #[arg(long)]
    hcl: bool,
    /// With -hcl, also print the variables that the job was submitted with
    #[arg(long, requires = "hcl")]
    with_vars: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job(&client, &args.job).await?;
    let query = [("namespace", namespace.as_str())];
    let context = "Error inspecting job";
    let mut job: Value = match args.version {
        None => client
            .get_json(&format!("/v1/job/{}", escape(&id)), &query)
            .await
            .map_err(failed(context))?,
        Some(version) => {
            let path = format!("/v1/job/{}/versions", escape(&id));
            let versions: Value = client.get_json(&path, &query).await.map_err(failed(context))?;
            let found =
                list(&versions, "Versions").iter().find(|job| number(job, "Version") == version);
            found.cloned().ok_or_else(|| {
                Failure::new(format!("{context}: job {id} with version {version} not found"))
            })?
        }
    };
    if args.hcl {
        let path = format!("/v1/job/{}/submission", escape(&id));
        let version = number(&job, "Version").to_string();
        let query = [("namespace", namespace.as_str()), ("version", version.as_str())];
        let submission: Value = client.get_json(&path, &query).await.map_err(failed(context))?;
        output::line(text(&submission, "Source").trim_end());
        if args.with_vars {
            output::line(format!("\n# Variables\n{}", variables(&submission)));
        }
        return Ok(0);
    }
    output::line(match &args.t {
        Some(template) => output_format::render_template(Some(template), &job)?,
        None => format::json(&json!({ "Job": job.take() })),
    });
    Ok(0)
}

/// Formats a submission's variables in `-var-file` syntax.
fn variables(submission: &Value) -> String {
    let flags = submission["VariableFlags"].as_object().into_iter().flatten();
    let flags = flags.map(|(name, value)| format!("{name} = {value}"));
    let file = text(submission, "Variables").trim_end().to_owned();
    let file = Some(file).filter(|file| !file.is_empty());
    flags.chain(file).collect::<Vec<_>>().join("\n")
}
