//! Parts of a job that depend on something that a task sees under Nomad, but not under stead.
//! `docs/reference/nomad-compatibility.md` lists the differences. Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_driver::DEFAULT_CAPS;
use stead_model::Task;
use stead_model::bind_mount::items;

pub(super) fn check(task: &Task, warnings: &mut Vec<String>) {
    let of_exec = [capability(task), set_user_id(task), shared_destination(task)];
    let found = of_exec
        .into_iter()
        .flatten()
        .filter(|_| task.is_chrooted())
        .chain(log_file(task))
        .chain(health_filter(task));
    warnings.extend(found.map(|text| format!("task {:?}: unlike in Nomad, {text}", task.name)));
}

fn strings<'a>(task: &'a Task, key: &'a str) -> impl Iterator<Item = &'a str> {
    task.config.iter().flat_map(move |config| items(config, key)).filter_map(|it| it.as_str())
}

/// Returns the words of the command line, which may contain a script.
fn words(task: &Task) -> impl Iterator<Item = &str> {
    strings(task, "command").chain(strings(task, "args")).flat_map(str::split_whitespace)
}

fn is_root(task: &Task) -> bool {
    matches!(task.user.split(':').next(), Some("root" | "0"))
}

fn capability(task: &Task) -> Option<String> {
    let is_withheld = |name: &&str| {
        let name = format!("CAP_{}", name.to_uppercase().trim_start_matches("CAP_"));
        name != "CAP_NET_BIND_SERVICE" && DEFAULT_CAPS.contains(&name.as_str())
    };
    let name = strings(task, "cap_add").find(is_withheld).filter(|_| !is_root(task))?;
    Some(format!(
        "only root can use the capability {name:?}; hint: set `user = \"root\"`, or remove it"
    ))
}

fn set_user_id(task: &Task) -> Option<String> {
    let mut names = words(task).filter_map(|word| word.rsplit('/').next());
    let name =
        names.find(|name| ["chown", "su", "sudo"].contains(name)).filter(|_| !is_root(task))?;
    Some(format!(
        "`{name}` has only the rights of the task's user; hint: set the `user` that the task needs"
    ))
}

fn destinations(task: &Task) -> impl Iterator<Item = &String> {
    let artifacts = task.artifacts.iter().map(|it| &it.relative_dest);
    task.templates.iter().map(|it| &it.dest_path).chain(artifacts)
}

fn shared_destination(task: &Task) -> Option<String> {
    let path = destinations(task)
        .find(|it| Path::new(it.trim_start_matches("./")).starts_with("alloc"))?;
    Some(format!(
        "{path:?} is not in the shared directory; hint: start the path with `${{NOMAD_ALLOC_DIR}}`"
    ))
}

/// Finds a path in the log directory that is not one of the logs which a shipper reads.
fn log_file(task: &Task) -> Option<String> {
    let is_own_file = |word: &&str| {
        let mut dirs = ["/alloc/logs/", "${NOMAD_ALLOC_DIR}/logs/"].into_iter();
        dirs.find_map(|dir| word.split_once(dir)).is_some_and(|(_, name)| {
            !name.is_empty() && ![".std", "*", "$"].iter().any(|part| name.contains(part))
        })
    };
    let mut all = words(task).chain(task.env.values().map(String::as_str));
    all.find(is_own_file).filter(|_| !task.is_unconfined())?;
    Some(
        "`alloc/logs` is read-only; hint: write to `${NOMAD_ALLOC_DIR}/data`, or to stdout"
            .to_owned(),
    )
}

/// Finds a template that selects unhealthy instances, although its view of the catalog has no health.
fn health_filter(task: &Task) -> Option<String> {
    let mut fixed =
        task.templates.iter().filter(|it| it.envvars || it.once || it.change_mode == "restart");
    let found = fixed.find(|it| {
        ["|critical\"", "|warning\"", ".Checks "].iter().any(|word| it.embedded_tmpl.contains(word))
    })?;
    Some(format!(
        "template {:?} sees every instance as healthy; hint: use a file with the `change_mode` \
         `signal`, `script` or `noop`",
        found.dest_path
    ))
}
