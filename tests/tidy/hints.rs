//! No message proposes to delete data unless it first names a way to keep it, and none
//! proposes a command that fails on a supported host.

use crate::assert_none;
use crate::source::Source;

const DELETIONS: [&str; 9] = [
    "stead volume delete",
    "stead volume claim delete",
    "stead job release-volumes",
    "or delete the volume",
    "delete `server`",
    "-remove -purge",
    "dpkg --purge",
    "with an empty data directory",
    "with an empty `client.state_dir`",
];
const WAYS_TO_KEEP: [&str; 7] =
    ["back up", "backup", "copy", "job move", "restore", "snapshot save", "trash"];

#[test]
fn a_message_names_a_way_to_keep_data_before_its_deletion() {
    let mut problems = Vec::new();
    for source in Source::production() {
        let mut text = String::new();
        for (number, line) in source.code() {
            text.push_str(line.trim_start().trim_end_matches('\\'));
            if line.ends_with('\\') {
                continue;
            }
            let mut before = DELETIONS.iter().filter_map(|it| Some(text.split_once(it)?.0));
            if before.any(|start| !WAYS_TO_KEEP.iter().any(|way| start.contains(way))) {
                problems.push(format!("{}:{number}: {text}", source.path));
            }
            text.clear();
        }
    }
    assert_none(&problems);
}

#[test]
fn no_page_has_a_command_that_deletes_from_the_data_directory() {
    let mut problems = Vec::new();
    for page in Source::below("docs", ".md") {
        let lines = page.text.lines();
        let found = lines.filter(|line| line.contains("rm -r") && line.contains("/var/lib/stead"));
        problems.extend(found.map(|line| format!("{}: {line}", page.path)));
    }
    assert_none(&problems);
}

/// sudo-rs, which is Ubuntu's `sudo`, ignores `-E`, and passes no terminal input to a piped script.
#[test]
fn advice_works_with_sudo_rs() {
    let mut problems = Vec::new();
    let mut check = |source: &Source| {
        let is_wrong = |line: &&str| {
            line.contains("sudo")
                && ["sudo -E", "`-E`", "with -E", "| sudo sh"].iter().any(|it| line.contains(it))
        };
        problems.extend(
            source.text.lines().filter(is_wrong).map(|line| format!("{}: {line}", source.path)),
        );
    };
    Source::production().iter().for_each(&mut check);
    Source::below("docs", ".md").iter().for_each(&mut check);
    assert_none(&problems);
}
