//! ◇ From a prefix to the one thing that it names, as every command that takes an id does; or to all there are, for a program.

use serde_json::Value;

use super::connection::failed;
use super::exit::{Failure, Outcome};
use super::format::{self, is_true, text};
use super::output::{self, row, table};
use super::output_format::Form;
use crate::cli::client::{Client, escape};

/// Prints all that `path` lists, as a program wants it.
pub(super) async fn all(client: &Client, path: &str, form: &Form) -> Outcome {
    let found: Value =
        client.get_json(path, &[]).await.map_err(failed("Error querying the list"))?;
    output::line(form.of(&found)?.unwrap_or_default());
    Ok(0)
}

/// The job that `prefix` names: an exact ID first, else the only one that begins so.
/// Returns its namespace and ID.
pub(super) async fn job(client: &Client, prefix: &str) -> Result<(String, String), Failure> {
    job_of(client, prefix, "").await
}

/// As [`job`], among the `periodic` or `parameterized` ones only.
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
    // There may be one in each namespace.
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

/// The allocation that `prefix` names.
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

/// The evaluation that `prefix` names.
pub(super) async fn eval(client: &Client, prefix: &str) -> Result<Value, Failure> {
    one(client, "/v1/evaluations", "evaluation", prefix, |eval| {
        [text(eval, "ID"), text(eval, "JobID"), text(eval, "TriggeredBy"), text(eval, "Status")]
            .map(str::to_owned)
    })
    .await
}

/// The deployment that `prefix` names.
pub(super) async fn deployment(client: &Client, prefix: &str) -> Result<Value, Failure> {
    one(client, "/v1/deployments", "deployment", prefix, |deployment| {
        [text(deployment, "ID"), text(deployment, "JobID"), text(deployment, "Status"), ""]
            .map(str::to_owned)
    })
    .await
}

/// The node that `prefix` names.
pub(super) async fn node(client: &Client, prefix: &str) -> Result<Value, Failure> {
    let stub = one(client, "/v1/nodes", "node", prefix, |node| {
        [text(node, "ID"), text(node, "Name"), text(node, "Datacenter"), text(node, "Status")]
            .map(str::to_owned)
    })
    .await?;
    let path = format!("/v1/node/{}", escape(text(&stub, "ID")));
    client.get_json(&path, &[]).await.map_err(failed("Error querying node"))
}

/// As many characters of an ID are shown. Who gives that many means an ID.
const SHOWN: usize = 8;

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
    // Nomad: ids are bytes, so a prefix of an odd length loses its last character; it is compared below.
    let digits = prefix.chars().filter(|c| *c != '-').count();
    let even = &prefix[..prefix.len() - digits % 2];
    let what = format!("Error querying {noun}");
    let mut query = vec![("prefix", even)];
    if client.config().namespace.is_empty() {
        query.push(("namespace", "*"));
    }
    let found: Vec<Value> = client.get_json(path, &query).await.map_err(failed(&what))?;
    let mut found: Vec<Value> =
        found.into_iter().filter(|v| text(v, "ID").starts_with(prefix)).collect();
    // A job's name may begin the ID of what is another job's.
    if prefix.len() < SHOWN && found.iter().any(|value| text(value, "JobID") != prefix) {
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

/// Nomad: the words differ from noun to noun.
fn none(noun: &str, prefix: &str) -> Failure {
    Failure::new(match noun {
        "node" => format!("No node(s) with prefix \"{prefix}\" found"),
        "deployment" => format!(
            "Error retrieving deployment: Deployment ID \"{prefix}\" matched no deployments"
        ),
        _ => format!("No {noun}(s) with prefix or id \"{prefix}\" found"),
    })
}

/// For a word that cannot begin an id; most often it is a job's.
async fn no_id(client: &Client, noun: &str, word: &str) -> Failure {
    let failure = none(noun, word);
    let list = match noun {
        "allocation" => "job allocs",
        "deployment" => "job deployments",
        _ => return failure,
    };
    match job(client, word).await {
        Ok((_, id)) if id == word || !word.chars().all(|c| c.is_ascii_hexdigit()) => {
            failure.hint(format!("`{id}` is a job; its {noun}s are listed by `stead {list} {id}`"))
        }
        Ok(_) | Err(_) => failure,
    }
}
