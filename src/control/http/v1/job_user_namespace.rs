//! Checks a submitted job's request for a user namespace.
//! Pure: no I/O, clock or randomness.

use stead_model::user_namespace::{Decision, Exemption, META, NODE_ATTRIBUTE, decide};
use stead_model::{Constraint, Job, job_meta, project};

/// Keeps the groups that require a namespace off the nodes without one, which ignore the setting if
/// they are older. Returns warnings.
pub(super) fn admit(job: &mut Job) -> Result<Vec<String>, String> {
    job_meta::user_namespace(job).error().map_or(Ok(()), Err)?;
    let (mut warnings, mut requirements) = (Vec::new(), Vec::new());
    for group in &job.task_groups {
        let (name, mut is_required) = (&group.name, false);
        for task in &group.tasks {
            if group.meta.contains_key(META) || task.meta.contains_key(META) {
                return Err(format!(
                    "group {name:?}: move `{META}` to the job's `meta`; hint: `userns_mode` in \
                     `config` applies to one task"
                ));
            }
            match decide(job, group, task) {
                Decision::Required => is_required = true,
                // The plan of a project has these, with their source locations.
                Decision::Exempt(reason)
                    if reason != Exemption::OptedOut
                        && !task.is_built_in()
                        && !project::is_project(job) =>
                {
                    warnings.push(format!(
                        "group {name:?}: task {:?} runs without a user namespace, because {reason}",
                        task.name
                    ));
                }
                _ => {}
            }
        }
        requirements.push(is_required);
    }
    let left = format!("${{attr.{NODE_ATTRIBUTE}}}");
    let constraint = Constraint { left, right: "true".to_owned(), operator: "=".to_owned() };
    for (group, is_required) in job.task_groups.iter_mut().zip(requirements) {
        if is_required && !group.constraints.contains(&constraint) {
            group.constraints.push(constraint.clone());
        }
    }
    Ok(warnings)
}
