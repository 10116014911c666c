//! The `fmt` command.

use std::io;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use stead_jobspec::{formatted, read_source};
use stead_sys::{fs, text};

use super::exit::{Failure, Outcome};
use super::output;

/// Format HCL files
///
/// Rewrites the given files, and the .hcl and .nomad files in the given directories, in canonical
/// style. With `-`, reads stdin and writes to stdout.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Files or directories to format [default: the current directory]
    paths: Vec<PathBuf>,
    /// Do not write files; exit with 1 if any file is not formatted
    #[arg(long)]
    check: bool,
    /// Print the names of files whose formatting differs [default: true]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    list: Option<bool>,
    /// Overwrite the files; with -write=false, print the result instead [default: true]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    write: Option<bool>,
    /// Also format files in subdirectories
    #[arg(long)]
    recursive: bool,
}

pub(super) fn run(args: &Args) -> Outcome {
    let mut files = Vec::new();
    let current_dir = [PathBuf::from(".")];
    for path in if args.paths.is_empty() { &current_dir[..] } else { &args.paths } {
        if path.is_dir() {
            collect_files(path, args.recursive, &mut files)?;
        } else {
            files.push(path.clone());
        }
    }
    let (mut changes, mut failures) = (false, Vec::new());
    for file in &files {
        match format_file(file, args) {
            Ok(changed) => changes |= changed,
            // Continue with the remaining files.
            Err(failure) => failures.push(failure),
        }
    }
    if let Some(failure) = failures.pop() {
        for failure in &failures {
            output::note(&failure.text);
        }
        return Err(failure);
    }
    Ok(u8::from(args.check && changes))
}

fn collect_files(
    directory: &Path,
    is_recursive: bool,
    files: &mut Vec<PathBuf>,
) -> Result<(), Failure> {
    let context = || format!("failed to read directory {}", directory.display());
    let entries =
        std::fs::read_dir(directory).map_err(|error| Failure::with_context(&context(), &error))?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let is_hidden =
            path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let is_hcl = text::has_extension(&path, &["hcl", "nomad"]);
        if path.is_dir() && is_recursive && !is_hidden && !path.is_symlink() {
            collect_files(&path, true, files)?;
        } else if is_hcl && path.is_file() {
            files.push(path);
        }
    }
    Ok(())
}

/// Formats one file. Returns whether its formatting differed.
fn format_file(file: &Path, args: &Args) -> Result<bool, Failure> {
    let name = file.to_string_lossy();
    let source = read_source(&name).map_err(|error| Failure::new(error.to_string()))?;
    let text = formatted(&source).map_err(|error| Failure::new(error.to_string()))?;
    let changes = text.as_bytes() != source.bytes;
    if name == "-" {
        if !args.check {
            output::raw(text.as_bytes());
        }
        return Ok(changes);
    }
    if args.write == Some(false) && !args.check {
        output::raw(text.as_bytes());
        return Ok(changes);
    }
    if changes && args.list != Some(false) {
        output::line(&name);
    }
    if changes && !args.check {
        let context = format!("failed to write {name}");
        replace(file, &text).map_err(|error| Failure::with_context(&context, &error))?;
    }
    Ok(changes)
}

/// Replaces the file's content atomically, preserving its owner and mode.
fn replace(file: &Path, text: &str) -> io::Result<()> {
    let path = file.canonicalize()?;
    let before = path.metadata()?;
    fs::write_atomic(&path, text.as_bytes(), before.mode() & 0o7777)?;
    let now = path.metadata()?;
    if (before.uid(), before.gid()) != (now.uid(), now.gid()) {
        let chown_result = chown(&path, Some(before.uid()), Some(before.gid()));
        // A user can only assign groups that they belong to, so failing to restore the group alone
        // is tolerated.
        if before.uid() != now.uid() {
            chown_result?;
        }
    }
    // The new file's mode was reduced by the umask.
    std::fs::set_permissions(&path, before.permissions())
}
