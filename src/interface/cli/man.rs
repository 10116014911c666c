//! The `man-pages` command, which generates man pages from the command tree.

use std::io;
use std::path::{Path, PathBuf};

use clap::Command;
use clap_mangen::Man;

use super::exit::{Failure, Outcome};

/// Write man pages for all commands
///
/// Writes stead.1, stead-job-run.1 and so on, replacing existing files. The Debian package already
/// includes them.
///
/// Example:
///
///   sudo stead man-pages /usr/local/share/man/man1
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// Directory to write to; created if it does not exist
    directory: PathBuf,
}

pub(super) fn run(args: &Args) -> Outcome {
    let mut program = super::program().disable_help_subcommand(true);
    program.build();
    let directory = &args.directory;
    std::fs::create_dir_all(directory).and_then(|()| write_pages(&program, directory)).map_err(
        |error| {
            let context = format!("failed to write man pages to {}", directory.display());
            Failure::with_context(&context, &error)
        },
    )?;
    Ok(0)
}

/// Writes the pages of `command` and of its visible subcommands.
fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let page = Man::new(command.clone())
        .source(concat!("stead ", env!("CARGO_PKG_VERSION")))
        .manual("stead manual");
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    // Flag names are the only bold text that starts with two dashes.
    let roff = String::from_utf8_lossy(&roff).replace(r"\fB\-\-", r"\fB\-");
    std::fs::write(directory.join(page.get_filename()), roff)?;
    let mut subcommands = command.get_subcommands().filter(|command| !command.is_hide_set());
    subcommands.try_for_each(|command| write_pages(command, directory))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::{built_program, visible_commands};

    #[test]
    fn every_visible_command_has_a_page_with_single_dash_flags() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("man1");
        run(&Args { directory: directory.clone() }).unwrap();
        let program = built_program();
        let commands = visible_commands(&program);
        assert_eq!(std::fs::read_dir(&directory).unwrap().count(), commands.len());
        for (path, command) in commands {
            let file = directory.join(format!("{}.1", path.replace(' ', "-")));
            let page = std::fs::read_to_string(file).unwrap();
            let flags = command.get_arguments().filter(|arg| !arg.is_hide_set());
            for long in flags.filter_map(clap::Arg::get_long) {
                let bold = format!(r"\fB\-{}\fR", long.replace('-', r"\-"));
                assert!(page.contains(&bold), "{path} -{long}");
            }
        }
    }

    #[test]
    fn an_unwritable_directory_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let failure = run(&Args { directory: file.path().to_owned() }).unwrap_err();
        let expected = format!("failed to write man pages to {}: ", file.path().display());
        assert!(failure.text.starts_with(&expected), "{}", failure.text);
    }
}
