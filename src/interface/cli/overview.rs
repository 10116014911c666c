//! The text of `stead -help`: the first steps, and then the commands by task.
//!
//! Pure: no I/O, clock or randomness.

use clap::Command;

const FIRST_STEPS: &str = "\
First steps:
  stead setup -ui-host NAME   Install stead, and get a link to its web UI
  stead app search            Find an app in the catalog
  stead compose up            Run the Compose project in this directory
  stead job run FILE          Run a Nomad job
  stead status                List what is running
";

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
    let mut lines = vec!["{usage-heading} {usage}\n\n{about}\n".to_owned(), FIRST_STEPS.to_owned()];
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
    program.help_template(lines.join("\n"))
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
    fn the_first_steps_parse() {
        for line in FIRST_STEPS.lines().skip(1) {
            let line = line.replace("NAME", "stead.example.com");
            crate::documented::assert_parses(line.trim().split("  ").next().unwrap());
        }
    }
}
