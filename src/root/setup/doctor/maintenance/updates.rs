//! Findings about automatic image updates.
//!
//! Pure: no I/O, clock or randomness.

use stead_view::{ImageStatus, ImageUpdates, UpdateRun};

use super::{Finding, age, good, names, warning};

pub(super) const CHECK: &str = "updates";

/// Duration in nanoseconds from which a running update counts as stuck.
const STUCK_AFTER: i64 = 3_600 * 1_000_000_000;

pub(super) fn findings(updates: &ImageUpdates, now: i64) -> Vec<Finding> {
    let followed = || updates.images.iter().filter(|image| image.mode != "off");
    let job = |image: &ImageStatus| format!("`{}`", image.job_id);
    let mut findings = Vec::new();
    for run in updates.history.iter().filter(|run| run.status == UpdateRun::RUNNING) {
        if now.saturating_sub(run.started_at.0) > STUCK_AFTER {
            let (job, age, step) = (&run.job_id, age(run.started_at.0, now), &run.explanation);
            let found = format!("the update of `{job}` has been running for {age}: {step}");
            findings.push(warning(CHECK, found, "check its deployment with `stead job status`"));
        }
    }
    let rejected = followed().filter(|image| image.status == ImageStatus::REJECTED);
    if let Some(jobs) = names(rejected.map(job)) {
        let found = format!("the latest update was rolled back and is not tried again: {jobs}");
        let hint = "run `stead job outdated` for the cause; a newer image is applied as usual";
        findings.push(warning(CHECK, found, hint));
    }
    if let Some(jobs) = names(followed().filter(|it| it.status == ImageStatus::ERROR).map(job)) {
        let found = format!("the check for newer images fails: {jobs}");
        findings.push(warning(CHECK, found, "run `stead job outdated` for the cause"));
    }
    if let Some(jobs) = names(followed().filter(|it| it.status == ImageStatus::ENDED).map(job)) {
        let found = format!("the update range no longer gets new images: {jobs}");
        findings.push(warning(CHECK, found, "move to a newer tag; `stead job outdated` lists it"));
    }
    if findings.is_empty() {
        let found = names(followed().map(job)).map_or_else(
            || "no app has automatic updates; `stead job outdated` lists newer images".to_owned(),
            |jobs| format!("following the images of {jobs}"),
        );
        findings.push(good(CHECK, found));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::lines;
    use super::*;

    #[test]
    fn only_jobs_that_opted_in_and_stuck_updates_are_reported() {
        let image = |job: &str, mode: &str, status: &str| ImageStatus {
            job_id: job.into(),
            mode: mode.into(),
            status: status.into(),
            ..ImageStatus::default()
        };
        let mut updates = ImageUpdates {
            images: vec![image("a", "off", "error"), image("b", "auto", "current")],
            history: vec![UpdateRun { status: UpdateRun::RUNNING.into(), ..UpdateRun::default() }],
        };
        assert_eq!(lines(&findings(&updates, 1)), ["Good: following the images of `b`"]);
        updates.images.push(image("c", "auto", "rejected"));
        let found = lines(&findings(&updates, 2 * STUCK_AFTER));
        assert!(found[0].contains("running for 2 h") && found[1].ends_with(": `c`"), "{found:?}");
    }
}
