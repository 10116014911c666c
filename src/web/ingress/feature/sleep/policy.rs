//! Validates the sleep settings of a job, and selects the groups that sleep. Only a request through
//! the ingress or a lookup wakes an app, so a group whose clients may need neither stays awake.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::endpoint::Endpoint;
use stead_model::sleep::{AFTER_META, GROUP_META, IGNORE_PATHS_META, Settings};
use stead_model::task_network::TaskNetwork;
use stead_model::{Job, JobStatus, JobType, Service, Task, TaskGroup, job_meta, project};

use crate::feature::feed::may_route;

pub(super) const NO_ROUTE: &str = "no route of the ingress could wake it; hint: it needs a domain \
                                   and a running instance; see `stead ingress status`";
const IGNORED_ROOT: &str = "visitors of the start page do not wake the app, because `/` is an \
                            ignored path; hint: point the monitor at another path";
const SCHEDULERS: &str = "cron crond crontab cronjob supercronic ofelia schedule scheduler beat";

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The groups that sleep.
    pub sleeping: BTreeSet<String>,
    /// The reasons why others do not.
    pub reasons: Vec<String>,
}

fn values<'a>(group: &'a TaskGroup, key: &'a str) -> impl Iterator<Item = &'a String> {
    let metas = group.tasks.iter().map(|task| &task.meta).chain([&group.meta]);
    metas.filter_map(move |meta| meta.get(key))
}

/// Returns the operator's choice for the group. `false` in any task wins.
fn choice(group: &TaskGroup) -> Option<bool> {
    values(group, GROUP_META).map(|value| value == "true").min()
}

/// Returns a message for each invalid setting.
pub(crate) fn errors(job: &Job) -> Vec<String> {
    let after = job_meta::sleep_after(job);
    let mut found = Vec::from_iter(after.error());
    if after.is_set() && job.kind != JobType::Service && !project::is_one_off(job) {
        found.push(job_meta::invalid(AFTER_META, "a job of type `service`"));
    }
    found.extend(job_meta::sleep_ignore_paths(job).error());
    if job.meta.contains_key(GROUP_META) {
        found
            .push(format!("move `{GROUP_META}` to a group's `meta`; the job needs `{AFTER_META}`"));
    }
    for group in &job.task_groups {
        let name = &group.name;
        for key in [AFTER_META, IGNORE_PATHS_META] {
            if values(group, key).next().is_some() {
                found.push(format!("group {name:?}: move `{key}` to the job's `meta`"));
            }
        }
        let expected =
            values(group, GROUP_META).find_map(|it| job_meta::check(GROUP_META, it).err());
        let error = expected.map(|expected| job_meta::invalid(GROUP_META, expected));
        found.extend(error.map(|error| format!("group {name:?}: {error}")));
    }
    found
}

/// Returns the reasons why a job that has opted in stays awake, wholly or in part, or does not wake.
pub(crate) fn warnings<'a>(
    job: &Job,
    others: impl Iterator<Item = &'a Job>,
    traefik: bool,
) -> Vec<String> {
    let Some(settings) = Settings::of(job) else {
        if job.task_groups.iter().all(|group| choice(group) != Some(true)) {
            return Vec::new();
        }
        let key = if project::is_project(job) { "x-stead-sleep-after" } else { AFTER_META };
        return vec![format!("the app never sleeps: it has no idle period; hint: set `{key}`")];
    };
    let plan = plan(job, &others.collect::<Vec<_>>(), traefik);
    let effect = if plan.sleeping.is_empty() { "never sleeps" } else { "sleeps only in part" };
    let root = settings.ignore_paths.iter().any(|it| it == "/").then(|| IGNORED_ROOT.to_owned());
    let (noun, keep) = terms(job, false);
    let sleeping = job.task_groups.iter().filter(|it| plan.sleeping.contains(&it.name));
    let scheduled = sleeping.filter(|it| choice(it).is_none() && it.tasks.iter().any(has_schedule));
    let missed = scheduled.map(|TaskGroup { name, .. }| {
        format!(
            "{noun} {name:?} runs no scheduled work while the app sleeps; hint: set {keep} to keep \
             it awake, or `true` to accept that"
        )
    });
    let reasons = plan.reasons.iter().map(|reason| format!("the app {effect}: {reason}"));
    reasons.chain(root).chain(missed).collect()
}

/// Whether requests to the service wake the app. Datagrams do not.
fn wakes(service: &Service, traefik: bool) -> bool {
    let is_udp = |tag: &String| tag.to_ascii_lowercase().starts_with("traefik.udp.");
    may_route(&service.tags, traefik) && !service.tags.iter().any(is_udp)
}

/// Describes how clients reach the group without the ingress.
fn direct_access(job: &Job, group: &TaskGroup, traefik: bool) -> Option<String> {
    let (is_project, endpoint) = (project::is_project(job), Endpoint::of(group));
    let is_on_host = group.tasks.iter().any(|task| group.task_network(task) == TaskNetwork::Host);
    if (is_project && is_on_host)
        || group.network_mode().starts_with("cni/")
        || endpoint.networks.values().any(|it| it.lan.is_some())
    {
        return Some("is in the host's network or the LAN".to_owned());
    }
    if let Some(address) = endpoint.fixed().next() {
        return Some(format!("has the fixed address {address}"));
    }
    let is_routed =
        |label: &str| group.all_services().any(|it| it.port_label == label && wakes(it, traefik));
    let mut ports = group.networks.iter().flat_map(stead_model::NetworkResource::ports);
    if let Some(port) = ports.find(|it| it.value > 0 || (is_project && !is_routed(&it.label))) {
        return Some(format!(
            "publishes port {}",
            if port.value > 0 { port.value } else { port.to }
        ));
    }
    let is_direct =
        |it: &&Service| it.connect.is_some() || (!it.port_label.is_empty() && !wakes(it, traefik));
    let service = group.all_services().find(is_direct)?;
    Some(format!("offers the service {:?} without the ingress", service.name))
}

/// Describes how the job `other` uses the group.
fn use_by(job: &Job, group: &TaskGroup, other: &Job) -> Option<String> {
    let own = project::networks(job, group);
    let mut theirs = other.task_groups.iter().flat_map(|it| project::networks(other, it));
    let network = theirs.find(|it| own.contains(it))?;
    Some(format!("shares the network {network:?} with {:?}", other.id))
}

/// Returns the job's word for a group, and the way to set the group's [`choice`] to `value`.
fn terms(job: &Job, value: bool) -> (&'static str, String) {
    if project::is_project(job) {
        ("service", format!("`x-stead-sleep: {value}` in the service"))
    } else {
        ("group", format!("`stead_sleep = \"{value}\"` in the group's `meta`"))
    }
}

/// Returns the reason to stay awake for the job `reader`, which connects without a lookup.
pub(super) fn read_by(job: &Job, group: &TaskGroup, reader: &str) -> Option<String> {
    let ((noun, setting), name) = (terms(job, true), &group.name);
    choice(group).is_none().then(|| {
        format!(
            "job {reader:?} has the address of {noun} {name:?} from a template; hint: use its DNS \
             name there, or set {setting} to sleep anyway"
        )
    })
}

/// Whether the task's name, image or command, or the name of a variable, mentions a scheduler.
fn has_schedule(task: &Task) -> bool {
    let setting = |key: &str| Some(task.config.as_ref()?.get(key)?.to_string());
    let settings = ["image", "entrypoint", "command", "args"].into_iter().filter_map(setting);
    settings.chain(task.env.keys().cloned()).chain([task.name.clone()]).any(|text| {
        let mut words = text.split(|c: char| !c.is_ascii_alphabetic());
        words.any(|word| SCHEDULERS.split(' ').any(|it| it.eq_ignore_ascii_case(word)))
    })
}

/// Selects the groups of `job` that sleep while the jobs `others` run.
pub(super) fn plan(job: &Job, others: &[&Job], traefik: bool) -> Plan {
    let is_routed = |group: &TaskGroup| group.all_services().any(|it| wakes(it, traefik));
    let groups = || job.task_groups.iter().filter(|group| group.count > 0);
    if !groups().any(is_routed) {
        return Plan { reasons: vec![NO_ROUTE.to_owned()], ..Plan::default() };
    }
    let mut others = others.to_vec();
    others.retain(|it| it.namespace == job.namespace && it.id != job.id);
    others.retain(|it| !it.is_stopped() && it.status != JobStatus::Dead);
    let mut one_offs = others.iter().filter(|it| project::is_one_off(it));
    if one_offs.any(|it| job_meta::project(it).text == Some(job.id.as_str())) {
        return Plan::default();
    }
    let (noun, setting) = terms(job, true);
    let (mut plan, mut open) = (Plan::default(), Vec::new());
    for group in groups().filter(|group| choice(group) != Some(true)) {
        let (name, used) = (&group.name, || others.iter().find_map(|it| use_by(job, group, it)));
        let reason = if choice(group).is_some() {
            "is set to stay awake".to_owned()
        } else if let Some(cause) = direct_access(job, group, traefik).or_else(used) {
            format!(
                "{cause}, and a direct connection wakes no app; hint: set {setting} to sleep anyway"
            )
        } else {
            continue;
        };
        plan.reasons.push(format!("{noun} {name:?} {reason}"));
        open.push(name.as_str());
    }
    // A group that stays awake may need any backend, even one that it does not declare.
    if !open.is_empty() {
        let backends = groups().filter(|group| !is_routed(group) && choice(group).is_none());
        open.extend(backends.map(|group| group.name.as_str()));
    }
    let (needs, mut awake) = (project::group_dependencies(job), BTreeSet::new());
    while let Some(name) = open.pop() {
        if awake.insert(name) {
            open.extend(needs.get(name).into_iter().flatten().copied());
        }
    }
    let sleeping = || groups().filter(|group| !awake.contains(group.name.as_str()));
    if sleeping().any(is_routed) {
        plan.sleeping = sleeping().map(|group| group.name.clone()).collect();
    }
    plan
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(id: &str, web: &Value, db: &Value) -> Job {
        let group = |name: &str, extra: &Value| {
            let mut group = extra.clone();
            (group["Name"], group["Count"]) = (json!(name), json!(1));
            group
        };
        let mut web = group("web", web);
        web["Services"] = json!([{"Name": id, "PortLabel": "http", "Tags": ["ingress=a.test"]}]);
        let groups = [web, group("db", db)];
        let job =
            json!({"ID": id, "Type": "service", "Meta": {AFTER_META: "1m"}, "TaskGroups": groups});
        serde_json::from_value(job).unwrap()
    }

    fn sleeping(job: &Job, others: &[&Job]) -> Vec<String> {
        plan(job, others, false).sleeping.into_iter().collect()
    }

    #[test]
    fn settings_that_prevent_sleeping_or_waking_get_a_warning() {
        let found = |job: &Job| warnings(job, std::iter::empty(), false).concat();
        let mut app = job("a", &json!({"Meta": {GROUP_META: "true"}}), &json!({}));
        assert_eq!(found(&app), "");
        app.meta.insert(IGNORE_PATHS_META.to_owned(), "/".to_owned());
        assert_eq!(found(&app), IGNORED_ROOT);
        app.meta.remove(AFTER_META);
        assert!(found(&app).contains("no idle period"));
    }

    #[test]
    fn a_published_port_keeps_its_group_and_the_backends_awake() {
        let none = json!({});
        let mut port = json!({"Networks": [{"ReservedPorts": [{"Label": "p", "Value": 22}]}]});
        assert_eq!(sleeping(&job("a", &none, &none), &[]), ["db", "web"]);
        assert_eq!(sleeping(&job("a", &none, &port), &[]), ["web"]);
        assert_eq!(sleeping(&job("a", &port, &none), &[]), [""; 0]);
        port["Meta"] = json!({GROUP_META: "true"});
        assert_eq!(sleeping(&job("a", &port, &none), &[]), ["db", "web"]);
    }

    #[test]
    fn a_fixed_address_keeps_a_group_awake_and_a_subnet_does_not() {
        let with = |addresses: &[&str]| {
            let endpoint = json!({"data": {"addresses": addresses}}).to_string();
            let meta = json!({(job_meta::ENDPOINT_META): endpoint, "stead_host_links": "true"});
            sleeping(&job("a", &json!({}), &json!({"Meta": meta})), &[])
        };
        assert_eq!(with(&[]), ["db", "web"]);
        assert_eq!(with(&["172.30.0.5"]), ["web"]);
    }

    #[test]
    fn a_group_that_another_job_uses_stays_awake() {
        let (none, shared) = (json!({}), json!({"Meta": {"stead_networks": "data"}}));
        let app = job("a", &none, &shared);
        assert_eq!(sleeping(&app, &[&app]), ["db", "web"]);
        assert_eq!(sleeping(&app, &[&job("b", &shared, &none)]), ["web"]);
        let client = json!({"Tasks": [{"Env": {"URL": "http://a.service.consul"}}]});
        assert_eq!(
            sleeping(&app, &[&job("b", &client, &none)]),
            ["db", "web"],
            "a lookup wakes it"
        );
    }

    #[test]
    fn a_scheduler_that_would_sleep_gets_a_warning() {
        let found = |db: Value| warnings(&job("a", &json!({}), &db), std::iter::empty(), false);
        for task in [
            json!({"Name": "app-cron"}),
            json!({"Config": {"entrypoint": ["/cron.sh"]}}),
            json!({"Env": {"CRON_MIN": "5"}}),
        ] {
            assert!(found(json!({"Tasks": [task]})).concat().contains("no scheduled work"));
            assert_eq!(found(json!({"Tasks": [task], "Meta": {GROUP_META: "true"}})), [""; 0]);
        }
        assert_eq!(found(json!({"Tasks": [{"Name": "micron"}]})), [""; 0]);
    }
}
