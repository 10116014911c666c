//! The variables that a task may read without a policy. Pure: no I/O, clock or randomness.

use stead_model::Job;

/// Whether `id` has the form of the ID of a periodic or dispatched child of `parent_id`.
pub fn is_child_id(id: &str, parent_id: &str) -> bool {
    let rest = id.strip_prefix(parent_id).filter(|_| !parent_id.is_empty());
    rest.is_some_and(|rest| rest.starts_with("/periodic-") || rest.starts_with("/dispatch-"))
}

/// Returns the ID that identifies the job's tasks: the parent's for a child job. Version 0.1.0
/// stored any submitted `ParentID`, so one that does not match the job's ID is ignored.
pub fn owner(job: &Job) -> &str {
    if is_child_id(&job.id, &job.parent_id) { &job.parent_id } else { &job.id }
}

/// Returns the paths in the task's namespace that it may read: `nomad/jobs` and the paths named
/// after its job, group and task. A periodic or dispatched child uses its parent's job ID.
pub fn paths(job: &Job, group: &str, task: &str) -> [String; 4] {
    let id = owner(job);
    [
        "nomad/jobs".to_owned(),
        format!("nomad/jobs/{id}"),
        format!("nomad/jobs/{id}/{group}"),
        format!("nomad/jobs/{id}/{group}/{task}"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_reads_the_paths_named_after_it() {
        let job = Job { id: "web".into(), ..Job::default() };
        let own =
            ["nomad/jobs", "nomad/jobs/web", "nomad/jobs/web/app", "nomad/jobs/web/app/server"];
        assert_eq!(paths(&job, "app", "server"), own);
        let child = Job { id: "web/periodic-1".into(), parent_id: "web".into(), ..job };
        assert_eq!(paths(&child, "app", "server"), own);
        let forged = Job { id: "other".into(), ..child };
        assert_eq!(paths(&forged, "app", "server")[1], "nomad/jobs/other");
    }
}
