//! Rewords for an app's pages the texts that servers and nodes write for jobs and for the CLI.
//! Nodes of earlier releases send them too, and clients of Nomad match some of them.
//!
//! Pure: no I/O, clock or randomness.

use crate::html::format;

const NOUNS: [(&str, &str); 7] = [
    ("job", "app"),
    ("project", "app"),
    ("task", "service"),
    ("allocation", "container"),
    ("alloc", "container"),
    ("evaluation", "attempt"),
    ("scheduler", "server"),
];

/// The place that does the work of some commands. A command without a place stays in the text.
const PLACES: [(&str, &[&str]); 12] = [
    ("the History tab", &["undo", "history", "job revert", "job upgrade -rollback"]),
    ("the Updates page", &["update", "job upgrade", "job outdated"]),
    ("the app's page", &["status", "job status", "alloc status", "compose ps", "operation list"]),
    ("the Logs tab", &["logs", "alloc logs", "compose logs"]),
    ("the Start button", &["start", "job start", "project start", "compose start"]),
    ("the Stop button", &["stop", "job stop", "project stop", "compose stop"]),
    ("the Restart button", &["restart", "job restart", "project restart", "compose restart"]),
    ("the Fail over button", &["job failover"]),
    ("the Backups page", &["backup restore", "backup status"]),
    ("the trash", &["trash"]),
    ("the Images page", &["image pull", "image login"]),
    ("the Nodes page", &["node status", "node drain", "node eligibility"]),
];

const PHRASES: [(&str, &str); 8] = [
    ("Raise `memory` in its `resources` block", "Raise its `mem_limit` in the Compose file"),
    (" with -to, or pass -old-access", ", or also return to the old domains"),
    ("the variable `nomad/jobs/", "the environment of `"),
    ("the variable nomad/jobs/", "the environment of "),
    ("`nomad/jobs/", "`"),
    ("task group", "task"),
    ("for shutdown_delay of ", ""),
    ("before killing the task", "before stopping the task"),
];

/// Length of a shortened digest.
const MIN_DIGEST_CHARS: usize = 12;

/// Removes the digest from each image in a text.
pub(crate) fn without_digests(text: &str) -> String {
    let mut parts = text.split('@');
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digest = part.trim_start_matches("sha256:");
        let rest = digest.trim_start_matches(|it: char| it.is_ascii_hexdigit());
        shown.extend(if digest.len() - rest.len() < MIN_DIGEST_CHARS {
            ["@", part]
        } else {
            ["", rest]
        });
    }
    shown
}

/// Returns the text in an app's terms. Names in quotes or backticks stay as they are.
pub(crate) fn plain(text: &str) -> String {
    let text =
        PHRASES.iter().fold(without_digests(text), |text, (old, new)| text.replace(old, new));
    let (mut shown, mut rest) = (String::new(), text.as_str());
    while let Some(start) = rest.find(['`', '"', '“']) {
        shown.push_str(&nouns(&rest[..start]));
        rest = &rest[start..];
        let close = rest.chars().next().filter(char::is_ascii).unwrap_or('”');
        let end = rest.match_indices(close).find(|(at, _)| *at > 0);
        let quoted;
        (quoted, rest) = rest.split_at(end.map_or(rest.len(), |(at, mark)| at + mark.len()));
        let command = quoted.strip_prefix("`stead ").unwrap_or_default();
        let command = command.trim_start_matches("app ");
        match PLACES.iter().find(|(_, all)| all.iter().any(|it| command.starts_with(it))) {
            Some((place, _)) => {
                replace_last(&mut shown, "run", "use");
                shown.push_str(place);
            }
            None => shown.push_str(quoted),
        }
    }
    shown + &nouns(rest)
}

/// Returns the function that words an error for the page with this URL.
pub(crate) fn for_page(url: &str) -> fn(&str) -> String {
    if url.contains("/ui/projects/") { plain } else { str::to_owned }
}

fn nouns(text: &str) -> String {
    let (mut shown, mut is_name) = (String::new(), false);
    for word in text.split_inclusive([' ', '\n']) {
        let lower = word.to_ascii_lowercase();
        let bare = lower.trim_end_matches([' ', '\n', '.', ',', ':', ';', ')']);
        let is_form = |noun: &str| matches!(bare.strip_prefix(noun), Some("" | "s" | "'s"));
        // As in `the update of tasks`, but not in `the update of job shop`.
        is_name |= [" of ", " in ", " for "].iter().any(|it| shown.ends_with(it))
            && (bare.ends_with('s') || !word[bare.len()..].starts_with(' '));
        let found = NOUNS.iter().find(|(old, _)| !is_name && is_form(old));
        // As in `job tasks` and `memory allocation`.
        is_name = lower == "memory " || found.is_some_and(|(old, _)| lower.trim_end() == *old);
        let Some((old, new)) = found else {
            shown.push_str(word);
            continue;
        };
        let (wrong, right) = if new.starts_with('a') { ("a", "an") } else { ("an", "a") };
        replace_last(&mut shown, wrong, right);
        shown.extend([in_case_of(word, new).as_str(), &word[old.len()..]]);
    }
    shown
}

fn in_case_of(model: &str, word: &str) -> String {
    if model.starts_with(char::is_uppercase) { format::capitalize(word) } else { word.to_owned() }
}

/// Replaces the word before the final space of `text`, if that word is `old`.
fn replace_last(text: &mut String, old: &str, new: &str) {
    let last = text.strip_suffix(' ').and_then(|it| it.rsplit(' ').next()).unwrap_or_default();
    if last.eq_ignore_ascii_case(old) {
        let (new, end) = (in_case_of(last, new), text.len() - 1);
        text.replace_range(end - old.len()..end, &new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_commands_and_digests_are_replaced() {
        for (text, expected) in [
            ("Task `job` of a job's tasks.", "Service `job` of an app's services."),
            (
                "Waiting for shutdown_delay of 1s before killing the task.",
                "Waiting 1s before stopping the service.",
            ),
            ("An allocation of job tasks", "A container of app tasks"),
            ("Run `stead undo -to 2 a`: no disk", "Use the History tab: no disk"),
            ("web:1@sha256:0123456789abcdef, b@0123456789ab", "web:1, b"),
        ] {
            assert_eq!(plain(text), expected);
        }
    }

    #[test]
    fn names_and_other_commands_stay() {
        for text in [
            "“a task” \"a job\" job-runner /tasks a@b.de",
            "run `stead var put nomad/jobs/a`",
            "the update of tasks failed",
            "é “ job",
            "`",
        ] {
            assert_eq!(plain(text), text);
        }
    }
}
