//! Adapts clap's help to Nomad's conventions: the `Usage:` line, and flags with a single dash.
//!
//! Pure: no I/O, clock or randomness.

use clap::{Arg, ArgAction, Command};

const TEMPLATE: &str = "{usage-heading} {usage}\n\n{about-with-newline}\n{all-args}{after-help}";

/// Sets the usage line and help template of `command` and its subcommands. `path` is the parent's
/// command path with a trailing space.
pub(super) fn with_nomad_usage(command: Command, path: &str) -> Command {
    let path = format!("{path}{}", command.get_name());
    let names: Vec<String> =
        command.get_subcommands().map(|command| command.get_name().to_owned()).collect();
    let usage = match (names.is_empty(), path.contains(' ')) {
        (true, _) => format!("{path} [options]{}", positionals(&command)),
        (false, true) if path == "stead monitor" => format!("{path} [options]"),
        // Nomad omits `[args]` here.
        (false, true) if path == "stead volume" => format!("{path} <subcommand> [options]"),
        (false, true) => format!("{path} <subcommand> [options] [args]"),
        (false, false) => format!("{path} [-version] [-help] <command> [args]"),
    };
    let prefix = format!("{path} ");
    let add = |command: Command, name: String| {
        command.mut_subcommand(name, |command| with_nomad_usage(command, &prefix))
    };
    names.into_iter().fold(command, add).override_usage(usage).help_template(TEMPLATE)
}

fn positionals(command: &Command) -> String {
    let names = command.get_positionals().map(in_usage);
    names.flat_map(|name| [" ".to_owned(), name]).collect()
}

/// Returns a positional argument with brackets around its optional parts, and `...` if it repeats.
fn in_usage(arg: &Arg) -> String {
    let text = positional(arg);
    let text = match text.split_once("> <") {
        // Of two values, the first may be omitted, as in `job scale`.
        Some((first, last)) => format!("[{first}>] <{last}"),
        None if matches!(arg.get_action(), ArgAction::Append) => format!("{text}..."),
        None => text,
    };
    if arg.is_required_set() { text } else { format!("[{text}]") }
}

/// Returns a positional argument by its value names, such as `<job>`.
pub(super) fn positional(arg: &Arg) -> String {
    let names = arg.get_value_names().unwrap_or_default().iter();
    names.map(|name| format!("<{}>", name.to_lowercase())).collect::<Vec<_>>().join(" ")
}

/// Rewrites `--flag` to `-flag` in the flag lists of rendered help, keeping the columns aligned.
pub(super) fn with_single_dashes(help: &str) -> String {
    let rewrite = |line: &str| {
        let is_flag_list = |indent: &str| {
            matches!(indent.as_bytes(), b"      " | [b' ', b' ', b'-', _, b',', b' '])
        };
        match line.split_once("--") {
            Some((indent, flag)) if is_flag_list(indent) => {
                format!("{indent}-{}", flag.replacen("  ", "   ", 1))
            }
            _ => line.to_owned(),
        }
    };
    help.trim_end().lines().map(rewrite).collect::<Vec<_>>().join("\n")
}

/// Like [`with_single_dashes`], but also rewrites the flags that a usage error names.
pub(super) fn error_with_single_dashes(error: &str) -> String {
    let text = with_single_dashes(error);
    let is_second_dash = |at: usize| {
        let (before, after) = text.split_at(at);
        before.strip_suffix('-').is_some_and(|it| it.ends_with(['\'', ' ', '<', '|']))
            && after.strip_prefix('-').is_some_and(|it| it.starts_with(char::is_alphabetic))
    };
    text.char_indices().filter(|(at, _)| !is_second_dash(*at)).map(|(_, c)| c).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command};

    #[test]
    fn usage_lines_match_nomads_format() {
        let stop = Command::new("stop")
            .arg(Arg::new("job").value_name("JOB").required(true))
            .arg(Arg::new("task").value_name("TASK").action(clap::ArgAction::Append));
        let program = Command::new("stead").subcommand(Command::new("job").subcommand(stop));
        let program = super::with_nomad_usage(program, "");
        let mut job = program.find_subcommand("job").unwrap().clone();
        assert_eq!(
            job.render_usage().to_string(),
            "Usage: stead job <subcommand> [options] [args]"
        );
        let mut stop = job.find_subcommand("stop").unwrap().clone();
        assert_eq!(
            stop.render_usage().to_string(),
            "Usage: stead job stop [options] <job> [<task>...]"
        );
    }

    #[test]
    fn flag_lists_use_one_dash_and_stay_aligned() {
        let help = [
            "  -y, --yes     Skip",
            "      --dc <DC>  Use --dc",
            "  -t <T>        Text",
            "ls --all",
        ];
        let expected = [
            "  -y, -yes      Skip",
            "      -dc <DC>   Use --dc",
            "  -t <T>        Text",
            "ls --all",
        ];
        assert_eq!(super::with_single_dashes(&help.join("\n")), expected.join("\n"));
    }
}
