//! Checks that every `stead` command line in the documentation parses.

use clap::CommandFactory as _;
use clap::error::ErrorKind;
use stead_testkit::docs::{code_spans, pages};

use super::{Cli, flags};

/// Splits a shell line into its simple commands, each as a list of words. Handles quotes,
/// comments, pipes, lists, redirections and command substitution, but expands nothing.
fn simple_commands(line: &str) -> Vec<Vec<String>> {
    let (mut commands, mut words, mut word, mut quote) = (Vec::new(), Vec::new(), None, None);
    for c in line.chars().chain(['\n']) {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_with(String::new);
            }
            (None, ' ') => words.extend(word.take()),
            (None, '#' | '|' | ';' | '&' | '(' | ')' | '<' | '>' | '\n') => {
                words.extend(word.take());
                commands.push(std::mem::take(&mut words));
                if c == '#' {
                    break;
                }
            }
            _ => word.get_or_insert_with(String::new).push(c),
        }
    }
    commands
}

/// Returns the argument lists of the `stead` invocations in a shell line.
fn invocations(line: &str) -> impl Iterator<Item = Vec<String>> {
    simple_commands(line).into_iter().filter_map(|words| {
        let is_prefix = |word: &String| word == "until" || word == "sudo" || word.contains('=');
        let words: Vec<String> = words.into_iter().skip_while(is_prefix).collect();
        let program = words.first()?;
        (words.len() > 1 && (program == "stead" || program.ends_with("bin/stead"))).then_some(words)
    })
}

/// Parses without the ignored flags and legacy commands, which the pages should not use.
fn parse(words: Vec<String>) -> Result<(), clap::Error> {
    let command = crate::synonyms::add_to(Cli::command());
    let args = flags::rewrite(words, &command);
    match command.try_get_matches_from(args) {
        Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error),
        _ => Ok(()),
    }
}

/// Running text may name a command or flag without its arguments.
fn lacks_arguments(error: &clap::Error) -> bool {
    match error.kind() {
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
        ErrorKind::InvalidValue => error.to_string().contains("none was supplied"),
        _ => false,
    }
}

/// Checks a command that the help or a hint names.
pub(super) fn assert_parses(line: &str) {
    if let Err(error) = parse(invocations(line).next().unwrap()) {
        assert!(lacks_arguments(&error), "{line}\n{error}");
    }
}

#[test]
fn shell_lines_are_split_into_invocations() {
    let line = "T=$(stead a -t '{{ x | y }}') && A=b stead c < f | grep stead x # stead d";
    let found: Vec<_> = invocations(line).collect();
    assert_eq!(found, [vec!["stead", "a", "-t", "{{ x | y }}"], vec!["stead", "c"]]);
}

#[test]
fn every_documented_command_line_parses() {
    let (mut checked, mut problems) = (0, Vec::new());
    // The CLI reference is generated from the parser itself.
    for page in pages().iter().filter(|page| page.path != "docs/reference/cli.md") {
        let scripts = page.blocks().filter(|block| block.language == "sh");
        let complete = scripts.flat_map(|block| block.text.lines()).map(|line| (line, true));
        let spans = page.sections.iter().flat_map(|section| code_spans(&section.prose));
        for (line, is_complete) in complete.chain(spans.map(|span| (span, false))) {
            for words in invocations(
                &line.replace("$(which stead)", "stead").replace('\n', " ").replace("\\|", "|"),
            ) {
                checked += 1;
                let Err(error) = parse(words) else { continue };
                if is_complete || !lacks_arguments(&error) {
                    problems.push(format!("{}: {line}\n{error}", page.path));
                }
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    assert!(checked > 100, "only {checked} command lines were found");
}
