//! The fixes for common mistakes: a command that stead lacks or has elsewhere, and an error whose
//! text must stay Nomad's.
//!
//! Pure: no I/O, clock or randomness.

use clap::Command;

/// Rows of groups, the words that users try in them, and the fix.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, &str)] = &[
    ("stead job", "ps", "`stead status` lists the jobs, and `stead compose ps` a project's containers"),
    ("stead job app project", "update upgrade", "`stead job outdated` lists newer images, and `stead job upgrade NAME` installs them"),
    ("stead job", "deploy apply submit create", "use `stead job run FILE` for a job file, or `stead compose up` for a Compose file"),
    ("stead job app", "delete remove rm destroy purge", "use `stead job stop -purge NAME` for a job, or `stead project delete NAME` for a project"),
    ("stead job app project", "kill", "use `stead job stop NAME`"),
    ("stead job app", "rollback undo", "`stead job history NAME` lists the versions, and `stead job revert NAME 1` restores one"),
    ("stead job app project service", "log logs tail", "use `stead logs NAME`"),
    ("stead job app project service", "exec shell sh ssh attach", "use `stead exec NAME`"),
    ("stead", "install", "`stead setup` installs stead, and `stead app install APP` an app"),
    ("stead", "uninstall", "`stead setup -remove` removes stead, and `stead project delete NAME` an app"),
    ("stead", "secret secrets env", "`stead var put PATH KEY=VALUE` stores a secret; for a project, see `stead project env`"),
    ("stead", "domain domains route routes proxy", "`stead ingress status` lists the routes; for a project, see `stead project domain`"),
    ("stead user", "password passwd", "use `stead user reset NAME`"),
    ("stead", "dashboard web open", "use `stead ui`"),
    ("stead", "catalog", "use `stead app search`"),
    ("stead node server", "add join", "`stead operator join-token` prints the token for `stead setup -join ADDRESS` on the new host"),
    ("alloc", "list ls", "use `stead job allocs JOB`"),
    ("backup", "create now start", "use `stead backup run`"),
    ("backup", "setup enable add", "use `stead backup init`"),
    ("backup", "delete remove rm", "`stead backup prune` deletes the backups that the retention no longer keeps"),
    ("git", "pull push sync fetch", "use `stead git deploy NAME`"),
    ("image", "prune", "use `stead image gc`"),
    ("system", "prune", "`stead system gc` removes finished jobs, and `stead image gc` unused images"),
    ("user", "add create", "use `stead user invite`"),
];

/// Verbs with similar meanings. They are only suggested, because their arguments differ.
const RELATED: [&[&str]; 3] = [
    &["status", "info", "show", "get", "inspect", "read", "describe", "view"],
    &["put", "apply", "create", "add", "set", "write", "new", "update", "edit"],
    &["revert", "rollback", "undo"],
];

/// Parts of error texts, each with the fix. `*` separates several parts of one text.
#[rustfmt::skip]
const ERRORS: &[(&str, &str)] = &[
    ("a stead login needs ACLs", "add -login off to install the app without one"),
    ("Must supply data", "add the items after the path, as in `stead var put app/db password=secret`"),
    ("Variable not found", "`stead var list` lists the paths"),
    ("Variable does not contain", "`stead var get PATH` lists the items"),
    ("Failed to convert count string", "write the count in digits, as in `stead job scale JOB 2`"),
    ("missing policies", "add -policy NAME (see `stead acl policy list`) or -type management; `stead user invite` gives a person a login"),
    ("job(s) with prefix or ID", "`stead job status -namespace '*'` lists all jobs"),
    ("Unable to resolve ID", "`stead status` lists the jobs, and `stead node status` the nodes"),
    ("No allocation(s) with prefix", "`stead job allocs JOB` lists the allocation IDs"),
    ("No allocations found for job", "`stead job status JOB` shows why it is not running"),
    ("No evaluation(s) with prefix", "`stead eval list` lists the IDs"),
    ("matched no deployments", "`stead deployment list` lists the IDs"),
    ("No node(s) with prefix", "pass a node ID from `stead node status`"),
    ("Node ID must be specified", "pass a node ID from `stead node status`, or -self for this host"),
    ("matched no namespaces", "`stead namespace list` lists them"),
    ("nonexistent namespace", "create it with `stead namespace apply NAME`"),
    ("No service registrations", "`stead service list` lists the services"),
    ("no volumes with prefix", "`stead volume status` lists the volumes"),
    ("ACL policy not found", "`stead acl policy list` lists the policies"),
    ("Please specify the task", "add -task NAME before the ID"),
    ("`bash` not found", "many images have only sh"),
    ("project \"set\" not found", "omit the verb, as in `stead project env NAME KEY=VALUE`"),
    ("project \"*has no version", "`stead project history NAME` lists the versions"),
    ("project \"*\" not found", "`stead project list` lists the projects"),
    ("invalid project name*ml`", "the name precedes the file, as in `stead project apply NAME FILE`"),
    ("repository \"*\" not found", "`stead git list` lists the repositories"),
    ("user \"*\" not found", "`stead user list` lists the users"),
    ("Missing peer id", "pass -peer-id with an ID from `stead operator raft list-peers`"),
    ("Eval broker is not paused", "pause it with `stead operator scheduler set-config -pause-eval-broker=true`"),
];

/// Maximum number of commands in one hint.
const MAX_SUGGESTIONS: usize = 4;

/// Returns the fix for an error that has none of its own.
pub(super) fn for_error(text: &str) -> Option<String> {
    let has = |parts: &str| parts.split('*').all(|part| text.contains(part));
    let found = ERRORS.iter().find(|(parts, _)| has(parts) && !text.contains("hint:"));
    found.map(|(_, hint)| (*hint).to_owned())
}

/// The fix for a number after `-tail`, which is Docker's form.
pub(crate) const TAIL: &str = "pass the number of lines with -n, as in `stead logs -n 5 NAME`";

/// Returns the fix for arguments that do not parse.
pub(super) fn for_arguments(args: &[String]) -> Option<String> {
    let line = args.get(1..)?.join(" ");
    let count = line.strip_prefix("logs ")?.split_once("--tail")?.1.trim_start_matches([' ', '=']);
    count.starts_with(|c: char| c.is_ascii_digit()).then(|| TAIL.to_owned())
}

/// Returns the fix for `typed`, the unknown subcommand in `args`.
pub(super) fn for_command(program: &Command, args: &[String], typed: &str) -> Option<String> {
    let (mut group, mut path) = (program, program.get_name().to_owned());
    for word in args.iter().skip(1).take_while(|word| *word != typed) {
        if let Some(found) = group.find_subcommand(word) {
            (group, path) = (found, format!("{path} {}", found.get_name()));
        }
    }
    let has = |words: &str, word: &str| words.split(' ').any(|other| other == word);
    if let Some(row) = COMMANDS.iter().find(|row| has(row.0, group.get_name()) && has(row.1, typed))
    {
        return Some(row.2.to_owned());
    }
    let singular = typed.strip_suffix('s').unwrap_or(typed);
    let related = RELATED.into_iter().filter(|verbs| verbs.contains(&typed)).flatten().copied();
    if let Some(found) = related.chain([singular]).find_map(|verb| group.find_subcommand(verb)) {
        return Some(format!("use `{path} {}{}`", found.get_name(), list_suffix(found)));
    }
    // The word may be a command one level down, as in `stead token` and `stead scale`.
    let parents = group.get_subcommands().filter(|parent| parent.get_name() != "help");
    let nested = parents.filter_map(|parent| {
        let found = parent.find_subcommand(typed).or_else(|| parent.find_subcommand(singular))?;
        Some(format!("`{path} {} {}`", parent.get_name(), found.get_name()))
    });
    let nested: Vec<String> = nested.take(MAX_SUGGESTIONS).collect();
    (!nested.is_empty()).then(|| format!("use {}", nested.join(" or ")))
}

fn list_suffix(group: &Command) -> &'static str {
    if group.find_subcommand("list").is_some() { " list" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_suggested_command_parses() {
        let hints = COMMANDS.iter().map(|row| row.2).chain(ERRORS.iter().map(|row| row.1));
        for command in hints.flat_map(|hint| hint.split('`').skip(1).step_by(2)) {
            crate::documented::assert_parses(command);
        }
    }

    #[test]
    fn an_unknown_command_leads_to_the_one_that_was_meant() {
        let program = crate::program();
        let hint = |line: &str| {
            let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
            for_command(&program, &args, args.last().unwrap())
        };
        for (line, meant) in [
            ("stead update", "`stead job upgrade NAME`"),
            ("stead images", "`stead image list`"),
            ("stead up", "`stead compose up`"),
            ("stead tokens", "`stead acl token`"),
            ("stead var set", "`stead var put`"),
            ("stead acl policy create", "`stead acl policy apply`"),
            ("stead job rm", "`stead job stop -purge NAME`"),
        ] {
            assert!(hint(line).unwrap().contains(meant), "{line}");
        }
        assert_eq!(hint("stead job nope"), None);
    }
}
