//! Gives a new project the cluster's default for user namespaces, and reports the services that
//! keep the host's users.
//!
//! The default is stored in the job. A project's setting therefore changes only with its file, also
//! after a move or a restore, and a revert of the file undoes the change.

use serde_json::Value;
use stead_model::Job;
use stead_model::user_namespace::{Decision, Exemption, META, Setting, decide, exemption};

use super::Error;
use super::api::Namespace;
use super::groups::tasks;
use crate::convert::user_namespace::{DEFAULT_META, KEY, choice};
use crate::project::Extension;
use crate::record::UserNamespaces;
use crate::{Project, calls};

/// Returns `None` if the server predates user namespaces.
pub(super) async fn read(
    api: &Namespace<'_>,
    node: Option<&str>,
) -> Result<Option<UserNamespaces>, Error> {
    let call = calls::user_namespaces().with("node", node.unwrap_or_default());
    api.get(call, &[404, 405], "read the support for user namespaces").await
}

fn setting_of(job: &Job) -> Option<Setting> {
    Setting::parse(job.meta.get(META)?).ok()
}

fn set_default(project: &mut Project, value: Value) {
    let entry = project.extensions.entry(DEFAULT_META.to_owned());
    entry.or_insert_with(|| Extension { value, ..Extension::default() });
}

/// Gives the project the default of its `stored` job, if it has one.
pub(super) fn inherit(project: &mut Project, stored: Option<&Job>) {
    let Some(job) = stored else { return };
    let mut modes = tasks(job).filter_map(|it| it.config.as_ref()?.get("userns_mode"));
    // Only a job from `compose convert` has a mode and no setting.
    if setting_of(job).is_some() || !modes.any(Value::is_string) {
        set_default(project, job.meta.get(DEFAULT_META).cloned().into());
    }
}

/// Gives the project its default. `stored` is its job.
pub(super) fn resolve(
    project: &mut Project,
    stored: Option<&Job>,
    support: Option<&UserNamespaces>,
) {
    inherit(project, stored);
    if stored.is_none() {
        let default = support.map(|it| if it.is_default { Setting::Auto } else { Setting::Off });
        set_default(project, default.map(Setting::as_str).into());
    }
}

/// Whether the project has another setting than its `stored` job.
pub(super) fn has_changed(project: &Project, stored: Option<&Job>) -> bool {
    stored.is_some_and(|job| choice(project) != setting_of(job))
}

/// Whether a service of the job is exempt because of another one.
pub(super) fn has_exempt_peer(job: &Job, service: &str) -> bool {
    let found = job.task_groups.iter().find_map(|it| exemption(job, it, it.task(service)?));
    matches!(found, Some(Exemption::Peer(_)))
}

/// Returns a note for each cause of a missing namespace. Fails if a service could not start.
pub(super) fn review(job: &Job, support: Option<&UserNamespaces>) -> Result<Vec<String>, Error> {
    let obstacle = support
        .map_or(Some("the server has an older version of stead"), |it| it.obstacle.as_deref());
    let (mut found, mut is_wanted) = (Vec::new(), false);
    for group in &job.task_groups {
        for task in &group.tasks {
            let name = &task.name;
            match (decide(job, group, task), obstacle) {
                (Decision::Required, Some(cause)) => {
                    return Err(Error::refused(
                        format!("`{name}` requires a user namespace, but {cause}"),
                        format!("to run without one, set `{KEY}: auto` and no `userns_mode`"),
                    ));
                }
                (Decision::Exempt(reason), None) => {
                    found.push(format!("`{name}` runs without a user namespace, because {reason}"));
                }
                (decision, _) => is_wanted |= decision != Decision::Off,
            }
        }
    }
    if let Some(cause) = obstacle.filter(|_| is_wanted) {
        found.push(format!("the app runs without a user namespace, because {cause}"));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_older_server_or_node_gives_a_note_or_a_refusal() {
        let task = json!({"Name": "a", "Driver": "docker", "Config": {"image": "a"}});
        let group = json!({"Name": "a", "Networks": [{"Mode": "bridge"}], "Tasks": [task]});
        let older = UserNamespaces { is_default: true, obstacle: Some("it is older".to_owned()) };
        for support in [None, Some(&older)] {
            let notes = ["off", "auto", "required"].map(|setting| {
                let job = json!({"ID": "p", "Meta": {META: setting}, "TaskGroups": [group]});
                let job = crate::deploy::remembered::decode_job(&job).unwrap();
                review(&job, support).ok().map(|it| it.len())
            });
            assert_eq!(notes, [Some(0), Some(1), None]);
        }
    }
}
