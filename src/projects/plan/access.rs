//! Gives an older version of an app today's routes, logins and public ports, and switches logins.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::json;
use stead_compose::catalog::{GIT_LOGINS_VALUE, LOGIN_KEY, LOGIN_VALUE, follow_domain};
use stead_compose::convert::{DOMAINS_META, Domain, Options};
use stead_compose::deploy::{Exposure, openings};
use stead_compose::record::{Definition, Edit, Source};
use stead_compose::{Project, stored};
use stead_model::exposure::{LOOPBACK_NETWORK, PRIVATE_NETWORK};
use stead_model::job_meta::PUBLIC_META;
use stead_model::{Items, Job, Port, Service as Block, TaskGroup};

use crate::ports::{self, Reach};
use crate::service::Service;

/// Gives an older job today's access settings. A service that is gone today returns without open
/// routes and public ports, but keeps the host's network if it had that.
pub fn keep(today: &Job, job: &mut Job) {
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
    keep_routes(today, job);
}

fn keep_port(today: Option<&TaskGroup>, port: &mut Port) {
    if let Some(same) = today.into_iter().flat_map(ports::of).find(|it| it.label == port.label) {
        port.host_network.clone_from(&same.host_network);
    }
    if ports::is_wider(today, port) {
        let is_private =
            ports::find(today, port).is_none_or(|it| ports::reach(it) == Reach::Private);
        port.host_network = if is_private { PRIVATE_NETWORK } else { LOOPBACK_NETWORK }.into();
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

/// Gives an older definition today's domains, public ports and `x-stead-login`, for the services
/// that it has. Its labels stay, so the job that is derived from it still needs [`keep`].
pub fn keep_definition(today: &Definition, old: &mut Definition) {
    let before = old.clone();
    old.values.0.remove(GIT_LOGINS_VALUE);
    for name in [LOGIN_VALUE, GIT_LOGINS_VALUE] {
        old.values.0.extend(today.values.0.get(name).map(|it| (name.to_owned(), it.clone())));
    }
    let Some(project) = load(old) else { return };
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
    let Some(current) = load(today) else { return };
    for scope in [None].into_iter().chain(current.services.iter().map(|it| Some(it.name.as_str())))
    {
        let (wanted, name) = (login(&current, scope), scope.map(former));
        let name = name.as_deref();
        let is_right = |it: &Definition| load(it).is_some_and(|it| login(&it, name) == wanted);
        let Some(value) = wanted.as_ref().filter(|_| !is_right(old)) else { continue };
        // Loading shows whether a place in the text was the right one.
        let found = old.files.0.iter().find_map(|(path, text)| {
            with_login(text, name, value).into_iter().find_map(|text| {
                let mut changed = old.clone();
                changed.files.0.insert(path.clone(), text);
                is_right(&changed).then_some(changed)
            })
        });
        if let Some(found) = found {
            *old = found;
        }
    }
}

fn load(definition: &Definition) -> Option<Project> {
    Some(stored::load("app", definition).ok()?.project)
}

/// Returns the edit that turns the login of one service on or off, and that of no other service with
/// a route. `None` if a label decides the login, or a file that is only a copy.
#[doc(hidden)]
pub fn switch_login(definition: &Definition, service: &str, is_on: bool) -> Option<Edit> {
    let (project, wanted) = (load(definition)?, is_on.to_string());
    let own = project.service(service)?;
    if own
        .labels
        .iter()
        .chain(&own.deploy.labels)
        .any(|it| it.0.eq_ignore_ascii_case("ingress.login"))
    {
        return None;
    }
    // A login that names policies is on already, and must not admit more people.
    if is_on == (login(&project, Some(service))? != "false") {
        return Some(Edit::default());
    }
    let domains: Vec<Domain> = definition.domains.iter().filter_map(|it| it.parse().ok()).collect();
    login_edits(definition, service, is_on).into_iter().find(|edit| {
        let mut changed = definition.clone();
        changed.values.0.extend(edit.set_values.0.clone());
        changed.files.0.extend(edit.set_files.0.clone());
        let Some(changed) = load(&changed) else { return false };
        project.services.iter().all(|it| {
            let [old, new] = [&project, &changed].map(|all| login(all, Some(&it.name)));
            let may_have_route = domains.iter().any(|domain| domain.service == it.name)
                || !it.labels.is_empty()
                || !it.deploy.labels.is_empty();
            if it.name == service {
                new.as_ref() == Some(&wanted)
            } else {
                old == new || !may_have_route
            }
        })
    })
}

/// Returns the edits that may switch the login of a service, in order of preference.
fn login_edits(definition: &Definition, service: &str, is_on: bool) -> Vec<Edit> {
    let one = |name: &str, text: String| Items([(name.to_owned(), text)].into());
    let value = |name: &str, text: String| Edit { set_values: one(name, text), ..Edit::default() };
    let mut edits = vec![value(LOGIN_VALUE, is_on.to_string())];
    match definition.source {
        Source::Directory { .. } => {}
        Source::Git { .. } => {
            let listed = definition.values.0.get(GIT_LOGINS_VALUE).map_or("", String::as_str);
            let others =
                listed.split(',').map(str::trim).filter(|it| !it.is_empty() && *it != service);
            let names: Vec<&str> = others.chain(is_on.then_some(service)).collect();
            edits.push(value(GIT_LOGINS_VALUE, names.join(",")));
        }
        Source::Pasted | Source::Catalog { .. } => {
            for (path, text) in &definition.files.0 {
                let texts = with_login(text, Some(service), &is_on.to_string()).into_iter();
                edits.extend(texts.map(|it| Edit { set_files: one(path, it), ..Edit::default() }));
            }
        }
    }
    edits
}

/// Returns the login of a service, or of the project. `None` if there is no such service.
fn login(project: &Project, service: Option<&str>) -> Option<String> {
    let own = match service {
        Some(name) => project.service(name)?.extensions.get(LOGIN_KEY),
        None => None,
    };
    let key = own.or_else(|| project.extensions.get(LOGIN_KEY));
    Some(key.and_then(|it| it.value.as_str()).unwrap_or("false").to_owned())
}

/// Returns a text for each place that may hold the login of a service, or of the project.
fn with_login(text: &str, service: Option<&str>, value: &str) -> Vec<String> {
    const MAX_PLACES: usize = 16;
    let (entry, mut found) = (format!("{LOGIN_KEY}: {}", json!(value)), Vec::new());
    for (at, _) in text.match_indices(LOGIN_KEY).take(MAX_PLACES) {
        let (head, rest) = text.split_at(at);
        if service.is_none() == (head.is_empty() || head.ends_with('\n')) {
            // In a flow mapping, other keys follow on the same line.
            let old = ["true", "false"].map(|it| format!("{LOGIN_KEY}: {}", json!(it)));
            let tail = old.iter().find_map(|it| rest.strip_prefix(it.as_str()));
            found.extend(tail.map(|tail| format!("{head}{entry}{tail}")));
            found.push(format!("{head}{entry}\n{}", rest.split_once('\n').unwrap_or_default().1));
        }
    }
    let Some(name) = service else {
        found.extend(text.trim_start().strip_prefix('{').map(|rest| format!("{{{entry}, {rest}")));
        found.push(format!("{}\n{entry}\n", text.strip_suffix('\n').unwrap_or(text)));
        return found;
    };
    for (at, key) in text.match_indices(&format!("{name}:")).take(MAX_PLACES) {
        let (head, rest) = text.split_at(at + key.len());
        if let Some(rest) = rest.trim_start().strip_prefix('{') {
            found.push(format!("{head} {{{entry}, {rest}"));
        } else if let Some((line, rest)) = rest.split_once('\n') {
            let indent = &rest[..rest.len() - rest.trim_start().len()];
            found.push(format!("{head}{line}\n{indent}{entry}\n{rest}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use stead_compose::record::MAIN_FILE;

    use super::*;

    fn definition(source: Source, web: &str) -> Definition {
        let domains = vec!["web:80=a.test".to_owned(), "api:80=b.test".to_owned()];
        let mut found = Definition { source, domains, ..Definition::default() };
        let text =
            format!("services:\n  api:\n    image: a\n    x-stead-login: family\n  web:{web}\n");
        found.files.0.insert(MAIN_FILE.to_owned(), text);
        found
    }

    #[test]
    fn a_switch_changes_the_login_of_one_service() {
        let git = json!({ "Kind": "git", "Repository": "", "Url": "", "Branch": "", "Commit": "" });
        let git: Source = serde_json::from_value(git).unwrap();
        for (source, web) in [
            (Source::Pasted, "\n    image: a"),
            (Source::Pasted, " {image: a}"),
            (git, " {image: a}"),
        ] {
            let mut app = definition(source, web);
            for is_on in [true, false, true] {
                let edit = switch_login(&app, "web", is_on).expect(web);
                assert_eq!(edit.set_files.0.is_empty(), app.source != Source::Pasted);
                app.files.0.extend(edit.set_files.0);
                app.values.0.extend(edit.set_values.0);
                let logins =
                    ["web", "api"].map(|it| login(&load(&app).unwrap(), Some(it)).unwrap());
                assert_eq!(logins, [is_on.to_string().as_str(), "family"]);
            }
        }
    }

    #[test]
    fn a_switch_overrides_no_label_and_widens_no_login() {
        let app = definition(Source::Pasted, " {image: a, labels: [ingress.login=true]}");
        assert!(switch_login(&app, "web", false).is_none());
        assert!(switch_login(&app, "api", true).unwrap().set_files.0.is_empty());
    }
}
