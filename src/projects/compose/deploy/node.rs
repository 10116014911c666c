//! Selects the node of a project, and checks its external volumes.

use std::collections::{BTreeMap, BTreeSet};

use stead_api_client::v1;
use stead_model::colocation;
use stead_model::host_volume::HostVolumeStub;
use stead_model::volume_claim::VolumeClaim;
use stead_view::status::{Eligibility, NodeStatus};
use stead_view::{Allocation, NodeStub};

use super::api::Namespace;
use super::plan::parse;
use super::remembered::{decode_job, read_job};
use super::{Error, Request};
use crate::convert::{Conversion, Options};
use crate::project::{MountKind, Project};

/// The facts that decide where a project runs. A list that the token cannot read is `None`.
pub(super) struct Cluster {
    nodes: Option<Vec<NodeStub>>,
    volumes: Option<Vec<HostVolumeStub>>,
    /// The node that runs the project now.
    current: Option<String>,
    /// The node to which a move or a failover has tied a project that is down.
    tied: Option<String>,
    /// The nodes of the projects with which a new one shares a network.
    linked: BTreeSet<String>,
}

impl Cluster {
    /// `pinned` is the node in the constraint of the stored job.
    pub(super) async fn read(
        api: &Namespace<'_>,
        project: &str,
        pinned: Option<String>,
    ) -> Result<Self, Error> {
        let nodes = api.get(v1::nodes(), &[403], "list the nodes").await?;
        let volumes = api.get(v1::host_volumes(), &[403], "list the volumes").await?;
        // A project whose node was removed gets another one, unless its volumes are still recorded there.
        let exists = |id: &String| {
            nodes.as_ref().is_none_or(|all: &Vec<NodeStub>| all.iter().any(|it| it.id == *id))
        };
        let mut current = pinned.filter(exists);
        if current.is_none() {
            let allocs = api.get(v1::job_allocs(project), &[403, 404], "list the allocations");
            let allocs = allocs.await?.unwrap_or_default();
            current = allocs.into_iter().find(Allocation::is_active).map(|alloc| alloc.node_id);
        }
        let mut tied = None;
        if current.is_none() {
            // The scheduler enforces a claim that cannot be read here.
            let claims = api.send(v1::job_claims(project)).await.unwrap_or_default();
            let is_tie =
                |it: &&VolumeClaim| it.volume == VolumeClaim::MOVED && !it.node_id.is_empty();
            tied = claims.iter().find(is_tie).map(|it| it.node_id.to_string());
        }
        Ok(Self { nodes, volumes, current, tied, linked: BTreeSet::new() })
    }

    /// Like [`Self::select`], and prefers the node of the projects that a new one can reach only
    /// there. A project that mounts its files stays with them, and gets a warning from the servers.
    pub(super) async fn place(
        &mut self,
        api: &Namespace<'_>,
        project: &Project,
        request: &Request,
        conversion: &Conversion,
    ) -> Result<Option<String>, Error> {
        let mut mounts = project.services.iter().flat_map(|service| &service.volumes);
        let has_files =
            mounts.any(|it| matches!(it.kind, MountKind::Bind { is_relative: true, .. }));
        let shares = project
            .networks
            .values()
            .any(|it| it.external || !it.name.starts_with(&format!("{}_", project.name)));
        let has_choice =
            self.current.is_none() && self.nodes.as_ref().is_some_and(|it| it.len() > 1);
        if has_files || !shares || !has_choice {
            return self.select(request, &conversion.volumes);
        }
        let own = decode_job(&parse(api, conversion).await?)?;
        let mut stubs = api.get(v1::jobs(), &[403], "list the jobs").await?.unwrap_or_default();
        stubs.retain(|it| it.parent_id.is_empty());
        for stub in stubs {
            let other = read_job(api, &stub.id).await?.1;
            let other = other.filter(|it| colocation::shared(&own, it).is_some());
            self.linked.extend(other.and_then(|it| Options::of_job(&it).node));
        }
        self.select(request, &conversion.volumes)
    }

    /// Whether a volume exists, or the token cannot find out.
    pub(super) fn may_have_volume(&self, name: &str) -> bool {
        self.volumes.as_ref().is_none_or(|all| all.iter().any(|stub| stub.name == name))
    }

    /// Returns the node's name, or else its ID.
    pub(super) fn name_of(&self, id: &str) -> String {
        let node = self.nodes.iter().flatten().find(|node| node.id == id);
        node.map_or(id, |node| node.name.as_str()).to_owned()
    }

    /// Returns the ID of the project's node, or `None` if the token cannot find out about any.
    /// `volumes` are the project's, each with whether it is external.
    fn select(
        &self,
        request: &Request,
        volumes: &BTreeMap<String, bool>,
    ) -> Result<Option<String>, Error> {
        let node = self.find(request, volumes)?;
        let Some(existing) = &self.volumes else { return Ok(node) };
        let is_there =
            |stub: &&HostVolumeStub| node.as_ref().is_none_or(|id| *id == stub.node_id.to_string());
        let exists = |name: &str| existing.iter().filter(is_there).any(|stub| stub.name == name);
        let missing = volumes.iter().find(|(name, is_external)| **is_external && !exists(name));
        let Some((name, _)) = missing else { return Ok(node) };
        let place = node.map(|id| format!(" on node {}", self.name_of(&id))).unwrap_or_default();
        Err(Error::refused(
            format!("the external volume `{name}` does not exist{place}"),
            "create it with `stead volume create` and `plugin_id = \"local\"`, or remove \
             `external: true`; if Docker has it, run `stead import docker`",
        ))
    }

    fn find(
        &self,
        request: &Request,
        volumes: &BTreeMap<String, bool>,
    ) -> Result<Option<String>, Error> {
        if let (Some(wanted), Some(current)) = (&request.node, &self.current)
            && wanted != current
        {
            return Err(Error::refused(
                format!(
                    "the project runs on node {}, and its data would not move",
                    self.name_of(current)
                ),
                "run `stead compose down`, move the data, and run this command again",
            ));
        }
        if let Some(id) = request.node.as_ref().or(self.current.as_ref()).or(self.tied.as_ref()) {
            return Ok(Some(id.clone()));
        }
        let own = self.volumes.iter().flatten().filter(|stub| volumes.contains_key(&stub.name));
        let with_data: BTreeSet<String> = own.map(|stub| stub.node_id.to_string()).collect();
        if with_data.len() > 1 {
            let names: Vec<String> = with_data.iter().map(|id| self.name_of(id)).collect();
            return Err(Error::refused(
                format!("several nodes have volumes of the project: {}", names.join(", ")),
                "select the node with the current data: `stead compose up -node NAME`",
            ));
        }
        if let Some(id) = with_data.into_iter().next() {
            return Ok(Some(id));
        }
        let Some(nodes) = &self.nodes else { return Ok(request.preferred_node.clone()) };
        let usable = nodes.iter().filter(|node| {
            node.status() == NodeStatus::Ready
                && node.scheduling_eligibility() == Eligibility::Eligible
                && matches!(node.node_pool.as_str(), "" | "default")
        });
        let best = usable.min_by_key(|node| {
            (
                !self.linked.contains(&node.id),
                request.preferred_node.as_ref() != Some(&node.id),
                node.name.clone(),
            )
        });
        let hint = "`stead node status` lists the nodes; one in the default pool must be ready and eligible";
        let none = || Error::refused("no node can run the project", hint);
        best.map(|node| Some(node.id.clone())).ok_or_else(none)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_api::decode::from_value;

    use super::*;

    #[test]
    fn a_project_stays_with_its_job_and_then_with_its_data() {
        let node = |id, status| json!({ "ID": id, "Name": id, "Status": status, "SchedulingEligibility": "eligible" });
        let nodes = json!([node("a", "down"), node("b", "ready"), node("c", "ready")]);
        let mut cluster = Cluster {
            nodes: from_value(nodes).unwrap(),
            volumes: from_value(json!([{ "Name": "data", "NodeID": "a" }])).unwrap(),
            current: None,
            tied: None,
            linked: BTreeSet::new(),
        };
        let preferring =
            |id: &str| Request { preferred_node: Some(id.into()), ..Request::default() };
        let select = |cluster: &Cluster, request: &Request, volume: &str, is_external| {
            cluster.select(request, &[(volume.to_owned(), is_external)].into()).ok().flatten()
        };
        assert_eq!(select(&cluster, &preferring("c"), "new", false).unwrap(), "c");
        assert_eq!(select(&cluster, &preferring("a"), "new", false).unwrap(), "b");
        assert_eq!(select(&cluster, &preferring("c"), "data", true).unwrap(), "a");
        assert_eq!(select(&cluster, &preferring("c"), "new", true), None);
        cluster.current = Some("b".into());
        assert_eq!(select(&cluster, &preferring("c"), "new", false).unwrap(), "b");
        let moving = Request { node: Some("c".into()), ..Request::default() };
        assert_eq!(select(&cluster, &moving, "new", false), None);
        assert_eq!(select(&cluster, &preferring("b"), "data", true), None, "it is on node a");

        let copies = json!([{ "Name": "data", "NodeID": "a" }, { "Name": "data", "NodeID": "c" }]);
        (cluster.current, cluster.volumes) = (None, from_value(copies).unwrap());
        assert_eq!(select(&cluster, &preferring("c"), "data", false), None);
        assert_eq!(select(&cluster, &moving, "data", false).unwrap(), "c");
    }
}
