//! ◇ The program of a process in the container: where it is, and why it does not run. Called with the container's root and user.

use std::ffi::CString;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::Spec;
use nix::errno::Errno;
use nix::unistd::{execv, execvp};

/// What a shell ends with when a command is there and cannot be run (POSIX, "Exit Status for Commands").
const CANNOT_RUN: i32 = 126;
/// How a compiled program begins.
const ELF: &[u8] = b"\x7fELF";

/// The file that execvp(3) would run. Asked before the start, while the agent still hears why there is none.
pub(super) fn find(spec: &Spec) -> Result<PathBuf, String> {
    let program = args(spec).first().ok_or("no command was given")?;
    let env = spec.process().as_ref().and_then(|process| process.env().as_ref());
    let path = env.into_iter().flatten().find_map(|entry| entry.strip_prefix("PATH="));
    let is_path = program.contains('/');
    // execvp(3) has the same default.
    let places = if is_path { "" } else { path.unwrap_or("/bin:/usr/bin") }.split(':');
    let files: Vec<_> =
        places.map(|dir| Path::new(dir).join(program)).filter(|file| file.is_file()).collect();
    let may_run =
        |file: &&PathBuf| file.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0);
    match files.iter().find(may_run) {
        Some(file) => Ok(file.clone()),
        None if !files.is_empty() => Err(format!("`{program}` is not executable")),
        None if program.contains(' ') => {
            Err(format!("`{program}` is no program: what follows its name belongs in `args`"))
        }
        None if is_path => Err(format!("`{program}` is no file in the container")),
        None => Err(format!("`{program}` is not in the container's PATH")),
    }
}

/// Becomes the program. Where the kernel refuses, it says why on standard error, since nobody else listens any more, and ends.
#[expect(unsafe_code, reason = "_exit(2) has no safe wrapper")]
pub(super) fn run(spec: &Spec) -> ! {
    let why = find(spec).map_or_else(|why| why, |file| execute(&file, args(spec)));
    drop(writeln!(std::io::stderr(), "stead: {why}"));
    // SAFETY: ends the process without running destructors of a runtime that is not in use.
    unsafe { libc::_exit(CANNOT_RUN) }
}

fn args(spec: &Spec) -> &[String] {
    spec.process().as_ref().and_then(|process| process.args().as_deref()).unwrap_or_default()
}

/// Returns only with the reason why it could not.
fn execute(file: &Path, args: &[String]) -> String {
    let args: Result<Vec<_>, _> = args.iter().map(|arg| CString::new(arg.as_str())).collect();
    let (Ok(path), Ok(args)) = (CString::new(file.as_os_str().as_bytes()), args) else {
        return format!("run `{}`: an argument holds a null character", file.display());
    };
    let Err(mut errno) = execv(&path, &args);
    let mut head = Vec::new();
    // As much as the kernel looks at. What cannot be read is explained less well.
    drop(File::open(file).and_then(|file| file.take(256).read_to_end(&mut head)));
    // execvp(3) goes on in the PATH, and gives a script without `#!` to the shell: so it would a program for another processor.
    if errno == Errno::EACCES || (errno == Errno::ENOEXEC && !head.starts_with(ELF)) {
        Err(errno) = execvp(&args[0], &args);
    }
    format!("run `{}`: {}", file.display(), explain(errno, &head))
}

/// What execve(2) means by `errno`, of a file that is there and begins with `head`.
fn explain(errno: Errno, head: &[u8]) -> String {
    let text = String::from_utf8_lossy(head);
    let interpreter =
        text.strip_prefix("#!").and_then(|line| line.trim_start().split([' ', '\t', '\n']).next());
    match (errno, interpreter) {
        (Errno::ENOENT, Some(name)) if name.ends_with('\r') => {
            "its lines end as on Windows, so its interpreter is not found".to_owned()
        }
        (Errno::ENOENT, Some(name)) => format!("its interpreter `{name}` is not in the container"),
        (Errno::ENOENT, None) if head.starts_with(ELF) => {
            "its dynamic loader is not in the container; was it built for another C library?"
                .to_owned()
        }
        (Errno::ENOEXEC, None) => {
            format!("it is no program for this processor ({})", std::env::consts::ARCH)
        }
        (Errno::E2BIG, _) => {
            "its arguments and environment are too long; none may have more than 128 KiB".to_owned()
        }
        _ => errno.desc().to_owned(),
    }
}
