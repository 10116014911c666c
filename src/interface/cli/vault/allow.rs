//! The `vault allow` command: writes a read policy for secrets, and grants it.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_model::vault::{SECRET_PREFIX, acl_name, clean_path, job_acl_name, read_policy};
use stead_sys::error::ErrorKind;

use super::{grant, note_data_segment};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Allow a role or policy of `vault` blocks to read secrets
///
/// With -job, the paths apply to that job only and are granted at once. Without it, they are added
/// to a shared ACL policy, which `stead vault grant` gives to jobs.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Role or policy as the `vault` block names it; an empty block uses `nomad-workloads`
    #[arg(value_name = "name")]
    name: String,
    /// Secrets to add, such as `kv/app` or `kv/app/*`, without the `data/` of KV v2
    #[arg(value_name = "path", required = true)]
    paths: Vec<String>,
    /// ID of the job
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    job: Option<String>,
    /// Replace the earlier paths instead of adding to them
    #[arg(long)]
    replace: bool,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let namespace = connection.namespace().unwrap_or_else(|| "default".to_owned());
    let for_job = args.job.as_ref().map(|job| job_acl_name(&args.name, &namespace, job));
    let name = for_job.unwrap_or_else(|| acl_name(&args.name));
    let client = connection.client();
    let current = match v1::policy(&name).json().send(&client).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Value::Null,
        Err(error) if Refusal::of(&error.to_string()) == Some(Refusal::AclDisabled) => {
            output::line("ACLs are disabled, so every job with a `vault` block reads all secrets");
            return Ok(0);
        }
        found => found.map_err(failed("Error reading ACL policy"))?,
    };
    let mut paths = if args.replace { Vec::new() } else { current_paths(&name, &current)? };
    for path in &args.paths {
        let path = clean_path(path).map_err(Failure::new)?;
        note_data_segment(&path);
        if !paths.contains(&path) {
            paths.push(path);
        }
    }
    let policy = json!({
        "Name": name,
        "Description": "Reads secrets of the built-in Vault store",
        "Rules": read_policy(paths.iter().map(String::as_str)),
        "JobACL": current["JobACL"],
    });
    client.call(v1::put_policy(&name).body(&policy), "Error writing ACL policy").await?;
    output::line(format!("Policy {name:?} can read {}", paths.join(", ")));
    if args.job.is_none() {
        output::note(format!("hint: grant it with `stead vault grant -job ID {name}`"));
        return Ok(0);
    }
    grant::grant(&grant::Args { name, job: args.job, all_jobs: false }, connection).await
}

/// Returns the paths of a policy that this command wrote. Fails if rewriting it would lose rules.
fn current_paths(name: &str, policy: &Value) -> Result<Vec<String>, Failure> {
    let Some(rules) = policy["Rules"].as_str() else { return Ok(Vec::new()) };
    let path = |line: &str| {
        let quoted = line.trim().strip_prefix("path ")?.strip_suffix(" {")?;
        let path: String = serde_json::from_str(quoted).ok()?;
        path.strip_prefix(SECRET_PREFIX).map(str::to_owned)
    };
    let paths: Vec<String> = rules.lines().filter_map(path).collect();
    if read_policy(paths.iter().map(String::as_str)) == rules {
        return Ok(paths);
    }
    let text = format!("ACL policy {name:?} has other rules, and was not changed");
    Err(Failure::new(text).hint("add -job or -replace, or edit it with `stead acl policy apply`"))
}
