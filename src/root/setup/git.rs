//! Installs the programs that deployments from git need, which the web UI cannot do later.

use super::install::run;

const APT: &str = "apt-get";
/// Each program with its Debian package.
const PROGRAMS: [(&str, &str); 2] = [("git", "git"), ("ssh", "openssh-client")];

fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    std::env::split_paths(&path).any(|dir| dir.join(program).is_file())
}

/// Returns the missing programs, each with its package.
pub(super) fn missing() -> impl Iterator<Item = (&'static str, &'static str)> {
    PROGRAMS.into_iter().filter(|(program, _)| !is_installed(program))
}

/// Returns the packages to install. There are none on a host without APT.
pub(crate) fn packages() -> Vec<&'static str> {
    missing().filter(|_| is_installed(APT)).map(|(_, package)| package).collect()
}

pub(crate) fn install(packages: &[&str]) -> anyhow::Result<()> {
    // A new host has no package lists. If one source fails, another may still have the packages.
    drop(run(APT, &["update"]));
    // `needrestart` must not restart other services.
    let command = ["DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", APT, "install"];
    let options = ["--yes", "--no-remove", "-o", "DPkg::Lock::Timeout=60"];
    run("env", &[&command[..], &options[..], packages].concat())
}
