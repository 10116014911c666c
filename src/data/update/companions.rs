//! Keeps the images of one application at the same version, such as a server and its worker.
//!
//! Two tasks of a job are companions if they have the same mode, and images of the same publisher.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::Timestamp;
use stead_view::ImageStatus;

use crate::spec::ImageName;
use crate::status::Subject;
use crate::version;

pub(crate) fn are_companions(one: &ImageStatus, other: &ImageStatus) -> bool {
    one.mode == other.mode && publisher(&one.image) == publisher(&other.image)
}

/// Returns the repository without its last part, unless it has only one.
pub(crate) fn publisher(image: &str) -> &str {
    let repository = ImageName::parse(image).map_or(image, |name| name.repository);
    repository.rsplit_once('/').map_or(repository, |(publisher, _)| publisher)
}

fn version_of(image: &str) -> Vec<u64> {
    ImageName::parse(image).map(|name| version::numbers_of(name.tag)).unwrap_or_default()
}

/// Returns a companion whose check has failed, so that an update could leave it behind.
pub(crate) fn failed<'a>(status: &ImageStatus, all: &'a [ImageStatus]) -> Option<&'a ImageStatus> {
    all.iter().find(|it| it.status == ImageStatus::ERROR && are_companions(status, it))
}

/// Delays the scheduled updates that must wait for a companion. One without a time waits for a
/// check. `statuses` are those of `subjects`.
pub(crate) fn align(subjects: &[Subject<'_>], statuses: &mut [ImageStatus]) {
    let all = statuses.to_vec();
    let is_scheduled = |it: &ImageStatus| it.status == ImageStatus::SCHEDULED;
    for status in statuses.iter_mut().filter(|it| is_scheduled(it)) {
        if let Some(other) = failed(status, &all) {
            status.apply_after = Timestamp::NEVER;
            status.explanation = format!("waiting for a successful check of task {}", other.task);
            continue;
        }
        let wanted = version_of(&status.available);
        let moves = |it: &ImageStatus| {
            is_scheduled(it)
                && version_of(&it.available) == wanted
                && version_of(&it.image) != wanted
        };
        for (subject, other) in subjects.iter().zip(&all).filter(|(_, it)| moves(it)) {
            let mature = other.first_seen.plus(subject.policy.min_age);
            if are_companions(status, other) && mature > status.apply_after {
                status.apply_after = mature;
                status.explanation = format!("waiting for the minimum age of task {}", other.task);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stead_model::Nanos;

    use super::*;
    use crate::policy::Policy;

    /// Returns the start of an update of `app/server` that is due at 10, beside another task.
    fn start_beside(repository: &str, word: &str, tag: &str) -> Timestamp {
        let status = |repository: &str, word: &str, tag: &str, seen: i64| ImageStatus {
            image: format!("{repository}:v1.0"),
            available: format!("{repository}:{tag}"),
            status: word.to_owned(),
            first_seen: Timestamp(seen),
            apply_after: Timestamp(seen + 9),
            ..ImageStatus::default()
        };
        let mut all =
            [status("app/server", "scheduled", "v1.1", 1), status(repository, word, tag, 6)];
        let policy = Policy { min_age: Nanos(9), ..Policy::default() };
        let name = ImageName::parse("a").unwrap();
        let subject = Subject { group: "g", task: "t", image: "a", name, policy };
        align(&[subject.clone(), subject], &mut all);
        all[0].apply_after
    }

    #[test]
    fn an_update_waits_only_for_images_of_its_publisher() {
        assert_eq!(start_beside("app/worker", "error", "v1.1"), Timestamp::NEVER);
        assert_eq!(start_beside("app/worker", "scheduled", "v1.1-cuda"), Timestamp(15));
        assert_eq!(start_beside("app/worker", "scheduled", "v1.7"), Timestamp(10));
        assert_eq!(start_beside("redis", "error", "v1.1"), Timestamp(10));
    }
}
