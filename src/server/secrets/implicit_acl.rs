//! ◆ What a task may read without any policy.

use stead_model::Job;

/// The variables that task `task` of `group` of `job` may read, all in its own namespace: the one for all jobs, and those that
/// bear the names of its job, its group and itself. What another job launched or dispatched reads that one's.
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
    fn a_task_reads_what_bears_its_names() {
        let job = Job { id: "web".into(), ..Job::default() };
        let own =
            ["nomad/jobs", "nomad/jobs/web", "nomad/jobs/web/app", "nomad/jobs/web/app/server"];
        assert_eq!(paths(&job, "app", "server"), own);
        let child = Job { id: "web/periodic-1".into(), parent_id: "web".into(), ..job };
        assert_eq!(paths(&child, "app", "server"), own);
    }
}
