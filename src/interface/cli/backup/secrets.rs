//! Reads the target's credentials and the recovery key from files, the environment or the terminal.
//! No flag takes a secret, because other users can read a command line.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use nix::sys::termios::{self, LocalFlags, SetArg, SpecialCharacterIndices};
use stead_backup::target::{self, Access, Target};
use stead_sys::escape::ShellWord;
use stead_sys::tasks::blocking;

use crate::connection::variable;
use crate::exit::Failure;
use crate::{input, output};

const KEY_VARIABLE: &str = "STEAD_BACKUP_KEY";
/// The byte that Ctrl+C sends.
const INTERRUPT: u8 = 3;

/// Flags with the credentials of a target.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct AccessFlags {
    /// File with the S3 credentials [default: the values of `AWS_ACCESS_KEY_ID` and
    /// `AWS_SECRET_ACCESS_KEY`]
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// PEM file of the CA that signed the S3 server's certificate
    #[arg(long, value_name = "FILE")]
    target_ca_file: Option<PathBuf>,
    /// Private key for SFTP, without a passphrase
    #[arg(long, value_name = "FILE")]
    ssh_key: Option<PathBuf>,
    /// File containing the password for SFTP
    #[arg(long, value_name = "FILE")]
    ssh_password_file: Option<PathBuf>,
    /// Fingerprint that the SFTP server's host key must have, such as SHA256:…
    #[arg(long, value_name = "FINGERPRINT")]
    ssh_host_key: Option<String>,
}

impl AccessFlags {
    /// Returns the flags that were given, each followed by a space, for a shell.
    pub fn arguments(&self) -> String {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|it| it.display().to_string());
        let flags = [
            ("credentials-file", path(&self.credentials_file)),
            ("target-ca-file", path(&self.target_ca_file)),
            ("ssh-key", path(&self.ssh_key)),
            ("ssh-password-file", path(&self.ssh_password_file)),
            ("ssh-host-key", self.ssh_host_key.clone()),
        ];
        let flag = |(name, value): (&str, Option<String>)| {
            value.map(|value| format!("-{name} {} ", ShellWord(&value)))
        };
        flags.into_iter().filter_map(flag).collect()
    }
}

/// Returns the target at `url` with its credentials, and prints the defaults that were used.
pub async fn target(url: &str, flags: &AccessFlags) -> Result<Target, Failure> {
    let variables = std::env::vars_os();
    let access = Access {
        credentials_file: flags.credentials_file.clone(),
        ca_file: flags.target_ca_file.clone(),
        identity_file: flags.ssh_key.clone(),
        ssh_password_file: flags.ssh_password_file.clone(),
        host_key: flags.ssh_host_key.clone(),
        env: variables
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect(),
    };
    let url = url.to_owned();
    let completed = blocking(move || Ok(target::complete(&url, &access))).await;
    let completed =
        completed.map_err(|error| Failure::with_context("failed to read the target", &error))?;
    let completed = completed.map_err(|it| Failure { text: it.message, hint: it.hint, code: 1 })?;
    for note in &completed.notes {
        output::note(note);
    }
    Ok(completed.target)
}

/// Returns the recovery key in `file`, or else in the environment, if there is one.
pub(super) fn given_key(file: Option<&Path>) -> Result<Option<String>, Failure> {
    match file {
        Some(file) => one_line(&input::text(&file.to_string_lossy())?).map(Some),
        None => variable(KEY_VARIABLE).as_deref().map(one_line).transpose(),
    }
}

/// Like [`given_key`], but prompts on a terminal, and fails without a key.
pub fn recovery_key(file: Option<&Path>) -> Result<String, Failure> {
    if let Some(key) = given_key(file)? {
        return Ok(key);
    }
    if !io::stdin().is_terminal() {
        let hint = format!("pass -key-file, or set {KEY_VARIABLE}");
        return Err(Failure::new("missing recovery key").hint(hint));
    }
    let typed = read_hidden("Recovery key (not shown): ");
    one_line(&typed.map_err(|error| Failure::with_context("failed to read the key", &error))?)
}

fn one_line(text: &str) -> Result<String, Failure> {
    let key = text.trim();
    if key.is_empty() || key.contains(char::is_control) {
        return Err(Failure::new("invalid recovery key: expected one line with only the key"));
    }
    Ok(key.to_owned())
}

/// Reads a line without echo. Ctrl+C ends the line instead of the process, so that the echo is
/// always restored.
pub(crate) fn read_hidden(prompt: &str) -> io::Result<String> {
    let before = termios::tcgetattr(io::stdin())?;
    let mut hidden = before.clone();
    hidden.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
    hidden.control_chars[SpecialCharacterIndices::VEOL as usize] = INTERRUPT;
    termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &hidden)?;
    output::raw_error(prompt.as_bytes());
    // A terminal returns one line per read, of at most 4,096 bytes.
    let mut line = [0; 4_096];
    let length = nix::unistd::read(io::stdin(), &mut line);
    termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &before)?;
    output::raw_error(b"\n");
    let line = &line[..length?];
    if line.contains(&INTERRUPT) {
        return Err(io::Error::new(io::ErrorKind::Interrupted, "interrupted"));
    }
    Ok(String::from_utf8_lossy(line).into_owned())
}
