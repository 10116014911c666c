//! Gives an older version of an app today's routes, logins and public ports.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use stead_compose::access::{self, Rules};
use stead_compose::catalog::follow_domain;
use stead_compose::convert::{DOMAINS_META, Domain, Options};
use stead_compose::deploy::{Exposure, openings};
use stead_compose::record::Definition;
use stead_compose::stored;
use stead_model::exposure::LOOPBACK_NETWORK;
use stead_model::job_meta::PUBLIC_META;
use stead_model::{Job, Port, Service as Block, TaskGroup};

use crate::ports::{self, Reach};
use crate::service::Service;

/// Gives an older job today's access settings. A service that is gone today returns without open
/// routes and public ports, but keeps the host's network if it had that.
pub fn keep(today: &Job, job: &mut Job) {
    keep_ports(today, job);
    keep_routes(today, job);
}

/// Like [`keep`], without the routes.
pub fn keep_ports(today: &Job, job: &mut Job) {
    let old = job.clone();
    for (group, before) in job.task_groups.iter_mut().zip(&old.task_groups) {
        let current = ports::group_in(today, &old, before);
        for (task, was) in group.tasks.iter_mut().zip(&before.tasks) {
            let service = Service { job: &old, group: before, task: was };
            task.meta.remove(PUBLIC_META);
            let Some(now) = service.find_in(today) else { continue };
            if let Some(list) = now.task.meta.get(PUBLIC_META) {
                let list = list.replace(&format!("{}:", now.task.name), &format!("{}:", task.name));
                task.meta.insert(PUBLIC_META.to_owned(), list);
            }
            if ports::joins_host(today, service) {
                group.networks.clone_from(&now.group.networks);
                for all in [&mut group.services, &mut task.services] {
                    all.retain(|it| {
                        it.port_label.is_empty()
                            || ports::of(now.group).any(|port| port.label == it.port_label)
                    });
                }
                let config = task.config.get_or_insert_default();
                for key in ["network_mode", "network_aliases", "ports"] {
                    config.remove(key);
                    let value = now.task.config.as_ref().and_then(|it| it.get(key));
                    config.extend(value.map(|it| (key.to_owned(), it.clone())));
                }
            }
        }
        for network in &mut group.networks {
            for port in network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports) {
                keep_port(current, port);
            }
        }
    }
}

fn keep_port(today: Option<&TaskGroup>, port: &mut Port) {
    if let Some(same) = today.into_iter().flat_map(ports::of).find(|it| it.label == port.label) {
        port.host_network.clone_from(&same.host_network);
    }
    if ports::is_wider(today, port) {
        // The node may have no private network, but it has today's and the loopback.
        let network = ports::find(today, port).map_or(LOOPBACK_NETWORK, |it| &it.host_network);
        network.clone_into(&mut port.host_network);
    }
    if ports::is_wider(today, port) {
        LOOPBACK_NETWORK.clone_into(&mut port.host_network);
    }
}

/// Like [`keep`], without the ports.
pub fn keep_routes(today: &Job, job: &mut Job) {
    let old = job.clone();
    for (group, before) in job.task_groups.iter_mut().zip(&old.task_groups) {
        let is_mutual = |it: &&TaskGroup| {
            ports::group_in(&old, today, it).is_some_and(|it| it.name == before.name)
        };
        let Some(current) = ports::group_in(today, &old, before).filter(is_mutual) else {
            continue;
        };
        if !routed(current).map(access_tags).eq(routed(before).map(access_tags)) {
            close(group);
            for block in routed(current) {
                add_route(group, current, block);
            }
        }
    }
    // A closed route can uncover another, or take a middleware with it.
    for _ in &old.task_groups {
        let open: BTreeSet<_> = openings(today, job).into_iter().map(|it| it.owner).collect();
        if open.is_empty() {
            break;
        }
        job.task_groups.iter_mut().filter(|it| open.contains(&it.name)).for_each(close);
    }
}

fn is_access(tag: &str) -> bool {
    let tag = tag.trim_start().to_ascii_lowercase();
    ["ingress=", "ingress.", "traefik."].iter().any(|it| tag.starts_with(it))
}

fn access_tags(block: &Block) -> Vec<String> {
    block.tags.iter().filter(|it| is_access(it)).cloned().collect()
}

fn routed(group: &TaskGroup) -> impl Iterator<Item = &Block> {
    group.all_services().filter(|it| it.tags.iter().any(|tag| is_access(tag)))
}

fn blocks(group: &mut TaskGroup) -> impl Iterator<Item = &mut Block> {
    group.services.iter_mut().chain(group.tasks.iter_mut().flat_map(|it| &mut it.services))
}

fn close(group: &mut TaskGroup) {
    for block in blocks(group) {
        block.tags.retain(|tag| !is_access(tag));
        block.meta.remove(DOMAINS_META);
    }
}

/// Adds the routes of `block`, which belongs to the group `today`.
fn add_route(group: &mut TaskGroup, today: &TaskGroup, block: &Block) {
    // The older code may listen on another port, which its own block names.
    let fits = |it: &Block| {
        let has_moved =
            it.name == block.name && !it.port_label.is_empty() && routed(today).count() == 1;
        access_tags(it).is_empty() && (it.port_label == block.port_label || has_moved)
    };
    if !group.all_services().any(fits) {
        add_port(group, today, &block.port_label);
        let mut new = Block { tags: Vec::new(), task_name: String::new(), ..block.clone() };
        new.checks.retain(|it| it.kind == "tcp" && it.task_name.is_empty());
        if group.all_services().any(|it| it.name == new.name) {
            new.name = format!("{:.54}-route{}", new.name, group.services.len());
        }
        group.services.push(new);
    }
    let before = group.clone();
    let own = blocks(group)
        .filter(|it| fits(it))
        .min_by_key(|it| (it.port_label != block.port_label, it.name != block.name));
    let Some(own) = own else { return };
    own.tags.extend(access_tags(block));
    let Some(domains) = block.meta.get(DOMAINS_META) else { return };
    let port = ports::of(&before).find(|it| it.label == own.port_label);
    let adapt = |mut it: Domain| {
        if before.task(&it.service).is_none() {
            it.service.clone_from(&before.name);
        }
        it.port = it.port.and_then(|_| ports::target(port?).try_into().ok());
        it.to_string()
    };
    let domains: Vec<_> = domains.split(' ').filter_map(|it| it.parse().ok()).map(adapt).collect();
    own.meta.insert(DOMAINS_META.to_owned(), domains.join(" "));
}

fn add_port(group: &mut TaskGroup, today: &TaskGroup, label: &str) {
    let find = |group: &TaskGroup| ports::of(group).find(|it| it.label == label).cloned();
    let (None, Some(mut port)) = (find(group), find(today)) else { return };
    if group.networks.is_empty() || group.network_mode() == "none" {
        group.networks.clone_from(&today.networks);
    } else {
        if group.network_mode() == "bridge" && today.network_mode() != "bridge" {
            (port.value, port.to) = (0, ports::target(&port));
        }
        let network = &mut group.networks[0];
        if port.value > 0 { &mut network.reserved_ports } else { &mut network.dynamic_ports }
            .push(port);
    }
    if let Some(task) = group.tasks.iter_mut().find(|it| it.is_container() && it.is_main()) {
        let listed =
            task.config.get_or_insert_default().entry("ports").or_insert_with(|| json!([]));
        if let Some(listed) = listed.as_array_mut() {
            listed.push(label.into());
        }
    }
}

/// Gives an older definition today's domains and public ports, for the services that it has.
pub fn keep_definition(today: &Definition, old: &mut Definition) {
    let before = old.clone();
    let Ok(project) = stored::load("app", old).map(|it| it.project) else { return };
    let jobs = stored::draft("app", today).zip(stored::draft("app", old));
    // Returns the name that one of today's services has in `old`.
    let former = |name: &str| {
        let found = jobs.as_ref().and_then(|(now, then)| {
            Service::all(now).find(|it| it.task.name == name)?.find_in(then)
        });
        found.map_or(name, |it| &it.task.name).to_owned()
    };
    let domains = today.domains.iter().filter_map(|it| it.parse::<Domain>().ok());
    let domains = domains.map(|it| Domain { service: former(&it.service), ..it });
    // The older code may listen on another port. With the same code, the owner has chosen today's.
    let has_other_code = |name: &str| {
        let Some((now, then)) = &jobs else { return false };
        let was = Service::all(then).find(|it| it.task.name == name);
        was.zip(was.and_then(|it| it.find_in(now))).is_some_and(|(was, is)| {
            was.task.env != is.task.env
                || ["args", "entrypoint"].iter().any(|it| was.option(it) != is.option(it))
                || was.image() != is.image()
        })
    };
    let domains = domains.map(|new| {
        let mut all = before.domains.iter().filter_map(|it| it.parse::<Domain>().ok());
        let same = all.find(|it| it.service == new.service && it.host == new.host);
        Domain {
            port: same.filter(|it| has_other_code(&it.service)).map_or(new.port, |it| it.port),
            ..new
        }
    });
    let exists = |it: &Domain| {
        project.service(&it.service).is_some() || project.disabled_services.contains(&it.service)
    };
    old.domains = domains.filter(exists).map(|it| it.to_string()).collect();
    let public = today.public.iter().filter_map(|it| it.parse().ok()).collect();
    let mut options = Options { public, ..Options::default() };
    for port in &mut options.public {
        port.service = port.service.as_deref().map(former);
    }
    if Exposure::default().apply(&project, &mut options).is_ok() {
        old.public = options.public.iter().map(ToString::to_string).collect();
    }
    follow_domain(&before, old);
}

/// Returns `today`'s job with the restrictions that it has lost since `then`. An undo keeps that.
pub fn narrowed(today: &Job, then: &Job) -> Job {
    let mut job = today.clone();
    for (group, now) in job.task_groups.iter_mut().zip(&today.task_groups) {
        let Some(old) = ports::group_in(then, today, now) else { continue };
        for block in blocks(group).filter(|it| it.tags.iter().any(|tag| is_access(tag))) {
            let same = routed(old).find(|it| it.name == block.name);
            if let Some(old) =
                same.or_else(|| routed(old).next().filter(|_| routed(now).count() == 1))
            {
                narrow_tags(block, old);
            }
        }
        // `-public` stays, as a domain does.
        let has_flag = now.tasks.iter().any(|it| it.meta.contains_key(PUBLIC_META));
        for network in &mut group.networks {
            for port in network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports) {
                let was = ports::of(old).find(|it| it.label == port.label);
                if let Some(was) = was.filter(|it| ports::reach(it) < ports::reach(port))
                    && !(has_flag && ports::reach(port) == Reach::Public)
                {
                    port.host_network.clone_from(&was.host_network);
                }
            }
        }
    }
    job
}

/// Whether a route of `new` has a restriction or a password that a return to `old` would take away.
pub fn has_new_route_checks(old: &Job, new: &Job) -> bool {
    let passwords = |job: &Job| -> BTreeSet<String> {
        let tags = job.task_groups.iter().flat_map(routed).flat_map(access_tags);
        tags.filter(|it| rule(it).0.to_ascii_lowercase().ends_with("auth.users")).collect()
    };
    let [then, now] = [old, new].map(passwords);
    openings(new, old).iter().any(|it| it.lost.is_some())
        || !now.is_empty() && !then.is_subset(&now)
}

/// Like [`has_new_route_checks`], also for ports.
pub fn has_new_checks(old: &Job, new: &Job) -> bool {
    // Such a port has only passed to another service.
    let is_kept = |port: &Port| {
        let mut all = new.task_groups.iter().flat_map(ports::of);
        port.value > 0
            && all.any(|it| it.value == port.value && ports::reach(it) >= ports::reach(port))
    };
    let has_wider_port = |group: &TaskGroup| {
        let today = ports::group_in(new, old, group);
        today.is_some() && ports::of(group).any(|it| ports::is_wider(today, it) && !is_kept(it))
    };
    has_new_route_checks(old, new) || old.task_groups.iter().any(has_wider_port)
}

/// Names the addresses at which the `undone` job admits fewer clients than it did `then`.
pub fn describe_kept(undone: &Job, then: &Job) -> Option<String> {
    const MAX_NAMED: usize = 5;
    let hosts = |job| -> BTreeSet<String> {
        Options::of_job(job).domains.into_iter().map(|it| it.host).collect()
    };
    let closed = |address: &String| format!("{address} is still not served");
    let mut all: BTreeSet<String> = hosts(then).difference(&hosts(undone)).map(closed).collect();
    all.extend(openings(undone, then).iter().map(|it| match &it.lost {
        Some(check) => format!("{} keeps today's {check}", it.address),
        None => closed(&it.address),
    }));
    let named: Vec<String> = all.into_iter().take(MAX_NAMED).collect();
    (!named.is_empty()).then(|| format!("{}; -old-access takes that back too", named.join(", ")))
}

/// Whether `new` has a restriction that `old` lacks, and admits nobody else.
pub fn only_closes(old: &Job, new: &Job) -> bool {
    has_new_checks(old, new) && !has_new_checks(new, old) && openings(old, new).is_empty()
}

/// Splits a tag into its key in [`Rules`] and its value.
fn rule(tag: &str) -> (String, String) {
    let separator = if tag.starts_with("ingress=") { ' ' } else { '=' };
    let (key, value) = tag.split_once(separator).unwrap_or((tag, ""));
    (key.to_owned(), value.to_owned())
}

fn narrow_tags(block: &mut Block, old: &Block) {
    let [today, then] =
        [&*block, old].map(|it| access_tags(it).iter().map(|it| rule(it)).collect::<Rules>());
    let wanted = access::narrowed(&today, &then);
    let is_changed = |key: &String| today.get(key) != wanted.get(key);
    block.tags.retain(|tag| !is_access(tag) || !is_changed(&rule(tag).0));
    block.tags.extend(wanted.iter().filter(|it| is_changed(it.0)).map(|(key, value)| {
        match value.as_str() {
            "" => key.clone(),
            _ if key.starts_with("ingress=") => format!("{key} {value}"),
            _ => format!("{key}={value}"),
        }
    }));
}

/// Gives the containers of an older job today's labels for Traefik, which may read them through
/// Docker's socket.
pub fn keep_labels(today: &Job, job: &mut Job) {
    fn labels(config: &mut Value) -> Option<&mut Map<String, Value>> {
        match config {
            Value::Array(blocks) => blocks.first_mut()?.as_object_mut(),
            other => other.as_object_mut(),
        }
    }
    // A label that refers to a variable needs the template of its own version.
    let is_plain =
        |key: &String, value: &Value| is_access(key) && !value.to_string().contains("${");
    let old = job.clone();
    let tasks = job.task_groups.iter_mut().flat_map(|it| &mut it.tasks);
    for (task, was) in tasks.zip(Service::all_tasks(&old)) {
        let now = was.find_in(today).and_then(|it| it.task.config.as_ref()?.get("labels").cloned());
        let own = task.config.as_mut().and_then(|it| labels(it.get_mut("labels")?));
        let Some((own, mut now)) = own.zip(now) else { continue };
        let Some(now) = labels(&mut now) else { continue };
        if own.keys().any(|key| is_access(key)) {
            own.retain(|key, _| {
                !is_access(key) || now.get(key).is_some_and(|it| !is_plain(key, it))
            });
            own.extend(now.clone().into_iter().filter(|(key, value)| is_plain(key, value)));
        }
    }
}
