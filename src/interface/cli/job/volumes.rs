//! The `job release-volumes` command, and the table of host volume claims.

use stead_api_client::v1;
use stead_model::volume_claim::VolumeClaim;
use stead_sys::escape::ShellWord;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{self, row, table};
use crate::resolve::JobRef;

/// Allow a job to start on a node that does not have its host volume data
///
/// A job that has written to a host volume is placed only on the node with that data. Copy the data
/// before you release the job: it may otherwise start on an empty directory.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Full job ID; the job may be stopped or purged
    job: String,
    /// Release only the claims on this node, given by name or ID prefix
    #[arg(long)]
    node: Option<String>,
    /// Release only the claims on this host volume
    #[arg(long)]
    volume: Option<String>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let filters = [("node", &args.node), ("volume", &args.volume)].into_iter();
    let query: Vec<_> = filters.filter_map(|(key, value)| Some((key, value.as_deref()?))).collect();
    let context = "Error releasing host volumes";
    let released =
        connection.client().call(v1::release_claims(&args.job).query(&query), context).await?;
    if released.is_empty() {
        return Err(Failure::new(format!(
            "Job \"{0}\" has no matching host volume claims, so nothing was released\n\
             hint: `stead job status {1}` lists the claims",
            args.job,
            ShellWord(&args.job)
        )));
    }
    output::line(format!("Released host volume claims\n{}", claims_table(&released, false)));
    Ok(0)
}

/// Prints the job's claims, if it has any. Nomad's servers lack the route.
pub(super) async fn print_claims(client: &Client, job: &JobRef, verbose: bool) {
    let claims = client.find(job.at(v1::job_claims)).await.unwrap_or_default();
    if !claims.is_empty() {
        output::line(format!("\nHost Volume Claims\n{}", claims_table(&claims, verbose)));
    }
}

fn claims_table(claims: &[VolumeClaim], verbose: bool) -> String {
    let mut rows = vec![row(["Volume", "Instance", "Node ID", "Node Name"])];
    rows.extend(claims.iter().map(|claim| {
        vec![
            claim.volume.clone(),
            format!("{}[{}]", claim.group, claim.instance),
            format::id(claim.node_id.as_str(), verbose),
            claim.node_name.clone(),
        ]
    }));
    table(&rows)
}
