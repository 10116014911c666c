//! The volumes of containers, and the `compose volumes` command.

use std::collections::BTreeSet;

use serde_json::json;
use stead_api_client::v1;
use stead_compose::convert::anonymous_volumes;
use stead_model::container::Container;
use stead_model::host_volume::HostVolumeStub;
use stead_model::named_volume;
use stead_sys::sort::Order as _;

use super::control::Services;
use super::project::ProjectArgs;
use super::removal::Remover;
use super::render::{self, Row};
use super::stack::Stack;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::resolve::JobRef;

/// List the project's volumes
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// `table`, `json`, a Go template, or `table TEMPLATE`
    #[arg(long, default_value = "table")]
    format: String,
    /// Print only the names
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    services: Services,
}

/// Returns the names of the volumes that a container mounts.
pub(super) fn of(stack: &Stack, container: &Container) -> Vec<String> {
    let mounts = stack.definition(container).into_iter().flat_map(|it| named_volume::of_task(it.2));
    let index = container.replica.saturating_sub(1).to_string();
    mounts.map(|mount| mount.name.replace("${NOMAD_ALLOC_INDEX}", &index)).collect()
}

fn anonymous(stack: &Stack, container: &Container) -> Vec<String> {
    let service = stack.project.as_ref().and_then(|it| it.service(&container.service));
    let service = service.filter(|_| !stack.one_offs.contains_key(&container.id));
    let index = container.replica.saturating_sub(1);
    service.map(|it| anonymous_volumes(&stack.job.id, it, index)).unwrap_or_default()
}

/// Lists the named volumes of the job's namespace.
pub(super) async fn local(client: &Client, job: &JobRef) -> Result<Vec<HostVolumeStub>, Failure> {
    let all = client.call(v1::host_volumes().namespace(&job.namespace), "Error listing volumes");
    Ok(all.await?.into_iter().filter(|it| it.plugin_id == "local").collect())
}

/// Lists the named volumes on the project's node, or on all nodes if it has no container.
async fn existing(stack: &Stack) -> Result<Vec<HostVolumeStub>, Failure> {
    let mut listed = local(&stack.client, &stack.job).await?;
    let node = stack.containers.first().map(|it| it.node_id.as_str());
    listed.retain(|it| node.is_none_or(|id| id == it.node_id.as_str()));
    listed.order_by(|a, b| a.name.cmp(&b.name));
    Ok(listed)
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let stack = args.services.open(outer, connection).await?;
    let mut names: BTreeSet<String> = stack.listed().flat_map(|it| of(&stack, it)).collect();
    if let Some(project) = &stack.project {
        let own = project.volumes.values().filter(|it| !it.external).map(|it| it.name.clone());
        names = own.filter(|name| stack.wanted.is_empty() || names.contains(name)).collect();
    }
    let mut rows = Vec::new();
    for stub in existing(&stack).await?.iter().filter(|it| names.contains(&it.name)) {
        let call = v1::host_volume(&stub.id).namespace(&stack.job.namespace);
        let volume = stack.client.call(call, "Error reading a volume").await?;
        rows.push(Row::from(json!({
            "Availability": "N/A", "Driver": "local", "Group": "N/A",
            "Labels": format!("com.docker.compose.project={}", stack.job.id), "Links": "N/A",
            "Mountpoint": volume.host_path, "Name": stub.name, "Scope": "local", "Size": "N/A",
            "Status": "N/A",
        })));
    }
    let format = if args.quiet { "{{.Name}}" } else { &args.format };
    render::list(format, &[("Driver", "DRIVER"), ("Name", "VOLUME NAME")], &rows)?
        .iter()
        .for_each(output::line);
    Ok(0)
}

/// Moves the anonymous volumes of the `removed` containers to the trash. An allocation holds its
/// volumes, so their groups are scaled to zero until the next `up`.
pub(super) async fn remove_anonymous(stack: &Stack, removed: &[&Container]) -> Result<(), Failure> {
    let Stack { client, job, files, .. } = stack;
    if stack.project.is_none() {
        return Err(Failure::new(
            "No volume was deleted, because the project's files were not read",
        )
        .hint("pass them with -f"));
    }
    let others = stack.containers.iter().filter(|it| removed.iter().all(|gone| gone.id != it.id));
    for stub in existing(stack).await? {
        let is_own = |it: &Container| anonymous(stack, it).contains(&stub.name);
        if !removed.iter().any(|it| is_own(it)) {
            continue;
        }
        let users =
            stack.containers.iter().filter(|it| is_own(it) || of(stack, it).contains(&stub.name));
        let groups: BTreeSet<String> = users.map(|it| it.group.clone()).collect();
        if let Some(other) = others.clone().find(|it| groups.contains(&it.group)) {
            output::note(format!("Kept volume {}, because {} remains", stub.name, other.name));
            continue;
        }
        let remover = Remover { client, job, files, timeout: None };
        remover.withdraw(&groups, false).await?;
        remover.trash(&stub).await?;
    }
    Ok(())
}
