//! Accepts each usual verb for listing and deleting wherever one of them works.
//!
//! Pure: no I/O, clock or randomness.

use clap::Command;

const LIST: &[&str] = &["list", "ls"];
const DELETE: &[&str] = &["delete", "remove", "rm"];

/// The groups that have another verb for the action.
const OTHER_VERBS: [(&str, &str, &[&str]); 11] = [
    ("stead", "status", LIST),
    ("ingress", "status", LIST),
    ("job", "status", LIST),
    ("node", "status", LIST),
    ("plugin", "status", LIST),
    ("raft", "list-peers", LIST),
    ("region", "status", LIST),
    ("server", "members", LIST),
    ("services", "deregister", DELETE),
    ("var", "purge", DELETE),
    ("volume", "status", LIST),
];

/// Adds hidden aliases to all subcommands of `group`. A name that is in use keeps its meaning.
pub(super) fn add_to(mut group: Command) -> Command {
    for verbs in [LIST, DELETE] {
        let (used, free): (Vec<&str>, Vec<&str>) =
            verbs.iter().copied().partition(|verb| group.find_subcommand(verb).is_some());
        let other = OTHER_VERBS.iter().find(|row| row.0 == group.get_name() && row.2 == verbs);
        let verb = used.first().copied().or_else(|| other.map(|row| row.1));
        if let Some(target) = verb.and_then(|verb| group.find_subcommand(verb)) {
            let name = target.get_name().to_owned();
            group = group.mut_subcommand(name, |command| command.aliases(free));
        }
    }
    group.mut_subcommands(add_to)
}

/// `backup ls` lists the files of a volume. Without a volume, it stands for `backup list`.
pub(super) fn resolve_backup_ls(args: &mut [String]) {
    let parses = |args: &[String]| crate::program().try_get_matches_from(args).is_ok();
    if args.get(1..3).is_some_and(|words| words == ["backup", "ls"]) && !parses(args) {
        "list".clone_into(&mut args[2]);
        if !parses(args) {
            "ls".clone_into(&mut args[2]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::{built_program, visible_commands};

    #[test]
    fn every_group_accepts_all_synonyms_or_none() {
        let program = built_program();
        let groups = visible_commands(&program);
        for (path, group) in &groups {
            for verbs in [LIST, DELETE] {
                let count = verbs.iter().filter_map(|verb| group.find_subcommand(verb)).count();
                assert!(count == 0 || count == verbs.len(), "{path}");
            }
        }
        for (name, verb, verbs) in OTHER_VERBS {
            let named = groups.iter().filter(|(_, group)| group.get_name() == name);
            let mut targets = named.filter_map(|(_, group)| group.find_subcommand(verbs[0]));
            assert!(targets.any(|target| target.get_name() == verb), "{name}");
        }
    }

    #[test]
    fn backup_ls_keeps_its_meaning_with_a_volume() {
        for (last, verb) in [("--json", "list"), ("photos", "ls"), ("--help", "ls")] {
            let mut args = ["stead", "backup", "ls", "--target", "main", last].map(str::to_owned);
            resolve_backup_ls(&mut args);
            assert_eq!(args[2], verb);
        }
    }
}
