//! Resolves an ID prefix to a single job, allocation, evaluation, deployment or node.

use serde_json::Value;

use super::connection::failed;
use super::exit::{Failure, Outcome};
use super::format::{self, is_true, text};
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use crate::cli::client::{Client, escape};

/// Prints the list at `path` in the `-json` or `-t` format.
pub(super) async fn all(client: &Client, path: &str, form: &OutputFormat) -> Outcome {
    let found: Value =
        client.get_json(path, &[]).await.map_err(failed("Error querying the list"))?;
    output::line(form.render(&found)?.unwrap_or_default());
    Ok(0)
}

/// Resolves a job: an exact ID match wins, otherwise the prefix must be unique.
pub(super) async fn job(client: &Client, prefix: &str) -> Result<(String, String), Failure> {
    job_of(client, prefix, "").await
}

/// Like [`job`], but restricted to `periodic` or `parameterized` jobs.
pub(super) async fn job_of(
    client: &Client,
    prefix: &str,
    kind: &str,
) -> Result<(String, String), Failure> {
    let mut found: Vec<Value> = client
        .get_json("/v1/jobs", &[("prefix", prefix)])
        .await
        .map_err(failed("Error querying jobs"))?;
    let kind = match kind {
        "periodic" => {
            found.retain(|job| is_true(job, "Periodic"));
            "periodic "
        }
        "parameterized" => {
            found.retain(|job| is_true(job, "ParameterizedJob"));
            "parameterized "
        }
        _ => "",
    };
    let key = |job: &Value| {
        (text(&job["JobSummary"], "Namespace").to_owned(), text(job, "ID").to_owned())
    };
    // The same ID may exist in several namespaces.
    let is_exact = |job: &Value| text(job, "ID") == prefix;
    if found.iter().any(is_exact) {
        found.retain(is_exact);
    }
    match found.as_slice() {
        [] => Err(Failure::new(format!("No {kind}job(s) with prefix or ID \"{prefix}\" found"))),
        [one] => Ok(key(one)),
        many => Err(Failure::new(format!(
            "Prefix \"{prefix}\" matched multiple jobs\n\n{}",
            super::job::status::list_table(many)
        ))),
    }
}

/// Resolves an allocation by ID prefix and fetches it.
pub(super) async fn alloc(client: &Client, prefix: &str) -> Result<Value, Failure> {
    let stub = one(client, "/v1/allocations", "allocation", prefix, |alloc| {
        [
            text(alloc, "ID"),
            text(alloc, "JobID"),
            text(alloc, "TaskGroup"),
            text(alloc, "ClientStatus"),
        ]
        .map(str::to_owned)
    })
    .await?;
    let path = format!("/v1/allocation/{}", escape(text(&stub, "ID")));
    client.get_json(&path, &[]).await.map_err(failed("Error querying allocation"))
}

/// Resolves an evaluation by ID prefix.
pub(super) async fn eval(client: &Client, prefix: &str) -> Result<Value, Failure> {
    one(client, "/v1/evaluations", "evaluation", prefix, |eval| {
        [text(eval, "ID"), text(eval, "JobID"), text(eval, "TriggeredBy"), text(eval, "Status")]
            .map(str::to_owned)
    })
    .await
}

/// Resolves a deployment by ID prefix.
pub(super) async fn deployment(client: &Client, prefix: &str) -> Result<Value, Failure> {
    one(client, "/v1/deployments", "deployment", prefix, |deployment| {
        [text(deployment, "ID"), text(deployment, "JobID"), text(deployment, "Status"), ""]
            .map(str::to_owned)
    })
    .await
}

/// Resolves a node by ID prefix and fetches it.
pub(super) async fn node(client: &Client, prefix: &str) -> Result<Value, Failure> {
    let stub = one(client, "/v1/nodes", "node", prefix, |node| {
        [text(node, "ID"), text(node, "Name"), text(node, "Datacenter"), text(node, "Status")]
            .map(str::to_owned)
    })
    .await?;
    let path = format!("/v1/node/{}", escape(text(&stub, "ID")));
    client.get_json(&path, &[]).await.map_err(failed("Error querying node"))
}

/// Length of a displayed short ID. A prefix at least this long is never taken for a job name.
const SHORT_ID_LEN: usize = 8;

async fn one(
    client: &Client,
    path: &str,
    noun: &str,
    prefix: &str,
    describe: impl Fn(&Value) -> [String; 4],
) -> Result<Value, Failure> {
    if prefix.len() < 2 {
        let text = "Identifier must contain at least two characters.";
        return Err(Failure { hint: no_id(client, noun, prefix).await.hint, ..Failure::new(text) });
    }
    if !prefix.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        return Err(no_id(client, noun, prefix).await);
    }
    // Nomad matches prefixes as bytes, so the query needs an even number of hex digits. The last
    // digit is compared below.
    let digits = prefix.chars().filter(|c| *c != '-').count();
    let even = &prefix[..prefix.len() - digits % 2];
    let context = format!("Error querying {noun}");
    let mut query = vec![("prefix", even)];
    if client.config().namespace.is_empty() {
        query.push(("namespace", "*"));
    }
    let found: Vec<Value> = client.get_json(path, &query).await.map_err(failed(&context))?;
    let mut found: Vec<Value> =
        found.into_iter().filter(|v| text(v, "ID").starts_with(prefix)).collect();
    // A short job name such as `db` may also be the ID prefix of another job's object.
    if prefix.len() < SHORT_ID_LEN && found.iter().any(|value| text(value, "JobID") != prefix) {
        let failure = no_id(client, noun, prefix).await;
        if failure.hint.is_some() {
            return Err(failure);
        }
    }
    match found.len() {
        0 => Err(none(noun, prefix)),
        1 => Ok(found.remove(0)),
        _ => {
            let mut rows = vec![row(["ID", "", "", ""])];
            rows.extend(found.iter().map(|value| {
                let [full, a, b, c] = describe(value);
                vec![format::id(&full, false), a, b, c]
            }));
            Err(Failure::new(format!("Prefix matched multiple {noun}s\n\n{}", table(&rows))))
        }
    }
}

/// Returns Nomad's not-found error, whose wording differs by object type.
fn none(noun: &str, prefix: &str) -> Failure {
    Failure::new(match noun {
        "node" => format!("No node(s) with prefix \"{prefix}\" found"),
        "deployment" => format!(
            "Error retrieving deployment: Deployment ID \"{prefix}\" matched no deployments"
        ),
        _ => format!("No {noun}(s) with prefix or id \"{prefix}\" found"),
    })
}

/// Returns the not-found error, with a hint if `word` names a job.
async fn no_id(client: &Client, noun: &str, word: &str) -> Failure {
    let failure = none(noun, word);
    let list = match noun {
        "allocation" => "job allocs",
        "deployment" => "job deployments",
        _ => return failure,
    };
    match job(client, word).await {
        Ok((_, id)) if id == word || !word.chars().all(|c| c.is_ascii_hexdigit()) => {
            failure.hint(format!("`{id}` is a job; list its {noun}s with `stead {list} {id}`"))
        }
        Ok(_) | Err(_) => failure,
    }
}
