//! The text of `stead -help`: the everyday commands, or with `-all` every command by task.
//!
//! Pure: no I/O, clock or randomness.

use clap::Command;

const HEADER: &str = "{usage-heading} {usage}\n\n{about}\n";

/// With the header and the next prompt, this fits 24 lines of 80 columns.
const EVERYDAY: &str = "\
First steps:
  stead setup -ui-host NAME   Install stead, and get a link to its web UI
  stead app search            Find an app in the catalog
  stead app install APP       Install an app from the catalog
  stead compose up -d         Run the Compose file in this directory
  stead git add URL           Deploy a git repository, and each new commit
  stead job run FILE          Run a Nomad job

Every day:
  stead app status            List your apps and their health
  stead app logs APP          Print an app's output; also: exec
  stead app restart APP       Restart an app; also: start, stop, delete
  stead app env APP           List or change its values; also: domain
  stead app update APP        Update an app; also: history, undo
  stead backup status         Check the backups
  stead doctor                Check this host for problems
  stead ui                    Log a browser in to the web UI

`stead -help -all` lists all commands; `stead <command> -help` describes one.";

/// Each heading with its commands.
const TASKS: [(&str, &str); 8] = [
    ("Run apps", "app compose project git job image var import"),
    ("Inspect and debug", "status logs exec ui doctor alloc deployment eval monitor"),
    ("Protect data", "history undo backup volume trash operation alert"),
    ("Connect services", "ingress service mesh connect"),
    ("Control access", "user audit acl login namespace tls"),
    ("Manage servers", "setup node server operator scaling system agent agent-info config check"),
    ("Integrate", "consul vault plugin"),
    ("Other", "fmt completion man-pages version"),
];

/// Replaces the help of the root command.
pub(super) fn add_to(program: Command) -> Command {
    program.help_template(format!("{HEADER}\n{EVERYDAY}"))
}

/// Whether `args`, as typed, are `stead -help -all` in any order or spelling, or `stead --help`,
/// from which programs read the commands and the global flags.
pub(super) fn is_all_requested(args: &[String]) -> bool {
    let is_pair = |help: &str, all: &str| {
        matches!(help, "-help" | "--help" | "-h" | "help") && matches!(all, "-all" | "--all")
    };
    match args {
        [_, only] => only == "--help",
        [_, first, second] => is_pair(first, second) || is_pair(second, first),
        _ => false,
    }
}

/// Returns the help with all commands and global flags.
pub(super) fn all(program: Command) -> String {
    let mut lines = vec![HEADER.to_owned()];
    for (heading, names) in TASKS {
        lines.push(format!("{heading}:"));
        for command in names.split(' ').filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {:12}{about}", command.get_name()));
        }
        lines.push(String::new());
    }
    lines.push("Options:\n{options}\n".to_owned());
    lines.push("`stead <command> -help` describes a command and its flags.".to_owned());
    crate::usage::with_single_dashes(
        &program.help_template(lines.join("\n")).render_help().to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_is_listed_once() {
        let program = crate::program();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut listed: Vec<&str> = TASKS.iter().flat_map(|task| task.1.split(' ')).collect();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }

    #[test]
    fn the_help_fits_one_screen_and_all_has_the_rest() {
        let help = crate::program().render_long_help().to_string();
        assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() < 80), "{help}");
        let help = all(crate::program());
        assert!(help.contains("  operator ") && help.contains(" -token <"), "{help}");
    }

    #[test]
    fn only_all_and_the_long_flag_request_everything() {
        let is_all =
            |line: &str| is_all_requested(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(["stead --help", "stead -help -all", "stead --all -h"].into_iter().all(is_all));
        assert!(!["stead", "stead -help", "stead -h", "stead job --help"].into_iter().any(is_all));
    }

    #[test]
    fn the_everyday_commands_parse() {
        for line in EVERYDAY.lines().filter(|line| line.starts_with(' ')) {
            let line = line.replace("NAME", "stead.example.com");
            crate::documented::assert_parses(line.trim().split("  ").next().unwrap());
        }
    }
}
