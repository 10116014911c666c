//! Reports the missing programs of deployments from git.

use super::checks::{Finding, Severity};

pub(super) fn finding() -> Option<Finding> {
    let path = std::env::var_os("PATH")?;
    let is_missing =
        |name: &&str| !std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
    let missing = ["git", "ssh"].into_iter().find(is_missing)?;
    Some(Finding {
        check: "git",
        state: Severity::Warning,
        found: format!("`{missing}` is not installed; deployments and artifacts from git need it"),
        cure: Some("apt install git openssh-client".to_owned()),
    })
}
