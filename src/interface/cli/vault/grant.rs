//! The `vault grant`, `vault revoke` and `vault grants` commands.

use stead_api_client::{Call, v1};
use stead_model::vault::Grant;
use stead_sys::error::ErrorKind;

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::failed;

/// Selects a policy and a job
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// ACL policy or role, or its name in Vault; a role stands for the policies that it has now
    #[arg(value_name = "name")]
    pub(super) name: String,
    /// ID of the job, which covers its periodic and dispatched children
    #[arg(long, value_name = "ID", required_unless_present = "all_jobs")]
    pub(super) job: Option<String>,
    /// Select all present and future jobs of the namespace
    #[arg(long, conflicts_with = "job")]
    pub(super) all_jobs: bool,
}

/// Output flags of `grants`
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

/// Sends a change, and returns the grants that it affected. `hint` explains a 404.
async fn change(
    args: &Args,
    connection: &Connection,
    call: Call<Vec<Grant>>,
    hint: &str,
) -> Result<Vec<Grant>, Failure> {
    let query = [
        ("policy", args.name.as_str()),
        ("job", args.job.as_deref().unwrap_or_default()),
        ("all_jobs", if args.all_jobs { "true" } else { "false" }),
    ];
    call.query(&query).send(&connection.client()).await.map_err(|error| {
        let is_missing = error.kind() == ErrorKind::NotFound;
        let failure = failed("Error changing grants")(error);
        if is_missing { failure.hint(hint) } else { failure }
    })
}

fn jobs(grant: &Grant) -> String {
    match grant.job_id.as_str() {
        "" => format!("all jobs in namespace {:?}", grant.namespace),
        id => format!("job {id:?} in namespace {:?}", grant.namespace),
    }
}

pub(super) async fn grant(args: &Args, connection: &Connection) -> Outcome {
    let hint = "`stead vault allow` creates a policy for secrets; without ACLs, none is needed";
    for grant in change(args, connection, v1::add_vault_grant(), hint).await? {
        output::line(format!("Granted policy {:?} to {}", grant.policy, jobs(&grant)));
    }
    Ok(0)
}

pub(super) async fn revoke(args: &Args, connection: &Connection) -> Outcome {
    let hint = "`stead vault grants` lists the grants; a policy that is attached to a job is \
        detached by `stead acl policy apply` without -job";
    for grant in change(args, connection, v1::remove_vault_grant(), hint).await? {
        output::line(format!("Revoked policy {:?} from {}", grant.policy, jobs(&grant)));
    }
    Ok(0)
}

pub(super) async fn list(args: ListArgs, connection: &Connection) -> Outcome {
    let grants = connection.client().call(v1::vault_grants(), "Error listing grants").await?;
    args.format.print(grants, |grants: Vec<Grant>| {
        if grants.is_empty() {
            return "No grants found".to_owned();
        }
        let mut rows = vec![row(["Namespace", "Job ID", "Policy"])];
        rows.extend(grants.into_iter().map(|Grant { policy, namespace, job_id }| {
            vec![namespace, if job_id.is_empty() { "<all>".to_owned() } else { job_id }, policy]
        }));
        table(&rows)
    })
}
