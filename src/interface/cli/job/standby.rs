//! The `job standby` command, and the standby copies in the status of a job or a project.

use serde_json::json;
use stead_api_client::v1;
use stead_view::Standby;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::resolve::{self, JobRef};

/// List the standby copies of jobs and projects, with their ages
///
/// A job requests a copy of its data on another node with `stead_standby = "true"` in its `meta`,
/// and a Compose file with `x-stead-standby: true`. If the job's node is lost, so are the writes
/// since the last copy.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Job ID or ID prefix [default: all jobs]
    job: Option<String>,
    /// Move the copy with this ID to the trash. A job that still requests a copy gets a new one
    #[arg(long, value_name = "ID", conflicts_with = "job")]
    discard: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    if let Some(id) = &args.discard {
        let (query, context) = ([("id", id.as_str())], "Error discarding the standby copy");
        let call = v1::discard_standby().query(&query).body(&json!({})).json();
        let copy = client.call(call, context).await?;
        args.format.print(copy, |copy: Standby| discarded(&copy))?;
        return Ok(0);
    }
    let (job, context) = (args.job.as_deref().unwrap_or_default(), "Error listing standby copies");
    // A copy can outlast its job, so the exact ID is tried first.
    let mut all = client.call(v1::standbys().with("job", job).json(), context).await?;
    if !job.is_empty() && decode::<Vec<Standby>>(all.clone())?.is_empty() {
        let job = resolve::job(&client, job).await?;
        all = client.call(v1::standbys().query(&query(&job)).json(), context).await?;
    }
    args.format.print(all, |all: Vec<Standby>| list(&all))?;
    Ok(0)
}

fn discarded(copy: &Standby) -> String {
    let Standby { id, node, .. } = copy;
    if copy.age_millis.is_none() {
        return format!("Discarded standby copy {id}, which was not complete");
    }
    format!("Standby copy {id} goes to the trash of {node} as soon as that node responds")
}

fn query(job: &JobRef) -> [(&str, &str); 2] {
    [("namespace", &job.namespace), ("job", &job.id)]
}

/// Nomad's servers and earlier releases lack the route.
pub(crate) async fn of_job(client: &Client, job: &JobRef) -> Vec<Standby> {
    client.find(v1::standbys().query(&query(job))).await.unwrap_or_default()
}

/// Prints the job's copies, if it has any.
pub(super) async fn print_section(client: &Client, job: &JobRef) {
    let copies = of_job(client, job).await;
    if !copies.is_empty() {
        output::line(format!("\nStandby Copies\n{}", list(&copies)));
    }
}

/// Prints one line for each copy to standard error.
pub(crate) async fn print_notes(client: &Client, job: &JobRef) {
    for copy in of_job(client, job).await {
        output::note(format!("Standby copy: {}", copy.summary().replace('\n', " ")));
    }
}

/// Warns that a project with a copy is deployed from files that are not on its node.
pub(crate) async fn warn_about_files(client: &Client, job: &JobRef) {
    if let Some(Standby { source, .. }) = of_job(client, job).await.first() {
        output::note(format!(
            "warning: this command does not change the project's files on {source}, which a failover \
             takes along\nhint: copy your changes to {source}, or `stead compose up` there reverts them"
        ));
    }
}

/// Warns about the copies on a node that no longer accepts allocations.
pub(crate) async fn warn_about_drain(client: &Client, node: &str) {
    let all = client.find(v1::standbys().namespace("*")).await.unwrap_or_default();
    for copy in all.iter().filter(|it| it.node == node) {
        output::note(format!(
            "warning: {node} is the standby of job {}, which cannot fail over until another node has \
             a copy; hint: see `stead job standby`",
            copy.job
        ));
    }
}

fn list(copies: &[Standby]) -> String {
    if copies.is_empty() {
        return "No standby copies".to_owned();
    }
    let mut rows = vec![row(["ID", "Jobs", "Source", "Standby", "Age", "Failover", "Status"])];
    let mut notes = Vec::new();
    for it in copies {
        let (age, mode) =
            (it.age().unwrap_or_default(), if it.is_automatic { "auto" } else { "manual" });
        rows.push(row([&it.id, &it.jobs.join(","), &it.source, &it.node, &age, mode, &it.status]));
        let texts = [&it.error].into_iter().chain(&it.warnings).filter(|text| !text.is_empty());
        notes.extend(texts.map(|text| format!("\n{}: {}", it.job, text.replace('\n', " "))));
        if it.status == Standby::SOURCE_LOST {
            notes.push(format!("; hint: {}", it.hint()));
        }
    }
    table(&rows) + &notes.concat()
}
