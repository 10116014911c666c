//! Selects the page that fixes an alert or a finding of the doctor.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};

use crate::link;

/// The label and the URL of a link.
pub(crate) type Place = (&'static str, String);

type Words = &'static [&'static str];

/// Each page, with the first words of its alerts' subjects, and the commands whose work it does.
const PAGES: [(&str, &str, Words, Words); 10] = [
    (
        "Open backups",
        "/ui/backups",
        &["backup", "restore"],
        &[
            "backup init",
            "backup run",
            "backup check",
            "backup status",
            "backup accept",
            "backup repair",
            "backup prune",
            "backup restore",
        ],
    ),
    ("Open updates", "/ui/updates", &["images", "update"], &["job outdated", "job upgrade"]),
    (
        "Open routes",
        "/ui/ingress",
        &["certificate", "address"],
        &["ingress status", "ingress cert list"],
    ),
    ("Open nodes", "/ui/nodes", &["node", "disks"], &["node status", "node eligibility"]),
    ("Open servers", "/ui/servers", &["cluster", "removed"], &["server members", "operator grow"]),
    ("Open images", "/ui/images", &["disk"], &["image gc"]),
    ("Open the trash", "/ui/volumes/trash", &["trash"], &["trash list", "trash restore"]),
    ("Open Doctor", "/ui/doctor", &["network", "clock"], &[]),
    ("Open alerts", "/ui/alerts", &["test"], &["alert "]),
    ("Open apps", "/ui/jobs", &[], &["app status", "job status", "job failover"]),
];

/// Returns the namespace and the ID in a subject such as `job team/web task db`.
pub(crate) fn job(subject: &str) -> Option<(&str, &str)> {
    let name = match subject.strip_prefix("standby copy of job ") {
        Some(rest) => rest.rsplit_once(" from ")?.0,
        None => {
            subject.trim_start_matches("change of ").strip_prefix("job ")?.split(" task ").next()?
        }
    };
    Some(name.split_once('/').unwrap_or(("default", name)))
}

/// Returns the page for the event and the subject that identify an alert.
pub(super) fn of_alert(event: &str, subject: &str) -> Place {
    if let Some((namespace, id)) = job(subject) {
        // For an app, this URL shows the app's page.
        return ("Open", link::job(namespace, id));
    }
    let mut words = subject.split(' ');
    let kind = words.next().unwrap_or_default();
    if kind == "repository"
        && let Some((namespace, name)) = words.next().and_then(|it| it.split_once('/'))
    {
        let url = format!("/ui/git/{}@{}", link::escape(name), link::escape(namespace));
        return match words.nth(1) {
            Some(number) => ("Open the log", format!("{url}/deployments/{}", link::escape(number))),
            None => ("Open the repository", url),
        };
    }
    let kind = if event.starts_with("backup-") { "backup" } else { kind };
    let [.., apps] = PAGES;
    let (label, url, ..) = PAGES.into_iter().find(|it| it.2.contains(&kind)).unwrap_or(apps);
    (label, url.to_owned())
}

/// Returns the page that does the work of a command in `advice`.
pub(crate) fn of_advice(advice: &str) -> Option<Place> {
    let is_named = |command: &&str| advice.contains(&format!("`stead {command}"));
    PAGES.into_iter().find(|it| it.3.iter().any(is_named)).map(|it| (it.0, it.1.to_owned()))
}

/// Removes the clauses whose commands [`of_advice`] replaces.
pub(crate) fn without_commands(advice: &str) -> String {
    if of_advice(advice).is_none() {
        return advice.to_owned();
    }
    let kept = advice.split("; ").filter(|it| !it.starts_with("see docs/")).filter_map(|clause| {
        if of_advice(clause).is_none() {
            return Some(clause);
        }
        let (before, _) = clause.split_once("`stead ")?;
        let text = before.trim_end().trim_end_matches("run").trim_end();
        let text = [" with", " then", " or", " and", ","]
            .into_iter()
            .fold(text, |text, end| text.trim_end_matches(end));
        text.contains(' ').then_some(text)
    });
    kept.collect::<Vec<_>>().join("; ")
}

pub(crate) fn button((label, url): &Place) -> Markup {
    html! { a.button.small href=(url) { (label) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subject_has_its_page() {
        for (event, subject, url) in [
            ("crash-loop", "job team/shop task web", "/ui/jobs/shop@team"),
            ("backup-missing", "standby copy of job db from a", "/ui/jobs/db@default"),
            ("backup-missing", "volume data of shop", "/ui/backups"),
            ("deployment-failed", "repository a/b deployment 3", "/ui/git/b@a/deployments/3"),
            ("disk-filling", "disk a:/", "/ui/images"),
            ("", "//example.com", "/ui/jobs"),
        ] {
            assert_eq!(of_alert(event, subject).1, url);
        }
    }

    #[test]
    fn only_commands_with_a_page_are_removed() {
        for (advice, expected) in [
            ("fix the cause, then run `stead backup run`", "fix the cause"),
            ("run `stead backup init <target>`; see docs/guides/backups.md", ""),
            ("free up space with `stead system gc` and `stead image gc`", "free up space"),
            ("run `stead setup`", "run `stead setup`"),
        ] {
            assert_eq!(without_commands(advice), expected);
        }
    }
}
