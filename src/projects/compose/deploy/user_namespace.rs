//! Gives a new project the cluster's default for user namespaces, and reports the services that
//! keep the host's users.
//!
//! The default is stored in the job. A project's setting therefore changes only with its file, also
//! after a move or a restore, and a revert of the file undoes the change.

use serde_json::Value;
use stead_model::Job;
use stead_model::user_namespace::{Decision, Exemption, META, Setting, decide, exemption};

use super::api::{Namespace, failed_to};
use super::groups::list;
use super::{Api, Choices, Error, Request};
use crate::convert::user_namespace::{DEFAULT_META, KEY, choice};
use crate::project::Extension;
use crate::record::UserNamespaces;
use crate::{Diagnostic, Location, Project};

/// Returns `None` if the server predates user namespaces.
pub(super) async fn read<A: Api>(
    api: &Namespace<'_, A>,
    node: Option<&str>,
) -> Result<Option<UserNamespaces>, Error> {
    let query = [("node", node.unwrap_or_default())];
    let found = api.get("/v1/projects/user-namespaces", &query, &[404, 405]).await;
    found.map_err(failed_to("read the support for user namespaces"))
}

fn decoded(job: &Value) -> Option<Job> {
    // The priority is not used.
    Some(stead_api::job::Job::decode(job.clone()).ok()?.0.canonical(50))
}

fn setting_of(job: &Value) -> Option<Setting> {
    Setting::parse(job["Meta"][META].as_str()?).ok()
}

fn set_default(project: &mut Project, value: Value) {
    let entry = project.extensions.entry(DEFAULT_META.to_owned());
    entry.or_insert_with(|| Extension { value, ..Extension::default() });
}

/// Gives the project the default of its `stored` job, unless that is null.
pub(super) fn inherit(project: &mut Project, stored: &Value) {
    let mut tasks = list(stored, "TaskGroups").iter().flat_map(|group| list(group, "Tasks"));
    // Only a job from `compose convert` has a mode and no setting.
    let is_converted =
        setting_of(stored).is_none() && tasks.any(|it| it["Config"]["userns_mode"].is_string());
    if !stored.is_null() && !is_converted {
        set_default(project, stored["Meta"][DEFAULT_META].clone());
    }
}

/// Gives the project its default. `stored` is its job, or null.
pub(super) fn resolve(project: &mut Project, stored: &Value, support: Option<&UserNamespaces>) {
    inherit(project, stored);
    if stored.is_null() {
        let default = support.map(|it| if it.is_default { Setting::Auto } else { Setting::Off });
        set_default(project, default.map(Setting::as_str).into());
    }
}

/// Fails if a new setting would replace services that the request leaves alone.
pub(super) fn check_scope(
    project: &Project,
    stored: &Value,
    request: &Request,
    choices: &Choices,
) -> Result<(), Error> {
    let is_partial = choices.no_recreate || !request.services.is_empty();
    if is_partial && !stored.is_null() && choice(project) != setting_of(stored) {
        return Err(Error::refused(
            format!("`{KEY}` has changed, which replaces every service"),
            "run `stead compose up` without a service name or `-no-recreate`",
        ));
    }
    Ok(())
}

/// Whether a service of the `stored` job is exempt because of another one.
pub(super) fn has_exempt_peer(stored: &Value, service: &str) -> bool {
    decoded(stored).is_some_and(|job| {
        let mut groups = job.task_groups.iter();
        let found = groups.find_map(|group| exemption(&job, group, group.task(service)?));
        matches!(found, Some(Exemption::Peer(_)))
    })
}

/// Returns a warning for each cause of a missing namespace. Fails if a service could not start.
pub(super) fn review(
    project: &Project,
    job: &Value,
    stored: &Value,
    support: Option<&UserNamespaces>,
) -> Result<Vec<Diagnostic>, Error> {
    let Some(job) = decoded(job) else { return Ok(Vec::new()) };
    let obstacle = support
        .map_or(Some("the server has an older version of stead"), |it| it.obstacle.as_deref());
    let (mut found, top, mut is_wanted) = (Vec::new(), Location::default(), false);
    for group in &job.task_groups {
        for task in &group.tasks {
            let name = &task.name;
            match (decide(&job, group, task), obstacle) {
                (Decision::Required, Some(cause)) => {
                    return Err(Error::refused(
                        format!("`{name}` requires a user namespace, but {cause}"),
                        format!("to run without one, set `{KEY}: auto` and no `userns_mode`"),
                    ));
                }
                (Decision::Exempt(reason), None) => {
                    let location = project.service(name).map_or(&top, |it| &it.location);
                    let message =
                        format!("`{name}` runs without a user namespace, because {reason}");
                    found.push(Diagnostic::warning(location, message));
                }
                (decision, _) => is_wanted |= decision != Decision::Off,
            }
        }
    }
    if let Some(cause) = obstacle.filter(|_| is_wanted) {
        let message = format!("the project runs without a user namespace, because {cause}");
        found.push(Diagnostic::warning(&top, message));
    }
    if setting_of(stored).unwrap_or_default() != Setting::Off && Setting::of(&job) == Setting::Off {
        let message = "the project loses its user namespace: its root becomes the host's root";
        let hint = format!("to keep it, set `{KEY}: auto` at the top level");
        found.push(Diagnostic::warning(&top, message).with_hint(hint));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_older_server_or_node_gives_a_warning_or_a_refusal() {
        let task = json!({"Name": "a", "Driver": "docker", "Config": {"image": "a"}});
        let group = json!({"Name": "a", "Networks": [{"Mode": "bridge"}], "Tasks": [task]});
        let older = UserNamespaces { is_default: true, obstacle: Some("it is older".to_owned()) };
        for support in [None, Some(&older)] {
            let warnings = ["off", "auto", "required"].map(|setting| {
                let job = json!({"ID": "p", "Meta": {META: setting}, "TaskGroups": [group]});
                review(&Project::default(), &job, &Value::Null, support).ok().map(|it| it.len())
            });
            assert_eq!(warnings, [Some(0), Some(1), None]);
        }
    }
}
