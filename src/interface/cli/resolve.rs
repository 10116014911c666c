//! Resolves an ID prefix to a single job, allocation, evaluation, deployment or node.

use serde_json::Value;
use stead_api_client::{Call, Route, v1};
use stead_sys::escape::ShellWord;
use stead_view::{Allocation, Deployment, Node, PrefixMatch};

use super::client::Client;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

/// Prints `list` in the `-json` or `-t` format.
pub(super) async fn all(client: &Client, list: Call, format: &OutputFormat) -> Outcome {
    let list = client.call(list, "Error querying the list").await?;
    output::line(format.render(&list)?.unwrap_or_default());
    Ok(0)
}

/// A resolved job.
#[derive(Debug)]
pub(super) struct JobRef {
    pub(super) namespace: String,
    pub(super) id: String,
}

impl JobRef {
    /// Returns the request of `route` for this job.
    pub(super) fn at<T>(&self, route: Route<T>) -> Call<T> {
        route(&self.id).query(&self.query())
    }

    /// Returns the query parameters that select the job's namespace.
    pub(super) fn query(&self) -> [(&str, &str); 1] {
        [("namespace", &self.namespace)]
    }
}

/// The jobs that a prefix may match.
#[derive(Debug, Clone, Copy)]
pub(super) enum JobKind {
    Any,
    Periodic,
    Parameterized,
}

/// Resolves a job: an exact ID match wins, otherwise the prefix must be unique.
pub(super) async fn job(client: &Client, prefix: &str) -> Result<JobRef, Failure> {
    job_of_kind(client, prefix, JobKind::Any).await
}

/// Like [`job`], but only considers jobs of one kind.
pub(super) async fn job_of_kind(
    client: &Client,
    prefix: &str,
    kind: JobKind,
) -> Result<JobRef, Failure> {
    // The whole of an overlong ID would not fit into the URL.
    let start = &prefix[..prefix.floor_char_boundary(stead_model::job_alias::MAX_PLAIN_ID_BYTES)];
    let mut jobs = client.call(v1::jobs().with("prefix", start), "Error querying jobs").await?;
    jobs.retain(|job| start == prefix || job.id.starts_with(prefix));
    let kind = match kind {
        JobKind::Any => "",
        JobKind::Periodic => {
            jobs.retain(|job| job.periodic);
            "periodic "
        }
        JobKind::Parameterized => {
            jobs.retain(|job| job.parameterized_job);
            "parameterized "
        }
    };
    // The same ID may exist in several namespaces.
    if jobs.iter().any(|job| job.id == prefix) {
        jobs.retain(|job| job.id == prefix);
    }
    match jobs.as_slice() {
        [] => Err(Failure::new(format!("No {kind}job(s) with prefix or ID \"{prefix}\" found"))),
        [job] => Ok(JobRef { namespace: job.job_summary.namespace.clone(), id: job.id.clone() }),
        several => {
            let jobs = super::job::status::list_table(several);
            Err(Failure::new(format!("Prefix \"{prefix}\" matched multiple jobs\n\n{jobs}")))
        }
    }
}

/// Resolves an allocation by ID prefix and fetches it.
pub(super) async fn alloc(client: &Client, prefix: &str) -> Result<Allocation, Failure> {
    decode(alloc_json(client, prefix).await?)
}

/// Like [`alloc`], but returns the server's JSON unchanged.
pub(super) async fn alloc_json(client: &Client, prefix: &str) -> Result<Value, Failure> {
    let stub = unique_match(client, v1::allocs().json(), "allocation", prefix, |alloc| {
        [&alloc.job_id, &alloc.task_group, &alloc.client_status]
    })
    .await?;
    let call = v1::alloc(&decode::<PrefixMatch>(stub)?.id).json();
    client.call(call, "Error querying allocation").await
}

/// Resolves an evaluation by ID prefix, and returns the server's JSON unchanged.
pub(super) async fn eval_json(client: &Client, prefix: &str) -> Result<Value, Failure> {
    unique_match(client, v1::evals().json(), "evaluation", prefix, |eval| {
        [&eval.job_id, &eval.triggered_by, &eval.status]
    })
    .await
}

/// Resolves a deployment by ID prefix.
pub(super) async fn deployment(client: &Client, prefix: &str) -> Result<Deployment, Failure> {
    decode(deployment_json(client, prefix).await?)
}

/// Like [`deployment`], but returns the server's JSON unchanged.
pub(super) async fn deployment_json(client: &Client, prefix: &str) -> Result<Value, Failure> {
    unique_match(client, v1::deployments().json(), "deployment", prefix, |deployment| {
        [&deployment.job_id, &deployment.status, ""]
    })
    .await
}

/// Resolves a node by ID prefix and fetches it.
pub(super) async fn node(client: &Client, prefix: &str) -> Result<Node, Failure> {
    decode(node_json(client, prefix).await?)
}

/// Like [`node`], but returns the server's JSON unchanged.
pub(super) async fn node_json(client: &Client, prefix: &str) -> Result<Value, Failure> {
    let stub = unique_match(client, v1::nodes().json(), "node", prefix, |node| {
        [&node.name, &node.datacenter, &node.status]
    })
    .await?;
    client.call(v1::node(&decode::<PrefixMatch>(stub)?.id).json(), "Error querying node").await
}

/// Length of a displayed short ID. A prefix at least this long is never taken for a job name.
const SHORT_ID_LEN: usize = 8;

/// Returns the only element of `list` whose ID starts with `prefix`. If there are
/// several, the error lists their IDs and `columns`.
async fn unique_match(
    client: &Client,
    list: Call,
    noun: &str,
    prefix: &str,
    columns: fn(&PrefixMatch) -> [&str; 3],
) -> Result<Value, Failure> {
    if prefix.len() < 2 {
        let text = "Identifier must contain at least two characters.";
        let hint = not_found_with_hint(client, noun, prefix).await.hint;
        return Err(Failure { hint, ..Failure::new(text) });
    }
    if !prefix.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        return Err(not_found_with_hint(client, noun, prefix).await);
    }
    // Nomad matches prefixes as bytes, so the query needs an even number of hex digits. The last
    // digit is compared below.
    let digits = prefix.chars().filter(|c| *c != '-').count();
    let mut query = vec![("prefix", &prefix[..prefix.len() - digits % 2])];
    if client.config().namespace.is_empty() {
        query.push(("namespace", "*"));
    }
    let listed: Vec<Value> =
        client.call(list.query(&query).read_as(), &format!("Error querying {noun}")).await?;
    let mut matches = Vec::new();
    for json in listed {
        let item: PrefixMatch = decode(json.clone())?;
        if item.id.starts_with(prefix) {
            matches.push((item, json));
        }
    }
    // A short job name such as `db` may also be the ID prefix of another job's object.
    if prefix.len() < SHORT_ID_LEN && matches.iter().any(|(item, _)| item.job_id != prefix) {
        let failure = not_found_with_hint(client, noun, prefix).await;
        if failure.hint.is_some() {
            return Err(failure);
        }
    }
    match matches.len() {
        0 => Err(not_found(noun, prefix)),
        1 => Ok(matches.remove(0).1),
        _ => {
            let mut rows = vec![row(["ID", "", "", ""])];
            rows.extend(matches.iter().map(|(item, _)| {
                let [first, second, third] = columns(item);
                row([&format::id(&item.id, false), first, second, third])
            }));
            Err(Failure::new(format!("Prefix matched multiple {noun}s\n\n{}", table(&rows))))
        }
    }
}

/// Returns Nomad's not-found error, whose wording differs by object type.
fn not_found(noun: &str, prefix: &str) -> Failure {
    Failure::new(match noun {
        "node" => format!("No node(s) with prefix \"{prefix}\" found"),
        "deployment" => format!(
            "Error retrieving deployment: Deployment ID \"{prefix}\" matched no deployments"
        ),
        _ => format!("No {noun}(s) with prefix or id \"{prefix}\" found"),
    })
}

/// Returns the not-found error, with a hint if `word` names a job.
async fn not_found_with_hint(client: &Client, noun: &str, word: &str) -> Failure {
    let failure = not_found(noun, word);
    let list = match noun {
        "allocation" => "job allocs",
        "deployment" => "job deployments",
        _ => return failure,
    };
    match job(client, word).await {
        Ok(JobRef { id, .. }) if id == word || !word.chars().all(|c| c.is_ascii_hexdigit()) => {
            failure.hint(format!(
                "`{id}` is a job; list its {noun}s with `stead {list} {}`",
                ShellWord(&id)
            ))
        }
        Ok(_) | Err(_) => failure,
    }
}
