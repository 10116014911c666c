//! The `job action` command, and its alias `action`.

use stead_api_client::v1;
use stead_view::Job;

use super::exec::SessionArgs;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::resolve::{self, JobRef};

/// Run a command that an `action` block of a job defines
///
/// The action runs in the newest allocation whose task is running, unless -alloc selects one. Exits
/// with the action's exit code. `stead job status` lists a job's actions.
///
/// Example:
///
///   stead job action -job redis flush-cache
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Name of the action
    #[arg(value_name = "action")]
    name: String,
    /// Job ID or ID prefix
    #[arg(long)]
    job: String,
    /// ID or ID prefix of the allocation to run the action in
    #[arg(long, alias = "allocation", value_name = "ID")]
    alloc: Option<String>,
    /// Task group; required if several groups have the action
    #[arg(long)]
    group: Option<String>,
    /// Task; required if several tasks have the action
    #[arg(long)]
    task: Option<String>,
    #[command(flatten)]
    session: SessionArgs,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let (alloc, task) = if let Some(prefix) = &args.alloc {
        let alloc = resolve::alloc(&client, prefix).await?;
        if (&alloc.namespace, &alloc.job_id) != (&job.namespace, &job.id) {
            let text = format!("job {} does not have allocation {}", job.id, alloc.id);
            return Err(Failure::new(text).hint("`stead job allocs` lists a job's allocations"));
        }
        let (_, task) = find_task(&alloc.job, Some(&alloc.task_group), &args)?;
        (alloc.id, task)
    } else {
        let definition = client.call(job.at(v1::job), "Error querying job").await?;
        let (group, task) = find_task(&definition, args.group.as_deref(), &args)?;
        (newest_running(&client, &job, &group, &task).await?, task)
    };
    let query = [
        ("namespace", job.namespace.as_str()),
        ("action", args.name.as_str()),
        ("task", task.as_str()),
        ("allocID", alloc.as_str()),
    ];
    args.session.run(&client, v1::run_action(&job.id).query(&query)).await
}

/// Returns the group and the task that have the action.
fn find_task(job: &Job, group: Option<&str>, args: &Args) -> Result<(String, String), Failure> {
    let mut found = job.actions().filter(|(in_group, task, action)| {
        action.name == args.name
            && group.is_none_or(|name| in_group.name == name)
            && args.task.as_ref().is_none_or(|name| task.name == *name)
    });
    let problem = match (found.next(), found.next()) {
        (Some((group, task, _)), None) => return Ok((group.name.clone(), task.name.clone())),
        (Some(_), Some(_)) => "is defined by several tasks",
        (None, _) if group.is_some() || args.task.is_some() => {
            "is not defined by the selected tasks"
        }
        (None, _) => "is not defined",
    };
    let choices = job.actions().map(|(group, task, action)| {
        format!("\n  -group {} -task {} {}", group.name, task.name, action.name)
    });
    let hint = match choices.collect::<String>().as_str() {
        "" => "the job has no actions; add an `action` block to a task".to_owned(),
        choices => format!("the job has these actions:{choices}"),
    };
    Err(Failure::new(format!("action \"{}\" of job \"{}\" {problem}", args.name, job.id))
        .hint(hint))
}

/// Returns the ID of the group's newest allocation in which the task runs.
async fn newest_running(
    client: &Client,
    job: &JobRef,
    group: &str,
    task: &str,
) -> Result<String, Failure> {
    let allocs = client.call(job.at(v1::job_allocs), "Error fetching allocations").await?;
    let running = allocs.into_iter().filter(|alloc| alloc.runs(group, task));
    running.max_by_key(|alloc| alloc.create_index).map(|alloc| alloc.id).ok_or_else(|| {
        Failure::new(format!(
            "task \"{task}\" of job \"{}\" is not running in any allocation",
            job.id
        ))
        .hint("`stead job status` shows the job's allocations")
    })
}
