//! Finds and executes the task's program, and explains exec failures.
//!
//! Runs inside the container, with its root filesystem and user.

use std::ffi::CString;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{execv, execvp};
use oci_spec::runtime::Spec;

use super::caps;
use super::plan::Root;

/// Shell exit code for a command that exists but cannot be executed (POSIX, "Exit Status for
/// Commands").
const EXIT_CANNOT_EXECUTE: i32 = 126;
const ELF_MAGIC: &[u8] = b"\x7fELF";

/// Checks that the program can be executed. Called before the start, while an error can still reach
/// the agent.
pub(super) fn check(spec: &Spec, root: Root) -> Result<(), String> {
    let file = find(spec, root)?;
    let missing = missing_capabilities(&file).unwrap_or_default();
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "`{}` has file capabilities that the task lacks: {}; hint: add them to `cap_add` in the \
         task, and outside an Admin's project to `allow_caps` in `plugin \"docker\"`{}",
        file.display(),
        missing.join(", "),
        crate::error::CAPS_ADVICE
    ))
}

/// Returns the file capabilities that prevent `file` from being executed.
fn missing_capabilities(file: &Path) -> Option<Vec<&'static str>> {
    let attribute = xattr::get_deref(file, "security.capability").ok()??;
    // The kernel ignores the attribute on scripts and on `nosuid` mounts.
    if head(file).starts_with(b"#!") || statvfs(file).ok()?.flags().contains(FsFlags::ST_NOSUID) {
        return None;
    }
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(caps::missing_for_file(&attribute, caps::bounding_set(&status)))
}

/// Returns the file that execvp(3) would run.
fn find(spec: &Spec, root: Root) -> Result<PathBuf, String> {
    let program = args(spec).first().ok_or("no command specified")?;
    let env = spec.process().as_ref().and_then(|process| process.env().as_ref());
    let path = env.into_iter().flatten().find_map(|entry| entry.strip_prefix("PATH="));
    let is_path = program.contains('/');
    // execvp(3) has the same default.
    let dirs = if is_path { "" } else { path.unwrap_or("/bin:/usr/bin") }.split(':');
    let files: Vec<_> =
        dirs.map(|dir| Path::new(dir).join(program)).filter(|file| file.is_file()).collect();
    let is_executable =
        |file: &&PathBuf| file.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0);
    match files.iter().find(is_executable) {
        Some(file) => Ok(file.clone()),
        None if !files.is_empty() => Err(format!("`{program}` is not executable")),
        None if program.contains(' ') => {
            Err(format!("`{program}` not found: put the program's arguments in `args`"))
        }
        None if is_path => Err(format!("`{program}` does not exist in the {}", root.noun())),
        None => Err(format!("`{program}` not found in the {}'s PATH", root.noun())),
    }
}

/// Executes the program, or exits with the reason.
pub(super) fn run(spec: &Spec, root: Root) -> ! {
    fail(&find(spec, root).map_or_else(|reason| reason, |file| execute(&file, args(spec), root)))
}

/// Writes `reason` to stderr, the only channel left, and exits.
#[expect(unsafe_code, reason = "_exit(2) has no safe wrapper")]
pub(super) fn fail(reason: &str) -> ! {
    drop(writeln!(std::io::stderr(), "stead: {reason}"));
    // SAFETY: exits without running the destructors of the runtime, which is no longer in use.
    unsafe { libc::_exit(EXIT_CANNOT_EXECUTE) }
}

fn args(spec: &Spec) -> &[String] {
    spec.process().as_ref().and_then(|process| process.args().as_deref()).unwrap_or_default()
}

/// Executes `file`. Returns only on failure, with the reason.
fn execute(file: &Path, args: &[String], root: Root) -> String {
    let args: Result<Vec<_>, _> = args.iter().map(|arg| CString::new(arg.as_str())).collect();
    let (Ok(path), Ok(args)) = (CString::new(file.as_os_str().as_bytes()), args) else {
        return format!("failed to execute `{}`: an argument contains a NUL byte", file.display());
    };
    let Err(mut errno) = execv(&path, &args);
    let head = head(file);
    // execvp(3) continues the PATH search and runs a script without `#!` through the shell. Skip it
    // for ELF files, which it would also pass to the shell.
    if errno == Errno::EACCES || (errno == Errno::ENOEXEC && !head.starts_with(ELF_MAGIC)) {
        Err(errno) = execvp(&args[0], &args);
    }
    format!("failed to execute `{}`: {}", file.display(), explain(errno, &head, root))
}

/// Reads as many bytes as the kernel inspects. A read error only makes a message less specific.
fn head(file: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    drop(File::open(file).and_then(|file| file.take(256).read_to_end(&mut head)));
    head
}

/// Explains an execve(2) error for an existing file that starts with `head`.
fn explain(errno: Errno, head: &[u8], root: Root) -> String {
    let place = root.noun();
    let text = String::from_utf8_lossy(head);
    let interpreter =
        text.strip_prefix("#!").and_then(|line| line.trim_start().split([' ', '\t', '\n']).next());
    match (errno, interpreter) {
        (Errno::ENOENT, Some(name)) if name.ends_with('\r') => {
            "interpreter not found because the script has Windows (CRLF) line endings".to_owned()
        }
        (Errno::ENOENT, Some(name)) => format!("interpreter `{name}` not found in the {place}"),
        (Errno::ENOENT, None) if head.starts_with(ELF_MAGIC) => {
            format!(
                "dynamic loader not found in the {place}; the binary may be built for another C \
                 library"
            )
        }
        (Errno::ENOEXEC, None) => {
            format!("not an executable for this architecture ({})", std::env::consts::ARCH)
        }
        (Errno::E2BIG, _) => {
            "arguments and environment are too long; each is limited to 128 KiB".to_owned()
        }
        _ => errno.desc().to_owned(),
    }
}
