//! Shell completion: the `completion` command, and the `__complete` callback that its scripts call.
//!
//! The static scripts of `clap_complete` only know `--flag`, and its fish script omits commands
//! nested three deep. So the scripts here pass the command line to the binary, which translates
//! between `-flag` and `--flag` around `clap_complete`'s engine. File names are left to the shell.

mod ids;

use std::ffi::OsString;

use clap::{Arg, Command, ValueHint};
use clap_complete::engine;

use super::exit::Outcome;
use super::{flags, output};

/// First argument of the callback. The others are the words up to the cursor.
pub(super) const CALLBACK: &str = "__complete";

/// Print a shell completion script
///
/// The script completes commands, flags, flag values, volumes, plugins and backups. The Debian
/// package installs it for all three shells. Otherwise, add the matching line to the shell's
/// startup file:
///
///   source <(stead completion bash)    # ~/.bashrc
///
///   source <(stead completion zsh)     # ~/.zshrc, after compinit
///
///   stead completion fish | source     # ~/.config/fish/config.fish
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// Shell to print the script for
    shell: Shell,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

#[expect(clippy::unnecessary_wraps, reason = "all commands have the same return type")]
pub(super) fn run(args: &Args) -> Outcome {
    let script = match args.shell {
        Shell::Bash => include_str!("stead.bash"),
        Shell::Zsh => include_str!("stead.zsh"),
        Shell::Fish => include_str!("stead.fish"),
    };
    output::raw(script.as_bytes());
    Ok(0)
}

/// Prints the completions of the last of `words`, one `value<TAB>description` per line.
pub(super) fn print_candidates(program: Command, words: &[String]) {
    let mut found = candidates(program.clone(), words);
    if let Some((current, before)) = words.split_last()
        && found.is_empty()
        && !current.starts_with('-')
    {
        let before = preceding_args(&program, before);
        found = ids::candidates(program, &before, current);
    }
    for (value, description) in found {
        output::line(format!("{value}\t{description}"));
    }
}

/// Returns the completions of the last of `words`, each with its description.
fn candidates(program: Command, words: &[String]) -> Vec<(String, String)> {
    let Some((current, before)) = words.split_last() else { return Vec::new() };
    let mut program = without_path_hints(program);
    let before = preceding_args(&program, before);
    let mut complete = |word: &str| {
        let args: Vec<OsString> = before.iter().map(OsString::from).chain([word.into()]).collect();
        let found = engine::complete(&mut program, args, before.len(), None).unwrap_or_default();
        found.into_iter().map(|candidate| {
            let description = candidate.get_help().map(ToString::to_string).unwrap_or_default();
            let description = description.lines().next().unwrap_or_default().to_owned();
            (candidate.get_value().to_string_lossy().into_owned(), description)
        })
    };
    if current.starts_with("--") {
        return complete(current).collect();
    }
    if !current.starts_with('-') {
        // Flags are only offered after a dash, so that the shell can complete file names.
        return complete(current).filter(|(value, _)| !value.starts_with('-')).collect();
    }
    let is_short = |value: &str| !value.starts_with("--") && value.starts_with(current.as_str());
    let mut found: Vec<_> = complete("-").filter(|(value, _)| is_short(value)).collect();
    found.extend(
        complete(&format!("-{current}"))
            .filter_map(|(value, text)| Some((value.strip_prefix('-')?.to_owned(), text))),
    );
    found
}

/// Returns the program name and `words` in the form that the engine parses.
fn preceding_args(program: &Command, words: &[String]) -> Vec<String> {
    let name = program.get_name().to_owned();
    let mut args = flags::rewrite(std::iter::once(name).chain(words.iter().cloned()), program);
    // The engine would take the next word as the value of a flag like `-diff[=BOOL]`.
    let command =
        args.iter().fold(program, |command, word| command.find_subcommand(word).unwrap_or(command));
    let optional: Vec<&Arg> =
        command.get_arguments().filter(|arg| arg.is_require_equals_set()).collect();
    args.retain(|word| {
        let name = word.strip_prefix('-').map(|name| name.trim_start_matches('-'));
        !name.is_some_and(|name| optional.iter().any(|arg| flags::is_named(arg, name)))
    });
    args
}

fn without_path_hints(command: Command) -> Command {
    let without_hint = |arg: Arg| match arg.get_value_hint() {
        ValueHint::AnyPath => arg.value_hint(ValueHint::Other),
        _ => arg,
    };
    command.mut_args(without_hint).mut_subcommands(without_path_hints)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::visible_commands;

    fn complete(line: &str) -> Vec<String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        candidates(crate::program(), &words).into_iter().map(|(value, _)| value).collect()
    }

    #[test]
    fn commands_are_completed_at_any_depth() {
        assert_eq!(complete("names"), ["namespace"]);
        assert_eq!(complete("operator root keyring ro"), ["rotate"]);
        assert_eq!(complete("-address http://a:1 job -namespace prod disp"), ["dispatch"]);
    }

    #[test]
    fn flags_keep_the_number_of_dashes_that_was_typed() {
        assert_eq!(complete("job run -det"), ["-detach"]);
        assert_eq!(complete("job run --det"), ["--detach"]);
        assert_eq!(complete("job run -var a=b -verbose=false -det"), ["-detach"]);
        assert_eq!(complete("alloc logs -f"), ["-f", "-follow", "-force-color"]);
    }

    #[test]
    fn every_visible_flag_is_offered_with_one_dash() {
        let program = crate::reference::built_program();
        for (path, command) in visible_commands(&program) {
            let words: Vec<&str> = path.split(' ').skip(1).chain(["-"]).collect();
            let offered = complete(&words.join(" "));
            assert!(offered.iter().all(|flag| !flag.starts_with("--")), "{path}: {offered:?}");
            let flags = command.get_arguments().filter(|arg| !arg.is_hide_set());
            for long in flags.filter_map(Arg::get_long) {
                assert!(offered.contains(&format!("-{long}")), "{path} -{long}: {offered:?}");
            }
        }
    }

    #[test]
    fn flag_values_are_completed() {
        assert_eq!(complete("var get -out j"), ["json"]);
        assert_eq!(complete("var get -out=j"), ["-out=json"]);
        assert_eq!(complete("completion z"), ["zsh"]);
    }

    #[test]
    fn file_names_and_exec_commands_are_left_to_the_shell() {
        for line in ["job run ", "job plan -diff ", "agent -config /", "alloc exec ab ls -"] {
            assert_eq!(complete(line), [""; 0], "{line}");
        }
        assert_eq!(candidates(crate::program(), &[]), []);
    }
}
