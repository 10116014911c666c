//! The networks that no project defines, as from `docker network create`.
//!
//! Each is a variable of its namespace. A plan copies the definition into the job, so the node needs
//! no server for it, and it moves with the project.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_model::endpoint::{DEFAULT_BRIDGE, Endpoint, Lan, Membership, Subnet, overlap};
use stead_model::{Items, Job, isolation, project};

use super::api::{Namespace, failed_to, unexpected};
use super::remembered::read_job;
use super::{Api, Error, variables};
use crate::convert::addresses::external_key;
use crate::{Diagnostic, Project};

const PREFIX: &str = "stead/networks/";
const ITEM: &str = "definition";

/// The networks that Docker always has.
const BUILT_IN: [&str; 3] = [DEFAULT_BRIDGE, "host", "none"];

/// The definition of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Network {
    /// Whether it has no way out.
    pub internal: bool,
    /// Empty for the node's subnet.
    pub subnets: Vec<Subnet>,
    /// `None` on the bridge.
    pub lan: Option<Lan>,
}

/// Returns the path of a network's variable, or `None` if Docker would refuse the name.
fn path(name: &str) -> Option<String> {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_valid.then(|| format!("{PREFIX}{}", name.replace('.', "~")))
}

/// Returns a network and its modify index, or `None` if the status is one of `absent`.
async fn read(
    api: &Namespace<'_>,
    name: &str,
    absent: &[u16],
) -> Result<Option<(Network, u64)>, Error> {
    let Some(path) = path(name) else { return Ok(None) };
    let action = format!("read the network in the variable {path}");
    let found = api.get(v1::variable(&path).read_as(), absent, &action).await?;
    let Some(Variable { items, modify_index, .. }) = found else { return Ok(None) };
    let text = items.unwrap_or_default().0.remove(ITEM).unwrap_or_default();
    let network =
        stead_sys::json::from_str(&text).map_err(|it| failed_to(&action)(unexpected(&it)))?;
    Ok(Some((network, modify_index)))
}

/// Returns the networks from [`create`], by name.
pub async fn list<A: Api>(api: &A, namespace: &str) -> Result<BTreeMap<String, Network>, Error> {
    let (api, mut all) = (Namespace::new(api, namespace), BTreeMap::new());
    for Variable { path, .. } in variables::list(&api, PREFIX, "list the networks").await? {
        let name = path.trim_start_matches(PREFIX).replace('~', ".");
        let found = read(&api, &name, &[404]).await?;
        all.extend(found.map(|(network, _)| (name, network)));
    }
    Ok(all)
}

/// Creates a network. Returns `false`, and changes nothing, if it exists.
pub async fn create<A: Api>(
    api: &A,
    namespace: &str,
    name: &str,
    network: &Network,
) -> Result<bool, Error> {
    let Some(path) = path(name) else {
        let hint = "use letters and digits, and after the first also `-`, `_` and `.`";
        return Err(Error::refused(format!("invalid network name {name:?}"), hint));
    };
    let others = list(api, namespace).await?;
    if others.contains_key(name) || BUILT_IN.contains(&name) {
        return Ok(false);
    }
    let refused = |reason| Error::refused(reason, "choose another subnet");
    Membership { subnets: network.subnets.clone(), ..Membership::default() }
        .check()
        .map_err(refused)?;
    for (name, other) in others.iter().filter(|(_, it)| it.lan.is_none() || network.lan.is_none()) {
        let is_taken = |own: &&Subnet| other.subnets.iter().any(|it| overlap(it.cidr, own.cidr));
        if let Some(Subnet { cidr, .. }) = network.subnets.iter().find(is_taken) {
            return Err(refused(format!("subnet {cidr} overlaps with network `{name}`")));
        }
    }
    let items = Items([(ITEM.to_owned(), json!(network).to_string())].into());
    let written = variables::set(&Namespace::new(api, namespace), &path, Some(&items), 0).await;
    written.map(|_| true).map_err(failed_to("create the network"))
}

/// Removes a network, if it exists. Fails while a job that is not stopped is in it.
pub async fn remove<A: Api>(api: &A, namespace: &str, name: &str) -> Result<(), Error> {
    let api = Namespace::new(api, namespace);
    let found = read(&api, name, &[404]).await?.zip(path(name));
    let Some(((_, index), path)) = found else { return Ok(()) };
    if let Some(job) = find_member(&api, name, |job| !job.stop).await? {
        let message = format!("the network `{name}` is in use by `{job}`");
        return Err(Error::refused(message, "take that project down first"));
    }
    let deleted = variables::set(&api, &path, None, index).await;
    deleted.map(drop).map_err(failed_to("remove the network"))
}

/// Returns the ID of a job in the network for which `counts` holds.
async fn find_member(
    api: &Namespace<'_>,
    name: &str,
    counts: fn(&Job) -> bool,
) -> Result<Option<String>, Error> {
    let mut stubs = api.get(v1::jobs(), &[403], "list the jobs").await?.unwrap_or_default();
    stubs.retain(|it| it.parent_id.is_empty());
    for stub in stubs {
        let (_, job) = read_job(api, &stub.id).await?;
        if job.is_some_and(|job| counts(&job) && copy_in(&job, name).is_some()) {
            return Ok(Some(stub.id));
        }
    }
    Ok(None)
}

/// Returns the definition with which `job` is in a network.
fn copy_in(job: &Job, name: &str) -> Option<Network> {
    let mut groups = job
        .task_groups
        .iter()
        .filter(|group| project::networks(job, group).iter().any(|it| it == name));
    let own = Endpoint::of(groups.clone().next()?).networks.remove(name).unwrap_or_default();
    let internal = groups.any(|group| isolation::is_internal(job, group));
    Some(Network { internal, subnets: own.subnets, lan: own.lan })
}

/// Gives the project the definitions of the external networks that it uses. Without a readable
/// definition, its `stored` job keeps its copy. Returns a warning for each network that has
/// neither a definition nor a member, because its name may be misspelled.
pub(super) async fn resolve(
    api: &Namespace<'_>,
    project: &mut Project,
    stored: Option<&Job>,
) -> Result<Vec<Diagnostic>, Error> {
    let mut warnings = Vec::new();
    let used: BTreeSet<&String> =
        project.services.iter().flat_map(|it| it.networks.keys()).collect();
    for (key, network) in &mut project.networks {
        let name = network.name.as_str();
        if !network.external || !used.contains(key) || BUILT_IN.contains(&name) {
            continue;
        }
        // 400 is for a name that is too long for a variable.
        let created = read(api, name, &[400, 403, 404]).await?.map(|(created, _)| created);
        if let Some(Network { internal, subnets, lan }) = created.or_else(|| copy_in(stored?, name))
        {
            network.internal |= internal;
            let defined = Membership { subnets, lan, ..Membership::default() };
            project.extensions.entry(external_key(key)).or_default().value = json!(defined);
        } else if matches!(find_member(api, name, |_| true).await, Ok(None)) {
            let message =
                format!("the external network `{name}` was not created, and no other app is in it");
            let hint = format!(
                "apps that name it will share it. Check the spelling, or confirm it with `stead \
                 compose network create {name}`"
            );
            warnings.push(Diagnostic::warning(&network.location, message).with_hint(hint));
        }
    }
    Ok(warnings)
}
