//! Checks a submitted job for server-owned fields and for access that needs permission:
//! the fields of a child job, another job's variable paths, and images at host paths.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_api::admission::MultiError;
use stead_model::endpoint::{Endpoint, HOST_LINKS_META};
use stead_model::{Job, JobKey, TaskGroup, grant, host_image, job_meta, project};
use stead_server::secrets::implicit_acl;
use stead_state::State;

const IGNORED_LINEAGE: &str = "`ParentID` and `Dispatched` are ignored: only the servers create \
    child jobs; hint: use `stead job dispatch` or `stead job periodic force`";

/// The submitter of a job, and the rules that apply to it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Submitter {
    /// Whether the caller has a management token, or ACLs are disabled.
    pub(crate) is_operator: bool,
    /// Whether violations are errors. Otherwise they are warnings.
    pub(crate) safe_defaults: bool,
}

/// The fields that the servers set when they launch or dispatch a child job.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    parent_id: String,
    dispatched: bool,
    idempotency_token: String,
    payload: Option<String>,
}

impl Lineage {
    /// Returns the lineage that `job` is registered with: that of its stored version, and none for
    /// a new job. An operator can also submit a purged child again.
    ///
    /// Also returns a warning if the job claims another lineage. Prepares `job` for validation,
    /// which rejects any payload but the stored one.
    pub(crate) fn resolve(
        state: &State,
        job: &mut stead_api::job::Job,
        submitter: Submitter,
    ) -> (Self, Option<&'static str>) {
        let namespace = job.namespace.as_deref().filter(|it| !it.is_empty()).unwrap_or("default");
        let (id, parent_id) = (job.id.as_deref(), job.parent_id.as_deref());
        let (id, parent_id) = (id.unwrap_or_default(), parent_id.unwrap_or_default());
        let stored = |id: &str| state.job(&JobKey::new(namespace, id));
        let is_purged_child = || {
            implicit_acl::is_child_id(id, parent_id)
                && stored(parent_id).is_some_and(|parent| parent.is_parent())
        };
        let lineage = match stored(id) {
            Some(current) => Self {
                parent_id: current.parent_id.clone(),
                dispatched: current.dispatched,
                idempotency_token: current.dispatch_idempotency_token.clone(),
                payload: current.payload.clone(),
            },
            None if submitter.is_operator && is_purged_child() => Self {
                parent_id: parent_id.to_owned(),
                dispatched: job.dispatched,
                ..Self::default()
            },
            None => Self::default(),
        };
        let is_ignored = (!parent_id.is_empty() && parent_id != lineage.parent_id)
            || (job.dispatched && !lineage.dispatched);
        job.dispatched = lineage.dispatched;
        job.payload.take_if(|payload| Some(&*payload) == lineage.payload.as_ref());
        (lineage, is_ignored.then_some(IGNORED_LINEAGE))
    }

    pub(crate) fn apply(self, job: &mut Job) {
        job.parent_id = self.parent_id;
        job.dispatched = self.dispatched;
        job.dispatch_idempotency_token = self.idempotency_token;
        job.payload = self.payload;
    }
}

/// Checks the job's variable paths and images. Returns the reasons to reject it. A job that reads
/// an image from a host path is constrained to the nodes that allow this, if there are any.
pub(crate) fn restrict(
    state: &State,
    job: &mut Job,
    submitter: Submitter,
    warnings: &mut MultiError,
) -> Vec<String> {
    let stored = state.job(&job.key());
    grant::admit(job, stored.map(|it| &**it), submitter.is_operator && submitter.safe_defaults);
    if submitter.is_operator {
        return Vec::new();
    }
    // For a one-off container, the key also opens the network namespaces of privileged services.
    let former = stored.filter(|_| !project::is_one_off(job));
    for group in &mut job.task_groups {
        if !former.is_some_and(|former| has_permitted_subnets(former, group)) {
            group.meta.remove(HOST_LINKS_META);
        }
    }
    for warning in subnet_warnings(state, job) {
        warnings.push(warning);
    }
    let mut problems: Vec<String> = shared_variable_path(state, job).into_iter().collect();
    let has_open_node = || state.nodes().any(|node| host_image::is_open(node));
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    match tasks.find_map(host_image::written) {
        None => {}
        Some(image) if !has_open_node() => problems.push(format!(
            "image {image:?} is a path on the node, which needs a management token or `volumes \
             {{ enabled = true }}` in the node's docker plugin; hint: `stead image load` stores it \
             under a name that every job can use"
        )),
        Some(_) if submitter.safe_defaults => constrain_host_images(job),
        Some(_) => {}
    }
    if !submitter.safe_defaults {
        for problem in problems.drain(..) {
            warnings.push(format!("with safe_defaults = true this job is rejected: {problem}"));
        }
    }
    problems
}

/// Returns whether `group` requests exactly the bridge subnets that it was permitted in `stored`.
fn has_permitted_subnets(stored: &Job, group: &TaskGroup) -> bool {
    let endpoint = Endpoint::of(group);
    let mut permitted = stored.task_groups.iter().filter(|it| job_meta::host_links(it).is_set());
    endpoint.networks.values().all(|network| network.lan.is_none())
        && permitted.any(|former| former.name == group.name && Endpoint::of(former) == endpoint)
}

/// Returns the effects on a project whose submitter may not add routes or links to the host.
fn subnet_warnings(state: &State, job: &Job) -> BTreeSet<String> {
    // The node lets any job join a subnet that an operator's job has put on the bridge.
    let is_on_bridge = |name: &str| {
        (state.jobs().filter(|it| it.namespace == job.namespace && it.id != job.id && !it.stop))
            .flat_map(|other| &other.task_groups)
            .filter(|group| group.count > 0 && job_meta::host_links(group).is_set())
            .filter_map(|group| Endpoint::of(group).networks.remove(name))
            .any(|it| !it.subnets.is_empty() && it.lan.is_none())
    };
    // A one-off container inherits the subnets of its project.
    let groups = job.task_groups.iter().filter(|it| it.count > 0 && !project::is_one_off(job));
    let groups = groups.filter(|group| !job_meta::host_links(group).is_set());
    let mut found = BTreeSet::new();
    for (name, network) in groups.flat_map(|group| Endpoint::of(group).networks) {
        let effect =
            if network.is_required(job) { "will not start" } else { "use the node's subnet" };
        found.extend((!network.subnets.is_empty() && !is_on_bridge(&name)).then(|| {
            format!("`ipam` of network {name:?} needs a management token, so its services {effect}")
        }));
    }
    found
}

fn constrain_host_images(job: &mut Job) {
    let constraint = host_image::constraint();
    for group in &mut job.task_groups {
        let has_host_image = group.tasks.iter().any(|task| host_image::written(task).is_some());
        if has_host_image && !group.constraints.contains(&constraint) {
            group.constraints.push(constraint.clone());
        }
    }
}

/// Returns the variable paths that only the tasks of `job` should read without a policy.
fn own_paths(job: &Job) -> BTreeSet<String> {
    let groups = job.task_groups.iter();
    let tasks = groups.flat_map(|group| group.tasks.iter().map(move |task| (group, task)));
    let paths = tasks.map(|(group, task)| implicit_acl::paths(job, &group.name, &task.name));
    paths.flat_map(|paths| paths.into_iter().skip(1)).collect()
}

/// Describes a variable path that `job` would share with another job. Names can contain slashes, so
/// the job `db/main` has the path of the group `main` of the job `db`.
fn shared_variable_path(state: &State, job: &Job) -> Option<String> {
    let paths = own_paths(job);
    let names = paths.iter().filter_map(|path| path.strip_prefix("nomad/jobs/"));
    let ids: BTreeSet<&str> = names
        .flat_map(|name| name.match_indices('/').map(|(at, _)| &name[..at]).chain([name]))
        .collect();
    let owner = implicit_acl::owner(job);
    let others = ids.into_iter().filter_map(|id| state.job(&JobKey::new(&*job.namespace, id)));
    others.filter(|other| implicit_acl::owner(other) != owner).find_map(|other| {
        let shared = own_paths(other).into_iter().find(|path| paths.contains(path))?;
        Some(format!(
            "the job could read the variable {shared:?} of job {:?}; hint: rename the job or its \
             group, or use a management token",
            other.id
        ))
    })
}
