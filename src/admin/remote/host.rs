//! The steps of an installation on one host. The binary that was sent makes the changes, with its
//! own `setup` command or its package's scripts.

use serde::de::DeserializeOwned;
use stead_sys::escape::ShellWord;
use stead_sys::sort::Order as _;

use crate::RemoteError;
use crate::payload::Payload;
use crate::shell::Shell;

const PACKAGED_UNIT: &str = "/usr/lib/systemd/system/stead.service";
const PACKAGED_BINARY: &str = "/usr/bin/stead";
const BINARY: &str = "/usr/local/bin/stead";
/// Exists until an upgrade is committed. The service's next start would undo that upgrade.
const UPGRADE_JOURNAL: &str = "/var/lib/stead-upgrade/files";
/// The condition under which the package refuses its installation.
const HAS_OTHER_UNIT: &str = "unit=/etc/systemd/system/stead.service; \
    [ -s $unit ] && ! grep -q '^ExecStart=/usr/bin/stead ' $unit";
const UNPACK: &str = "cd \"$dir\" && dpkg-deb -x stead.deb tree && mv tree/usr/bin/stead stead";
/// An upgrade that was undone leaves the package half-configured, and apt cannot reinstall that.
/// Configuring it may complete the upgrade.
const INSTALL_PACKAGE: &str = "dpkg -s stead 2>/dev/null | grep -q '^Status:.*half-configured' && \
    dpkg --configure stead && cmp -s /usr/bin/stead \"$dir/stead\" || \
    DEBIAN_FRONTEND=noninteractive apt-get install -qq --reinstall \
    --no-remove -o DPkg::Lock::Timeout=300 -o Dpkg::Use-Pty=0 -o APT::Sandbox::User=root \
    -o Dpkg::Options::=--force-confold \"$dir/stead.deb\"";

/// A host that has a verified, working copy of the new binary in a temporary directory.
#[derive(Debug)]
pub struct Staged {
    pub shell: Shell,
    /// Version of the new binary, such as `0.3.0`.
    pub version: String,
    /// Whether the service is, or is about to be, that of the Debian package.
    is_packaged: bool,
    has_package: bool,
    sha256: String,
}

impl Staged {
    /// Sends the first of `payloads` that suits the host. Changes nothing else.
    pub fn new(mut shell: Shell, payloads: &[Payload]) -> Result<Self, RemoteError> {
        let machine = shell.output("identify the host", "uname -m")?;
        let is_packaged = exists(&mut shell, PACKAGED_UNIT)?;
        shell.create_dir()?;
        let mut payloads: Vec<&Payload> = payloads.iter().collect();
        payloads.order_by_key(|payload| payload.is_package() != is_packaged);
        let mut problems = Vec::new();
        for payload in payloads {
            match send(&mut shell, payload, &machine) {
                Ok((version, sha256)) => {
                    let has_package = payload.is_package();
                    let is_packaged = is_packaged || has_package;
                    return Ok(Self { shell, version, is_packaged, has_package, sha256 });
                }
                Err(RemoteError::Incompatible(problem)) => problems.push(problem),
                Err(error) => return Err(error),
            }
        }
        Err(RemoteError::Incompatible(problems.join("; ")))
    }

    /// Whether the file that was sent is a Debian package.
    pub fn has_package(&self) -> bool {
        self.has_package
    }

    /// Whether the host's package must be installed or replaced for it to have the new binary.
    pub fn needs_package(&mut self) -> Result<bool, RemoteError> {
        Ok(self.is_packaged && !self.is_installed()?)
    }

    fn is_installed(&mut self) -> Result<bool, RemoteError> {
        let path = if self.is_packaged { PACKAGED_BINARY } else { BINARY };
        Ok(!exists(&mut self.shell, UPGRADE_JOURNAL)?
            && checksum(&mut self.shell, path)? == self.sha256)
    }

    /// Whether the service has a unit that is not the package's, such as that of `setup`.
    pub fn has_other_unit(&mut self) -> Result<bool, RemoteError> {
        Ok(self.shell.run(HAS_OTHER_UNIT, &mut |_| {})? == 0)
    }

    /// Installs the package that was sent, and returns the exit code of `apt-get`.
    pub fn install_package(&mut self, print: &mut dyn FnMut(&str)) -> Result<u8, RemoteError> {
        self.shell.run(INSTALL_PACKAGE, print)
    }

    /// Runs `setup` of the new binary, and returns its exit code.
    pub fn setup(
        &mut self,
        flags: &[String],
        join_token: Option<&str>,
        print: &mut dyn FnMut(&str),
    ) -> Result<u8, RemoteError> {
        let token = join_token.map(|token| format!("STEAD_JOIN_TOKEN={}", ShellWord(token)));
        let mut words: Vec<String> = token.into_iter().collect();
        words.push("\"$dir/stead\" setup".to_owned());
        words.extend(flags.iter().map(|flag| ShellWord(flag).to_string()));
        self.shell.run(&words.join(" "), print)
    }

    /// Whether the new binary is installed, and the agent runs it or is turned off. The package's
    /// scripts succeed even if they leave the previous agent running.
    pub fn is_current(&mut self) -> Result<bool, RemoteError> {
        if !self.is_installed()? {
            return Ok(false);
        }
        let pid = self.shell.output("find the agent", "systemctl show -p MainPID --value stead")?;
        match pid.lines().last().and_then(|line| line.parse::<u32>().ok()) {
            Some(0) => Ok(self.shell.run("systemctl is-enabled stead", &mut |_| {})? != 0),
            Some(pid) => Ok(checksum(&mut self.shell, &format!("/proc/{pid}/exe"))? == self.sha256),
            None => Err(RemoteError::Command { action: "find the agent", output: pid }),
        }
    }
}

/// Puts the binary at `$dir/stead`, and returns its version and its checksum.
fn send(
    shell: &mut Shell,
    payload: &Payload,
    machine: &str,
) -> Result<(String, String), RemoteError> {
    if let Some(own) = payload.architecture().filter(|own| *own != machine) {
        return Err(RemoteError::Incompatible(format!(
            "it is built for {own}, and the host is {machine}"
        )));
    }
    let name = if payload.is_package() { "stead.deb" } else { "stead" };
    shell.upload(name, &payload.bytes)?;
    let mut sha256 = checksum(shell, &format!("$dir/{name}"))?;
    if sha256 != payload.sha256 {
        return Err(RemoteError::Corrupt);
    }
    if payload.is_package() {
        let read = "dpkg-deb -f \"$dir/stead.deb\" Architecture";
        let own = shell.output("read the package", read)?;
        let host = shell.output("identify the host", "dpkg --print-architecture")?;
        if own != host {
            return Err(RemoteError::Incompatible(format!(
                "its package is for {own}, and the host is {host}"
            )));
        }
        shell.output("unpack the package", UNPACK)?;
        sha256 = checksum(shell, "$dir/stead")?;
    }
    // The loader reports a missing library, or a glibc that is too old.
    let script = "cd \"$dir\" && chmod 755 stead && ./stead version || \
                  echo \"the host has $(getconf GNU_LIBC_VERSION 2>/dev/null || echo no glibc)\"";
    let output = shell.output("run the binary", script)?;
    match output.lines().find_map(|line| line.strip_prefix("stead v")) {
        Some(version) => Ok((version.to_owned(), sha256)),
        None if output.is_empty() => Err(RemoteError::Incompatible("it is not stead".to_owned())),
        None => Err(RemoteError::Incompatible(output.replace('\n', "; "))),
    }
}

fn exists(shell: &mut Shell, path: &str) -> Result<bool, RemoteError> {
    Ok(shell.run(&format!("test -e {path}"), &mut |_| {})? == 0)
}

/// Returns the SHA-256 of a file, or an empty string if it is missing. The shell expands `path`.
fn checksum(shell: &mut Shell, path: &str) -> Result<String, RemoteError> {
    let script = format!("[ ! -e \"{path}\" ] || sha256sum <\"{path}\"");
    let output = shell.output("compute a checksum", &script)?;
    Ok(output.split(' ').next().unwrap_or_default().to_owned())
}

/// Runs `stead operator` of the installed release, which may be too old for an `ssh://` address.
pub fn operator(shell: &mut Shell, arguments: &[&str]) -> Result<String, RemoteError> {
    let words: Vec<String> = arguments.iter().map(|word| ShellWord(word).to_string()).collect();
    shell.output("query the agent", &format!("timeout 150 stead operator {}", words.join(" ")))
}

/// Like [`operator`], and decodes the JSON that follows any warnings.
pub fn query<T: DeserializeOwned>(shell: &mut Shell, arguments: &[&str]) -> Result<T, RemoteError> {
    let output = operator(shell, arguments)?;
    let json: String = output.lines().skip_while(|line| !line.starts_with(['{', '['])).collect();
    serde_json::from_str(&json).map_err(|error| RemoteError::Command {
        action: "decode the agent's response",
        output: error.to_string(),
    })
}
