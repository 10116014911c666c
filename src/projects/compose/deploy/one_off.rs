//! Plans the container of `compose run`: a batch job beside the project's job, on the same node.
//!
//! The service is planned as a project of its own. Its volumes and networks already have their full
//! names, so it shares them, while its variables are separate and the project's job is not touched.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::container::{HOOKS_META, NAME_META};
use stead_model::endpoint::{ENDPOINT_META, Endpoint, HOST_LINKS_META};
use stead_model::project::{
    COMPLETION_META, NETWORK_OF_META, ONE_OFF_INFIX, ONE_OFF_META, PROJECT_META,
};

use super::api::Namespace;
use super::node::Cluster;
use super::remembered::read_job;
use super::{Api, Error, Plan, Request, isolation, remove_variables, user_namespace};
use crate::convert::network::{self, Mode};
use crate::convert::{Options, anonymous_volumes, mounts, socket};
use crate::project::{Deploy, MountKind, Service, Text, Volume};
use crate::{Loaded, Project};

/// One container to run.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct OneOff {
    /// The service, with the changes of the command line.
    pub service: Service,
    /// Random end of the job's ID.
    pub slug: String,
    /// Name of the container.
    pub name: String,
    /// Whether its standard streams wait for a session.
    pub is_attached: bool,
    /// Whether it is to be removed after its exit.
    pub is_removed: bool,
    /// Whether the service's names also lead to it.
    pub has_aliases: bool,
}

/// Returns the start of the IDs of a project's one-off jobs.
pub fn job_prefix(project: &str) -> String {
    format!("{project}{ONE_OFF_INFIX}")
}

/// Whether `project` was derived for a one-off container.
pub(crate) fn is_derived(project: &Project) -> bool {
    project.name.contains(ONE_OFF_INFIX)
}

/// Plans the container on `request.node`.
pub async fn plan<A: Api>(
    api: &A,
    loaded: &Loaded,
    request: &Request,
    one_off: &OneOff,
) -> Result<Plan, Error> {
    let (name, service) = (&loaded.project.name, &one_off.service);
    let own = Namespace::new(api, &request.namespace);
    let (_, stored) = read_job(&own, name).await?;
    let stored = stored.as_ref();
    // `volumes_from` also shares the `VOLUME` paths of the other services' images.
    let options = Options { node: request.node.clone(), ..Options::default() };
    let cluster = Cluster::read(&own, name, request.node.clone()).await?;
    let (project, _) =
        super::images::complete(&own, &loaded.project, stored, &options, &cluster, true).await;
    let project = isolation::resolve(&project, stored, request, &super::Choices::default())?;
    let mut derived = loaded.clone();
    derived.project = derive(&project, one_off);
    let owner = network::owner(&project, service).filter(|it| it.name != service.name);
    if let Some((owner, own)) = owner.zip(derived.project.services.first_mut()) {
        // It has no way out unless the node puts it in the owner's namespace.
        let mode = if Mode::of(owner) == Mode::Host { "host" } else { "none" };
        own.network_mode = Some(Text::literal(mode, &service.location));
        own.hostname.clone_from(&owner.hostname);
        own.domainname.clone_from(&owner.domainname);
    }
    user_namespace::inherit(&mut derived.project, stored);
    socket::inherit(&mut derived.project, stored);
    super::networks::resolve(&own, &mut derived.project, stored).await?;
    if let Some(own) = derived.project.services.first_mut()
        && stored.is_some_and(|job| user_namespace::has_exempt_peer(job, &service.name))
    {
        own.userns_mode = Some(Text::literal("host", &service.location));
    }
    let mut plan = super::plan(api, &derived, request).await?;
    finish(plan.job_mut(), name, one_off);
    let owner = owner.filter(|it| Mode::of(it) != Mode::Host);
    if let Some((owner, group)) = owner.zip(plan.job_mut().pointer_mut("/TaskGroups/0")) {
        group["Meta"][HOST_LINKS_META] = json!("true");
        if let Some(task) = group.pointer_mut("/Tasks/0") {
            task["Meta"][NETWORK_OF_META] = json!(owner.name);
        }
    }
    Ok(plan)
}

fn derive(project: &Project, one_off: &OneOff) -> Project {
    let mut derived =
        Project { name: job_prefix(&project.name) + &one_off.slug, ..project.clone() };
    let mut service = Service {
        container_name: None,
        depends_on: Vec::new(),
        deploy: Deploy::default(),
        healthcheck: None,
        logging: None,
        restart: None,
        volumes: Vec::new(),
        volumes_from: Vec::new(),
        ..one_off.service.clone()
    };
    // It gets no routes, backups or image updates.
    service.labels.retain(|key, _| !key.starts_with("traefik.") && !key.starts_with("stead"));
    service.extensions.retain(|key, _| !key.starts_with("x-") || key == socket::KEY);
    for (owner, mut mount) in mounts::collect(project, &one_off.service) {
        let alone = Service {
            name: owner.name.clone(),
            volumes: vec![mount.clone()],
            ..Service::default()
        };
        if let MountKind::Volume { source: source @ None, .. } = &mut mount.kind
            && owner.name != service.name
            && let Some(name) = anonymous_volumes(&project.name, &alone, 0).into_iter().next()
        {
            *source = Some(name.clone());
            derived.volumes.insert(name.clone(), Volume { name, ..Volume::default() });
        }
        service.volumes.push(mount);
    }
    derived.services = vec![service];
    derived
}

/// Turns the job of the derived project into a batch job of `project`.
fn finish(job: &mut Value, project: &str, one_off: &OneOff) {
    let clear = |object: &mut Value, keys: &[&str]| {
        if let Some(fields) = object.as_object_mut() {
            fields.retain(|key, _| !keys.contains(&key.as_str()));
        }
    };
    clear(job, &["Update", "UI"]);
    job["Type"] = json!("batch");
    job["Meta"][PROJECT_META] = json!(project);
    job["Meta"][NAME_META] = json!(one_off.name);
    job["Meta"][ONE_OFF_META] = json!(if one_off.is_removed { "remove" } else { "keep" });
    let Some(group) = job.pointer_mut("/TaskGroups/0") else { return };
    clear(group, &["Update", "Migrate", "Services", "ShutdownDelay"]);
    let endpoint = group["Meta"][ENDPOINT_META].as_str().map(stead_sys::json::from_str::<Endpoint>);
    if let Some(Ok(mut endpoint)) = endpoint {
        // The service's own container has the fixed addresses.
        for network in endpoint.networks.values_mut() {
            (network.addresses, network.mac) = (Vec::new(), None);
        }
        group["Meta"][ENDPOINT_META] = json!(endpoint).to_string().into();
    }
    let Some(task) = group.pointer_mut("/Tasks/0") else { return };
    clear(task, &["Services", "ShutdownDelay"]);
    clear(&mut task["Meta"], &[COMPLETION_META, HOOKS_META]);
    task["Meta"][NAME_META] = json!(one_off.name);
    task["Config"]["attach"] = json!(one_off.is_attached);
    if let Some(Value::Array(aliases)) = task["Config"].get_mut("network_aliases") {
        aliases.retain(|_| one_off.has_aliases);
        aliases.extend(
            stead_model::fixed_address::is_alias(&one_off.name).then(|| json!(one_off.name)),
        );
    }
}

/// Deletes the variables of the project's one-off jobs that were purged or never submitted.
pub async fn remove_leftovers<A: Api>(
    api: &A,
    namespace: &str,
    project: &str,
) -> Result<(), Error> {
    let own = Namespace::new(api, namespace);
    let prefix = format!("nomad/jobs/{}", job_prefix(project));
    let listed = super::variables::list(&own, &prefix, "list the variables").await?;
    let jobs: BTreeSet<&str> = listed.iter().filter_map(|it| it.path.split('/').nth(2)).collect();
    for job in jobs {
        if own.send(v1::job(job).json()).await.is_err_and(|error| error.status == Some(404)) {
            remove_variables(api, namespace, job).await?;
        }
    }
    Ok(())
}
