//! The `compose down` command.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::Method;
use stead_compose::convert::Options;
use stead_compose::deploy;
use stead_model::host_volume::HostVolumeStub;
use stead_model::image_volume;
use stead_model::named_volume::named_mounts;
use stead_model::trash::MOUNTED_BY;
use stead_view::status::ClientStatus;
use stead_view::{Allocation, Job, WriteResult};

use super::api::failure;
use super::deployed;
use super::project::ProjectArgs;
use crate::client::{Client, ClientError, escape};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::{failed, get, send, watch};
use crate::resolve::JobRef;
use crate::{format, output};

/// Time for all services to stop, after which the command leaves the rest to a later one.
const STOP_TIMEOUT: Duration = Duration::from_mins(10);
/// Replicas of each service whose image volumes are looked up, since it may have been scaled down.
const MIN_REPLICAS: u64 = 64;

/// Stop the project's services, and delete its job and variables
///
/// Keeps the volumes unless -volumes is given. Bind mounts and external volumes are always kept,
/// and so is a volume that another job mounts, even a stopped one.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Also delete the project's volumes; their data goes to the trash for 7 days
    #[arg(long, short)]
    volumes: bool,
    /// Delete the data of the volumes at once
    #[arg(long, requires = "volumes")]
    no_trash: bool,
    /// Accepted for Compose compatibility; all services of the project are removed
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let (client, files) = (connection.client(), args.project.after(outer).with_all_profiles());
    let job = files.job(connection)?;
    let stored = deployed::find(&client, &job).await?;
    let volumes = volumes(&files, &job.id, stored.as_ref());
    let mut nodes = BTreeSet::new();
    if let Some(stored) = &stored {
        let last = deploy::remembered(&client, &job.namespace, &job.id).await.map_err(failure)?;
        if let Some(loaded) = files.load_quietly() {
            files.confirm_directory(&job, &loaded.project.directory, last.as_ref())?;
        }
        let context = "Error reading allocations";
        let allocs: Vec<Allocation> = job.get(&client, "/allocations", context).await?;
        nodes.extend(allocs.into_iter().map(|alloc| alloc.node_id));
        let names: Vec<&str> = deployed::services(stored).map(String::as_str).collect();
        output::line(format!("Stopping {}", names.join(", ")));
        stop(&client, &job).await?;
        output::line(format!("Removed project \"{}\"", job.id));
        if let Some(flags) = last.as_ref().and_then(deployed::exposure_flags) {
            output::note(format!(
                "hint: its domains and public ports are forgotten; `stead compose up {flags}` \
                 restores them"
            ));
        }
    } else {
        output::line(format!("Project \"{}\" is not running", job.id));
    }
    deploy::remove_variables(&client, &job.namespace, &job.id).await.map_err(failure)?;
    if volumes.is_empty() {
        if args.volumes && stored.is_none() && files.is_named_only() {
            output::note("No volume was deleted, because the project's files were not found");
            output::note("hint: pass them with -f, or use `stead volume delete`");
        }
        return Ok(0);
    }
    let query = [("namespace", job.namespace.as_str()), ("type", "host")];
    let listed =
        get::<Vec<HostVolumeStub>>(&client, "/v1/volumes", &query, "Error listing volumes");
    let mut listed =
        listed.await.or_else(|error| if args.volumes { Err(error) } else { Ok(Vec::new()) })?;
    listed.retain(|stub| stub.plugin_id == "local" && volumes.contains_key(&stub.name));
    let (nodes, mut code) = (own_nodes(nodes, &listed), 0);
    for stub in &listed {
        let node = stub.node_id.to_string();
        if !nodes.contains(&node) {
            let node = format::id(&node, false);
            output::line(format!("Kept volume {} on node {node}, with ID {}", stub.name, stub.id));
        } else if args.volumes && volumes[&stub.name] {
            code = code.max(delete(&client, &job, stub, args.no_trash).await);
        } else {
            output::line(format!("Kept volume {}", stub.name));
        }
    }
    if args.volumes && nodes.is_empty() && !listed.is_empty() {
        return Err(Failure::new("No volume was deleted, because several nodes have such volumes")
            .hint("delete them by ID with `stead volume delete`"));
    }
    Ok(code)
}

/// Returns the nodes whose volumes are the project's, because a name is unique only on one node.
/// `used` are the nodes of its allocations. Without any, the volumes must all be on one node.
fn own_nodes(used: BTreeSet<String>, volumes: &[HostVolumeStub]) -> BTreeSet<String> {
    let with_data: BTreeSet<String> = volumes.iter().map(|stub| stub.node_id.to_string()).collect();
    if used.is_empty() && with_data.len() == 1 { with_data } else { used }
}

/// Returns the project's volumes, each with whether it is the project's to delete.
///
/// Only the files can claim a volume whose name lacks the project's prefix, and not if they may
/// belong to another project.
fn volumes(files: &ProjectArgs, name: &str, stored: Option<&Job>) -> BTreeMap<String, bool> {
    let has_prefix = |volume: &str| volume.strip_prefix(name).is_some_and(|it| it.starts_with('_'));
    let groups = || stored.iter().flat_map(|job| &job.task_groups);
    let external = groups().filter_map(|group| group.meta.get(deploy::EXTERNAL_VOLUMES_META));
    let external: BTreeSet<&str> = external.flat_map(|names| names.split(' ')).collect();
    let tasks = groups().flat_map(|group| &group.tasks);
    let mounts = tasks.filter_map(|task| task.config.as_object()).flat_map(named_mounts);
    let mounted: BTreeSet<&str> = mounts.map(|mount| mount.name).collect();
    let mut found: BTreeMap<String, bool> = mounted
        .iter()
        .map(|volume| ((*volume).to_owned(), has_prefix(volume) && !external.contains(volume)))
        .collect();
    let of_image = |service: &str, count: i64| -> Vec<_> {
        let indexes = 0..count.unsigned_abs().max(MIN_REPLICAS);
        indexes.map(|index| (image_volume::name_in_project(name, service, index), true)).collect()
    };
    for group in groups() {
        found.extend(group.tasks.iter().flat_map(|task| of_image(&task.name, group.count)));
    }
    let Some(project) = files.load_quietly().map(|loaded| loaded.project) else { return found };
    found.extend(project.services.iter().flat_map(|service| of_image(&service.name, 0)));
    // The conversion names the anonymous volumes.
    let options = Options { directory: Some(project.directory.clone()), ..Options::default() };
    let converted = stead_compose::convert(&project, &options).unwrap_or_default().volumes;
    let declared = project.volumes.into_values().map(|volume| (volume.name, volume.external));
    for (volume, is_external) in converted.into_iter().chain(declared) {
        if !files.is_named_only() || has_prefix(&volume) || mounted.contains(volume.as_str()) {
            let is_own = !is_external && !external.contains(volume.as_str());
            found.insert(volume, is_own);
        }
    }
    found
}

/// Stops the job, and purges it once its tasks have exited and so have released the volumes.
async fn stop(client: &Client, job: &JobRef) -> Result<(), Failure> {
    let (context, path, query) = ("Error stopping the project", job.path(""), job.query());
    send::<WriteResult>(client, Method::DELETE, &path, &query, context).await?;
    let exited = async {
        let (allocs_path, mut index) = (job.path("/allocations"), 0);
        loop {
            let allocs: Vec<Allocation> =
                watch(client, &allocs_path, &query, &mut index, context).await?;
            if allocs.iter().all(|alloc| {
                alloc.has_exited() || alloc.client_status() == ClientStatus::Disconnected
            }) {
                return Ok::<(), Failure>(());
            }
        }
    };
    tokio::time::timeout(STOP_TIMEOUT, exited).await.map_err(|_| {
        Failure::new("The services are still stopping")
            .hint("`stead compose ps` shows them; run this command again to finish")
    })??;
    let query = [query[0], ("purge", "true")];
    send::<WriteResult>(client, Method::DELETE, &path, &query, context).await.map(drop)
}

/// Deletes a volume, and returns the exit code.
async fn delete(client: &Client, job: &JobRef, stub: &HostVolumeStub, no_trash: bool) -> u8 {
    let (path, name) = (format!("/v1/volume/host/{}", escape(&stub.id)), &stub.name);
    let no_trash = no_trash.to_string();
    let query = [job.query()[0], ("if_unused", "true"), ("no_trash", &no_trash)];
    match client.send(Method::DELETE, &path, &query, None).await {
        Ok(response) => {
            output::line(format!("Deleted volume {name}"));
            crate::trash::print_notice(&response.json().unwrap_or_default());
            return 0;
        }
        Err(ClientError::Status { body, .. }) if body.starts_with(MOUNTED_BY) => {
            output::note(format!(
                "Kept volume {name}: {body}\nhint: `stead volume delete -force {name}` deletes it anyway"
            ));
        }
        Err(error) => output::note(failed(&format!("Error deleting volume {name}"))(error).text),
    }
    1
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::decode;

    #[test]
    fn volumes_of_the_same_name_on_other_nodes_are_not_the_projects() {
        let own = |used: &[&str], with_data: &[&str]| {
            let stub = |node: &&str| decode(json!({ "Name": "data", "NodeID": node })).unwrap();
            let volumes: Vec<HostVolumeStub> = with_data.iter().map(stub).collect();
            Vec::from_iter(own_nodes(used.iter().map(ToString::to_string).collect(), &volumes))
        };
        assert_eq!(own(&["b"], &["a", "b"]), ["b"]);
        assert_eq!(own(&["b"], &["a"]), ["b"]);
        assert_eq!(own(&[], &["a", "a"]), ["a"]);
        assert_eq!(own(&[], &["a", "b"]), [""; 0]);
    }
}
