//! The `job inspect` command.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::job::JobSubmission;
use stead_sys::escape::HclValue;
use stead_view::Job;

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::{decode, decode_versions};
use crate::{format, output, output_format, resolve};

/// Print a submitted job as JSON
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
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

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let context = "Error inspecting job";
    let json: Value = match args.version {
        None => client.call(job.at(v1::job).json(), context).await?,
        Some(version) => {
            let history = client.call(job.at(v1::job_versions), context).await?;
            let position = decode_versions(&history)?.iter().position(|job| job.version == version);
            let json = position.and_then(|position| history.versions.into_iter().nth(position));
            json.ok_or_else(|| {
                Failure::new(format!("{context}: job {} with version {version} not found", job.id))
            })?
        }
    };
    if args.hcl {
        let version = decode::<Job>(json)?.version.to_string();
        let query = [("namespace", job.namespace.as_str()), ("version", version.as_str())];
        let submission = client.call(v1::job_submission(&job.id).query(&query), context).await?;
        output::document(submission.source.trim_end());
        if args.with_vars {
            output::document(&format!("\n# Variables\n{}", variables(&submission)));
        }
        return Ok(0);
    }
    output::line(match &args.t {
        Some(template) => output_format::render_template(Some(template), &json)?,
        None => format::json(&json!({ "Job": json })),
    });
    Ok(0)
}

/// Formats a submission's variables in `-var-file` syntax.
fn variables(submission: &JobSubmission) -> String {
    let flags = submission
        .variable_flags
        .iter()
        .map(|(name, value)| format!("{name} = {}", HclValue(&json!(value))));
    let file = Some(submission.variables.trim_end().to_owned()).filter(|file| !file.is_empty());
    flags.chain(file).collect::<Vec<_>>().join("\n")
}
