//! The variables that a task may read without a policy. Pure: no I/O, clock or randomness.

use stead_model::Job;

/// Returns the paths in the task's namespace that it may read: `nomad/jobs` and the paths named
/// after its job, group and task. A periodic or dispatched child uses its parent's job ID.
pub fn paths(job: &Job, group: &str, task: &str) -> [String; 4] {
    let id = if job.parent_id.is_empty() { &job.id } else { &job.parent_id };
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
    }
}
