//! The fixes for common mistakes: a command that stead lacks or has elsewhere, and an error whose
//! text must stay Nomad's.
//!
//! Pure: no I/O, clock or randomness.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

const REGISTRY_LOGIN: &str =
    "for a private registry, use `stead image login -username NAME REGISTRY`";
const DOCKER_RUN: &str = "`stead run` takes a job file; to run an image, name it in compose.yaml, as \
    in services: {web: {image: nginx, ports: [\"8080:80\"]}}, and run `stead compose up -d`";

/// Commands that delete or force something. Only a row of [`COMMANDS`] may name one, for a word with
/// the same meaning.
const DESTRUCTIVE: &str = "delete deregister discard down drain empty fail failover force force-leave \
    gc kill prune purge recover release-volumes remove remove-peer reset revoke rm shrink take-over unset";

/// Rows of groups, the words that users try in them, and the fix.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, &str)] = &[
    ("app project", "ps health", "use `stead app status`"),
    ("app project", "update upgrade pull", "use `stead app update NAME`"),
    ("app project", "uninstall undeploy destroy purge", "use `stead app delete NAME`, which is the same as `stead project delete NAME`"),
    ("app project", "kill down pause", "use `stead app stop NAME`"),
    ("app project", "up resume unpause", "use `stead app start NAME`"),
    ("app project", "log logs tail", "use `stead app logs NAME`"),
    ("app project", "exec shell sh ssh attach", "use `stead app exec NAME`"),
    ("app", "add create new deploy run apply", "use `stead app install APP` for the catalog, `stead compose up -d` for a Compose file, or `stead git add URL`"),
    ("app", "set put write edit config", "`stead app env NAME KEY=VALUE` changes a value, and `stead project apply NAME FILE` the Compose file"),
    ("app", "backup restore", "`stead backup run` backs up all apps, and `stead app history NAME` lists the backups of one"),
    ("stead app project compose", "rename", "an app cannot be renamed; `stead app domain NAME` changes its address"),
    ("stead", "apps", "use `stead app status`"),
    ("stead", "down", "use `stead app stop NAME`, or `stead compose down` in the app's directory"),
    ("stead job", "ps", "`stead app status` lists the apps, and `stead status` all jobs"),
    ("stead job", "update upgrade", "use `stead app update NAME` for an app, or `stead job upgrade NAME` for a job"),
    ("stead job", "deploy apply submit create", "use `stead job run FILE` for a job file, or `stead compose up` for a Compose file"),
    ("stead job", "delete remove rm destroy purge", "use `stead app delete NAME` for an app, or `stead job stop -purge NAME` for a job"),
    ("stead job", "kill", "use `stead job stop NAME`"),
    ("job", "rollback undo downgrade", "`stead job history NAME` lists the versions, and `stead job revert NAME 1` restores one"),
    ("stead job service", "log logs tail", "use `stead logs NAME`"),
    ("stead job service", "exec shell sh ssh attach", "use `stead exec NAME`"),
    ("stead", "install", "`stead setup` installs stead, and `stead app install APP` an app"),
    ("stead", "uninstall", "`stead app delete NAME` removes an app, and `stead setup -remove` stead itself"),
    ("stead", "secret secrets env", "use `stead app env NAME KEY=VALUE` for an app, or `stead var put PATH KEY=VALUE` for a job"),
    ("stead", "domain domains route routes proxy", "`stead ingress status` lists the domains, and `stead app domain NAME` changes those of an app"),
    ("stead", "registry", REGISTRY_LOGIN),
    ("alert add", "discord", r#"use `stead alert add webhook -body '{"content": "**{{.Title}}**\n{{.Text}}", "allowed_mentions": {"parse": []}}' URL`"#),
    ("alert add", "slack gotify", "use `stead alert add webhook -body TEMPLATE URL`; Alerts in the web UI has the template"),
    ("alert add", "telegram teams matrix mattermost pushover", "use `stead alert add webhook -body TEMPLATE URL`, with {{.Title}} and {{.Text}} in the JSON that the service expects"),
    ("alert add", "mail smtp gmail", "use `stead alert add email -to ADDRESS smtp://HOST`"),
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
    &["revert", "rollback", "undo", "downgrade"],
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
    ("app \"set\" is installed", "omit the verb, as in `stead app env NAME KEY=VALUE`"),
    ("app \"add\" is installed", "omit the verb, as in `stead app domain NAME web=shop.example.com`"),
    ("No app \"*is installed", "`stead app status` lists the installed apps"),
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

/// Returns the fix for a usage error, and removes the unsafe guesses of clap from `error`.
pub(super) fn for_usage(
    program: &Command,
    args: &[String],
    error: &mut clap::Error,
) -> Option<String> {
    let Some(typed) = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string) else {
        return for_arguments(args);
    };
    let hint = for_command(program, args, &typed);
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| is_typo(&typed, name) && !has(DESTRUCTIVE, name));
        if hint.is_none() && !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    hint
}

/// Whether `typed` is the start of `name`, or has one slip after its first letter. A word that is
/// only similar often means something else: `uninstall`, `logout`, `export`.
fn is_typo(typed: &str, name: &str) -> bool {
    let (typed, name) = (typed.to_ascii_lowercase().into_bytes(), name.as_bytes());
    let start = typed.iter().zip(name).take_while(|(a, b)| a == b).count();
    let (typed, name) = (&typed[start..], &name[start..]);
    let end = typed.iter().rev().zip(name.iter().rev()).take_while(|(a, b)| a == b).count();
    let is_slip = match (&typed[..typed.len() - end], &name[..name.len() - end]) {
        ([] | [_], [] | [_]) => true,
        ([a, b], other) => other == [*b, *a],
        _ => false,
    };
    start > 0 && (typed.is_empty() || is_slip)
}

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|other| other == word)
}

/// Returns the fix for arguments in Docker's form.
fn for_arguments(args: &[String]) -> Option<String> {
    let words: Vec<&str> = args.iter().skip(1).flat_map(|word| word.split('=')).collect();
    let has_flag = |flags: &str| words.iter().any(|word| has(flags, word));
    let is_count = |pair: &[&str]| pair[0] == "--tail" && pair[1].parse::<u64>().is_ok();
    let hint = match words.as_slice() {
        ["logs", rest @ ..] if rest.windows(2).any(is_count) => TAIL,
        ["login", first, ..] if !first.starts_with('-') || has_flag("-u --username") => {
            REGISTRY_LOGIN
        }
        ["run", ..] | ["job", "run", ..] if has_flag("-d -p -e -v --it --rm --name --publish") => {
            DOCKER_RUN
        }
        _ => return None,
    };
    Some(hint.to_owned())
}

/// Returns the fix for `typed`, the unknown subcommand in `args`.
fn for_command(program: &Command, args: &[String], typed: &str) -> Option<String> {
    let (mut group, mut path) = (program, program.get_name().to_owned());
    for word in args.iter().skip(1).take_while(|word| *word != typed) {
        if let Some(found) = group.find_subcommand(word) {
            (group, path) = (found, format!("{path} {}", found.get_name()));
        }
    }

    if let Some(row) = COMMANDS.iter().find(|row| has(row.0, group.get_name()) && has(row.1, typed))
    {
        return Some(row.2.to_owned());
    }
    let singular = typed.strip_suffix('s').unwrap_or(typed);
    if has(DESTRUCTIVE, typed) || has(DESTRUCTIVE, singular) {
        return Some(format!("`{path} -help` lists the commands"));
    }
    let related = RELATED.into_iter().filter(|verbs| verbs.contains(&typed)).flatten().copied();
    if let Some(found) = related.chain([singular]).find_map(|verb| group.find_subcommand(verb)) {
        return Some(format!("use `{path} {}{}`", found.get_name(), list_suffix(found)));
    }
    // The word may be a command one level down, as in `stead token` and `stead scale`.
    let parents = group.get_subcommands().filter(|parent| parent.get_name() != "help");
    let nested = parents.filter(|it| !has(DESTRUCTIVE, it.get_name())).filter_map(|parent| {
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
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_suggested_command_parses() {
        let hints = COMMANDS.iter().map(|row| row.2).chain(ERRORS.iter().map(|row| row.1));
        for command in hints.chain([DOCKER_RUN]).flat_map(|hint| hint.split('`').skip(1).step_by(2))
        {
            crate::documented::assert_parses(command);
        }
    }

    /// Returns the commands that the error and the hint for a command line name.
    fn suggestions(program: &mut Command, line: &str) -> String {
        let args = crate::flags::rewrite(line.split(' ').map(str::to_owned), program);
        let Err(mut error) = program.try_get_matches_from_mut(&args) else { return String::new() };
        let hint = for_usage(program, &args, &mut error).unwrap_or_default();
        let similar = error.get(ContextKind::SuggestedSubcommand).map(ToString::to_string);
        let named: Vec<&str> =
            hint.split('`').skip(1).step_by(2).chain(similar.as_deref()).collect();
        named.join(" ").replace(',', "")
    }

    #[test]
    fn common_mistakes_get_their_fix() {
        let mut program = crate::program();
        for (line, fix) in [
            ("app uninstall ntfy", "app delete"),
            ("project rename a b", "app domain"),
            ("app rollback a", "app undo"),
            ("app stauts", "status"),
            ("alert add discord", "add webhook"),
            ("login ghcr.io", "image login"),
            ("login -u me ghcr.io", "image login"),
            ("run -d -p 80:80 nginx", "compose up"),
        ] {
            assert!(suggestions(&mut program, &format!("stead {line}")).contains(fix), "{line}");
        }
    }

    /// Tries every verb of the tree in every group, and each group's own verbs negated and mistyped.
    #[test]
    fn no_suggestion_is_destructive_or_opposite() {
        const DELETIONS: &str = "delete remove rm purge -purge -remove prune gc down empty discard";
        const OPPOSITES: [&str; 10] = [
            "start stop",
            "restart stop",
            "up down",
            "enable disable",
            "import export",
            "login logout",
            "upgrade downgrade",
            "pause resume",
            "sleep wake",
            "get set",
        ];
        let (tree, mut program) = (crate::reference::built_program(), crate::program());
        let all = crate::reference::visible_commands(&tree);
        let mut verbs: BTreeSet<&str> = all.iter().map(|it| it.1.get_name()).collect();
        verbs.extend(OPPOSITES.iter().flat_map(|pair| pair.split(' ')));
        verbs.extend(COMMANDS.iter().flat_map(|row| row.1.split(' ')));
        let mut wrong = Vec::new();
        for (path, group) in all.iter().filter(|it| it.1.has_subcommands()) {
            let variants = group.get_subcommands().map(Command::get_name).flat_map(|name| {
                [
                    format!("un{name}"),
                    format!("dis{name}"),
                    format!("{name}s"),
                    name[..name.len() - 1].to_owned(),
                ]
            });
            for typed in verbs.iter().map(|verb| (*verb).to_owned()).chain(variants) {
                let line = format!("{path} {typed}");
                let deletes = has(DELETIONS, &typed) || has("uninstall undeploy destroy", &typed);
                for word in suggestions(&mut program, &line).split(' ').filter(|it| !has(path, it))
                {
                    let is_opposite = ["un", "dis"].iter().any(|it| typed == format!("{it}{word}"))
                        || OPPOSITES
                            .iter()
                            .any(|it| word != typed && has(it, word) && has(it, &typed));
                    let is_destructive = has(DELETIONS, word) || has(DESTRUCTIVE, word);
                    let is_meant = deletes || (has("password passwd", &typed) && word == "reset");
                    if is_opposite || (is_destructive && !is_meant) {
                        wrong.push(format!("{line}: {word}"));
                    }
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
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
