//! The objects that stay in Nomad.

use serde_json::Value;
use stead_model::acl::ANONYMOUS;

use super::{Omitted, name};
use crate::api::{self, ApiError, Reader, text};
use crate::nomad::volumes;
use crate::plan::is_same;

const JOBS: &str = "/v1/jobs?namespace=*";
const NO_EQUIVALENT: &str = "stead has no equivalent";

/// The kind, the route of its list, the fields of a name, the selection, and the hint.
type List = (&'static str, &'static str, &'static [&'static str], fn(&Value) -> bool, &'static str);

const LISTS: [List; 11] = [
    (
        "ACL tokens",
        "/v1/acl/tokens",
        &["Name"],
        |_| true,
        "create those that you need with `stead acl token create`",
    ),
    (
        "ACL policies",
        "/v1/acl/policies",
        &["Name"],
        |policy| policy["Name"] == ANONYMOUS,
        "it applies to every caller without a token; if needed, use `stead acl policy apply`",
    ),
    (
        "auth methods",
        "/v1/acl/auth-methods",
        &["Name"],
        |_| true,
        "create them with `stead acl auth-method create`",
    ),
    (
        "binding rules",
        "/v1/acl/binding-rules",
        &["AuthMethod", "ID"],
        |_| true,
        "create them with `stead acl binding-rule create`",
    ),
    (
        "secrets of CSI volumes",
        volumes::LIST,
        &["Namespace", "ID"],
        |_| true,
        "Nomad hides them; if a volume's file has `secrets`, run `stead volume register` with it",
    ),
    (
        "dynamic host volumes",
        "/v1/volumes?type=host&namespace=*",
        &["Namespace", "Name"],
        |_| true,
        "keep their directories, and use them with `stead volume register` or `host_volume`",
    ),
    (
        "locks",
        "/v1/vars?namespace=*",
        &["Namespace", "Path"],
        |variable| variable["Lock"].is_object(),
        "their holders must acquire them again",
    ),
    (
        "launches of jobs",
        JOBS,
        &["Namespace", "ID"],
        |job| !text(&job["ParentID"]).is_empty(),
        "let those that still run complete in Nomad",
    ),
    ("quotas", "/v1/quotas", &["Name"], |_| true, NO_EQUIVALENT),
    ("Sentinel policies", "/v1/sentinel/policies", &["Name"], |_| true, NO_EQUIVALENT),
    (
        "scheduler settings of node pools",
        "/v1/node/pools",
        &["Name"],
        |pool| pool["SchedulerConfiguration"].is_object(),
        NO_EQUIVALENT,
    ),
];

/// Lists the objects that the import from Nomad does not copy.
pub async fn of_nomad(nomad: Reader<'_>, stead: Reader<'_>) -> Result<Omitted, ApiError> {
    let mut omitted = Omitted::default();
    for (kind, target, fields, is_omitted, hint) in LISTS {
        let all = omitted.read(kind, nomad.list(target).await)?;
        omitted.add(kind, all.iter().filter(|it| is_omitted(it)).map(|it| name(it, fields)), hint);
    }
    histories(nomad, &mut omitted).await?;

    let kind = "other regions";
    let mut regions = api::strings(&omitted.read(kind, nomad.get("/v1/regions").await)?);
    if regions.len() > 1 {
        let members = omitted.read(kind, nomad.get("/v1/agent/members").await)?;
        regions.retain(|region| region != text(&members["ServerRegion"]));
        omitted.add(kind, regions, "import each from one of its own servers");
    }

    let (kind, target) = ("scheduler settings", "/v1/operator/scheduler/configuration");
    let (source, own) = (omitted.read(kind, nomad.get(target).await)?, stead.get(target).await?);
    let (source, own) = (&source["SchedulerConfig"], &own["SchedulerConfig"]);
    let fields = ["MemoryOversubscriptionEnabled", "PreemptionConfig", "SchedulerAlgorithm"];
    let differs = |field: &&str| source.is_object() && !is_same(&source[*field], &own[*field]);
    let hint = "set them with `stead operator scheduler set-config`";
    omitted.add(kind, fields.into_iter().filter(differs).map(str::to_owned), hint);
    Ok(omitted)
}

async fn histories(nomad: Reader<'_>, omitted: &mut Omitted) -> Result<(), ApiError> {
    let kind = "earlier versions of jobs";
    let mut stubs = omitted.read(kind, nomad.list(JOBS).await)?;
    stubs.retain(|stub| text(&stub["ParentID"]).is_empty());
    let reads = stubs.iter().map(|stub| async move {
        let [id, namespace] = ["ID", "Namespace"].map(|field| api::segment(text(&stub[field])));
        let job = nomad.get(&format!("/v1/job/{id}?namespace={namespace}")).await;
        job.map(|job| (job["Version"].as_u64() > Some(0)).then(|| name(stub, &["Namespace", "ID"])))
    });
    let mut names = Vec::new();
    for result in api::concurrently(reads).await? {
        names.extend(omitted.read(kind, result)?);
    }
    omitted.add(kind, names, "stead cannot revert to them");
    Ok(())
}
