//! Driver options, template functions and timeouts that fail everywhere, or that all of the task's
//! nodes forbid. Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};
use stead_client::restrictions::Restrictions;
use stead_driver::inspect::{config_errors, node_errors, resource_error};
use stead_driver::plugins::PluginSettings;
use stead_driver::{DriverError, Settings};
use stead_image::Reference;
use stead_model::bind_mount::items;
use stead_model::task_network::{NetworkMode, TaskNetwork};
use stead_model::{Nanos, Node, Task, docker_socket, duration, glob, grant, host_image, project};
use stead_template::{called_functions, unavailable_function};

use super::Subject;

/// The `kill_timeout` of a task that sets none.
const DEFAULT_KILL_TIMEOUT: Nanos = Nanos::from_secs(5);

pub(super) fn check(subject: Subject<'_>, warnings: &mut Vec<String>) {
    let name = &subject.task.name;
    let errors = config(subject).into_iter().chain(image(subject.task));
    let errors = errors.chain(user(subject)).chain(host_sysctl(subject));
    warnings.extend(errors.map(|error| format!("task {name:?} will not start: {error}")));
    templates(subject, warnings);
    warnings.extend(kill_timeout(subject));
    warnings.extend(device_rule(subject));
}

/// Returns the errors that `task` has on every node, however the node is configured.
pub fn start_errors(task: &Task) -> Vec<String> {
    let mut errors = driver_errors(task, &Settings::permissive());
    errors.extend(image(task));
    errors.extend(resource_error(task).as_ref().map(describe));
    for template in &task.templates {
        let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
        for function in called_functions(&template.embedded_tmpl, delimiters) {
            errors.extend(unavailable_function(&function).map(|reason| {
                format!("template {:?} cannot call `{function}`: {reason}", template.dest_path)
            }));
        }
    }
    errors
}

fn driver_errors(task: &Task, settings: &Settings) -> Vec<String> {
    let empty = Map::new();
    let errors = config_errors(&task.driver, task.config.as_ref().unwrap_or(&empty), settings);
    errors.iter().map(describe).collect()
}

/// Formats `error`, with a similar key in place of the list of all known keys.
fn describe(error: &DriverError) -> String {
    if let DriverError::UnknownKey { driver, key, known } = error {
        let name = key.rsplit('.').next().unwrap_or_default();
        if let Some(similar) = stead_jobspec::similar_name(name, known.split(", ")) {
            return format!(
                "driver `{driver}`: unknown config key `{key}`; did you mean `{similar}`?"
            );
        }
    }
    error.to_string()
}

/// Reports an invalid image reference.
fn image(task: &Task) -> Option<String> {
    let is_pulled = task.is_container() && !host_image::is_in_task_dir(task);
    let config = task.config.as_ref().filter(|_| is_pulled)?;
    let image = config.get("image")?.as_str().filter(|image| !image.contains("${"))?;
    image.parse::<Reference>().err().map(|error| error.to_string())
}

/// Returns the settings that apply to `task` on `node`.
fn settings_on(node: &Node, task: &Task) -> Option<Settings> {
    let mut settings = Settings::from_attributes(&node.attributes)?;
    if grant::is_honored_by(node) {
        return Some(settings.granted(task, &PluginSettings::from_attributes(&node.attributes)));
    }
    settings.volumes |= project::may_mount_host_paths(task);
    Some(settings)
}

/// Returns the end of a hint about a setting for which a project can get a grant instead.
fn alternative(subject: Subject<'_>) -> &'static str {
    let is_old = |node: &Node| {
        Settings::from_attributes(&node.attributes).is_none_or(|it| !it.safe_defaults)
    };
    if !project::is_project(subject.job) || subject.on_all_nodes(is_old) {
        ""
    } else if subject.on_all_nodes(|node| !grant::is_honored_by(node)) {
        "; or upgrade the node, which then needs no setting for an Admin's project"
    } else {
        "; a project that root or an Admin deploys needs this only if a setting limits it"
    }
}

/// Reports a rule that the nodes leave out, because it could match a disk or a terminal.
fn device_rule(subject: Subject<'_>) -> Option<String> {
    const PERIPHERALS: [&str; 6] = ["c 81:", "c 116:", "c 166:", "c 188:", "c 189:", "c 226:"];
    let rules = items(subject.task.config.as_ref()?, "device_cgroup_rules").iter();
    let rule = rules
        .filter_map(Value::as_str)
        .find(|rule| !PERIPHERALS.iter().any(|start| rule.starts_with(start)))?;
    let is_denied =
        |node: &Node| settings_on(node, subject.task).is_some_and(|it| !it.allow_privileged);
    subject.on_all_nodes(is_denied).then(|| {
        format!(
            "task {:?}: the device rule {rule:?} has no effect; hint: use `devices`, or set \
             `allow_privileged` in the agent's `plugin \"docker\"` block{}",
            subject.task.name,
            alternative(subject)
        )
    })
}

fn config(subject: Subject<'_>) -> Vec<String> {
    // Docker's socket needs no permission to mount host paths, and has its own warning.
    let mut config = subject.task.config.clone().unwrap_or_default();
    if subject.task.is_container() {
        docker_socket::take_mounts(&mut config, |path| docker_socket::is_socket_path(path));
    }
    let driver = &subject.task.driver;
    let mut anywhere = config_errors(driver, &config, &Settings::permissive());
    anywhere.extend(resource_error(subject.task));
    let mut anywhere: Vec<String> = anywhere.iter().map(describe).collect();
    let forbidden = |node: &Node| {
        let settings = settings_on(node, subject.task)?;
        let plugins = PluginSettings::from_attributes(&node.attributes);
        let mut errors: Vec<String> =
            node_errors(driver, &config, &settings, &plugins).iter().map(describe).collect();
        errors.retain(|error| !anywhere.contains(error));
        (!errors.is_empty()).then_some(errors)
    };
    let by_node: Option<Vec<Vec<String>>> =
        subject.nodes.iter().map(|node| forbidden(node)).collect();
    // The node that forbids the least needs the smallest fix.
    let forbidden = by_node.into_iter().flatten().min_by_key(Vec::len).unwrap_or_default();
    let reworded = |error: &String| {
        error.replace("on this node", "on the nodes that it may use") + alternative(subject)
    };
    anywhere.extend(forbidden.iter().map(reworded));
    anywhere
}

fn user(subject: Subject<'_>) -> Option<String> {
    let user = &subject.task.user;
    let is_denied = |node: &Node| {
        let denied = Settings::from_attributes(&node.attributes).map(|found| found.denied_users);
        let matches = |name: &String| name == user || (name == "root" && user == "0");
        // An explicit group is denied whenever any user is.
        denied.into_iter().flatten().any(|name| matches(&name) || user.contains(':'))
    };
    (subject.task.is_chrooted() && subject.on_all_nodes(is_denied)).then(|| {
        format!(
            "driver `{}`: user {user:?} is not allowed on the nodes that it may use; hint: use \
             another user without a group, or change the agent's `user.denylist` option",
            subject.task.driver
        )
    })
}

/// Reports a network sysctl that would change the host, because the task has no network of its own.
fn host_sysctl(subject: Subject<'_>) -> Option<String> {
    let config = subject.task.config.as_ref()?;
    let is_host = subject.group.task_network(subject.task) == TaskNetwork::Host
        && NetworkMode::of(subject.task) != NetworkMode::Interpolated;
    let mut names = items(config, "sysctl").iter().filter_map(Value::as_object).flat_map(Map::keys);
    let name = names.find(|name| is_host && name.starts_with("net."))?;
    // The runtime refuses it, as Docker's does, so no grant helps.
    if project::is_project(subject.job) {
        return Some(format!(
            "sysctl {name:?} would change the host's network; hint: set it in the host's /etc/sysctl.d"
        ));
    }
    let is_denied = |node: &Node| {
        let settings = settings_on(node, subject.task);
        settings.is_some_and(|found| found.safe_defaults && !found.allow_privileged)
    };
    subject.on_all_nodes(is_denied).then(|| {
        format!(
            "sysctl {name:?} on the host's network is not allowed on the nodes that it may use; \
             hint: use bridge mode, or set `allow_privileged` in the agent's `plugin \"docker\"` block"
        )
    })
}

fn templates(subject: Subject<'_>, warnings: &mut Vec<String>) {
    for template in &subject.task.templates {
        let delimiters = (template.left_delim.as_str(), template.right_delim.as_str());
        for function in called_functions(&template.embedded_tmpl, delimiters) {
            let is_denied = |node: &Node| {
                let patterns = Restrictions::of(node).map(|found| found.denied_functions);
                patterns.into_iter().flatten().any(|pattern| glob::matches(pattern, &function))
            };
            let reason = unavailable_function(&function).or_else(|| {
                subject.on_all_nodes(is_denied).then_some(
                    "it is denied on the nodes that the task may use; hint: remove it from \
                     `client.template.function_denylist`",
                )
            });
            warnings.extend(reason.map(|reason| {
                format!(
                    "task {:?} will not start: template {:?} cannot call `{function}`: {reason}",
                    subject.task.name, template.dest_path
                )
            }));
        }
    }
}

fn kill_timeout(subject: Subject<'_>) -> Option<String> {
    let wanted = Some(subject.task.kill_timeout).filter(|time| *time != DEFAULT_KILL_TIMEOUT)?;
    let limits = subject.nodes.iter().map(|node| Some(Restrictions::of(node)?.max_kill_timeout));
    let granted =
        |limit| stead_client::restrictions::kill_timeout(subject.job, subject.task, limit);
    let limit = limits.collect::<Option<Vec<Nanos>>>()?.into_iter().map(granted).max()?;
    (wanted > limit).then(|| {
        format!(
            "task {:?}: `kill_timeout` is {}, but the nodes that it may use kill a task after at \
             most {}; hint: raise `client {{ max_kill_timeout }}` in the agent's configuration",
            subject.task.name,
            duration::format(wanted),
            duration::format(limit)
        )
    })
}
