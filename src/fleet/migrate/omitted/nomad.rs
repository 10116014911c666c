//! The objects that stay in Nomad.

use stead_api_client::{Call, v1};
use stead_model::acl::ANONYMOUS;

use super::{NO_EQUIVALENT, Omitted, name};
use crate::api::{self, ApiError, Reader, Result};
use crate::plan::is_same;
use crate::source::nomad::{self as source, JobVersion, Stub};

/// Returns the name of an entry of a list, if the import omits that entry.
type Select = fn(Stub) -> Option<String>;

async fn lists(nomad: Reader<'_>, omitted: &mut Omitted) -> Result<()> {
    let mut add = async |kind, list: Call, select: Select, hint| {
        let all = omitted.read(kind, nomad.stubs(list).await)?;
        omitted.add(kind, all.into_iter().filter_map(select), hint);
        Ok::<_, ApiError>(())
    };
    let all: Select = |it| Some(it.name);
    let volumes = |kind| v1::volumes().with("type", kind).namespace("*").json();

    let hint = "create those that you need with `stead acl token create`";
    add("ACL tokens", v1::tokens().json(), all, hint).await?;
    let hint =
        "it applies to every caller without a token; if needed, use `stead acl policy apply`";
    let select: Select = |it| (it.name == ANONYMOUS).then_some(it.name);
    add("ACL policies", v1::policies().json(), select, hint).await?;
    let hint = "create them with `stead acl auth-method create`";
    add("auth methods", v1::auth_methods().json(), all, hint).await?;
    let hint = "create them with `stead acl binding-rule create`";
    let select: Select = |it| Some(name(&[&it.auth_method, &it.id]));
    add("binding rules", v1::binding_rules().json(), select, hint).await?;

    let hint =
        "Nomad hides them; if a volume's file has `secrets`, run `stead volume register` with it";
    let select: Select = |it| Some(name(&[&it.namespace, &it.id]));
    add("secrets of CSI volumes", volumes("csi"), select, hint).await?;
    let hint = "keep their directories, and use them with `stead volume register` or `host_volume`";
    let select: Select = |it| Some(name(&[&it.namespace, &it.name]));
    add("dynamic host volumes", volumes("host"), select, hint).await?;
    let hint = "their holders must acquire them again";
    let select: Select = |it| it.lock.map(|_| name(&[&it.namespace, &it.path]));
    add("locks", v1::variables().namespace("*").json(), select, hint).await?;
    let hint = "let those that still run complete in Nomad";
    let select: Select = |it| (!it.parent_id.is_empty()).then(|| name(&[&it.namespace, &it.id]));
    add("launches of jobs", v1::jobs().namespace("*").json(), select, hint).await?;

    add("quotas", source::quotas().json(), all, NO_EQUIVALENT).await?;
    add("Sentinel policies", source::sentinel_policies().json(), all, NO_EQUIVALENT).await?;
    let select: Select = |it| it.scheduler_configuration.map(|_| it.name);
    add("scheduler settings of node pools", v1::node_pools().json(), select, NO_EQUIVALENT).await
}

/// Lists the objects that the import from Nomad does not copy.
pub async fn of_nomad(nomad: Reader<'_>, stead: Reader<'_>) -> Result<Omitted> {
    let mut omitted = Omitted::default();
    lists(nomad, &mut omitted).await?;
    histories(nomad, &mut omitted).await?;

    let kind = "other regions";
    let mut regions = omitted.read(kind, nomad.get(v1::regions()).await)?;
    if regions.len() > 1 {
        let own: source::Members = omitted.read(kind, nomad.get(v1::members().read_as()).await)?;
        regions.retain(|region| *region != own.server_region);
        omitted.add(kind, regions, "import each from one of its own servers");
    }

    let (kind, call) = ("scheduler settings", || v1::scheduler().json());
    let (source, own) = (omitted.read(kind, nomad.get(call()).await)?, stead.get(call()).await?);
    let (source, own) = (&source["SchedulerConfig"], &own["SchedulerConfig"]);
    let fields = ["MemoryOversubscriptionEnabled", "PreemptionConfig", "SchedulerAlgorithm"];
    let differs = |field: &&str| source.is_object() && !is_same(&source[*field], &own[*field]);
    let hint = "set them with `stead operator scheduler set-config`";
    omitted.add(kind, fields.into_iter().filter(differs).map(str::to_owned), hint);
    Ok(omitted)
}

async fn histories(nomad: Reader<'_>, omitted: &mut Omitted) -> Result<()> {
    let kind = "earlier versions of jobs";
    let stubs = omitted.read(kind, nomad.jobs().await)?;
    let reads = stubs.iter().map(|Stub { id, namespace, .. }| async move {
        let job = nomad.get::<JobVersion>(v1::job(id).namespace(namespace).read_as()).await;
        job.map(|job| (job.version > Some(0)).then(|| name(&[namespace, id])))
    });
    let mut names = Vec::new();
    for result in api::concurrently(reads).await? {
        names.extend(omitted.read(kind, result)?);
    }
    omitted.add(kind, names, "stead cannot revert to them");
    Ok(())
}
