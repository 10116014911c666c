//! Reports the missing programs of deployments from git.

use super::checks::{Finding, warning};

pub(super) fn finding() -> Option<Finding> {
    let (missing, _) = crate::setup::git::missing().next()?;
    let found = format!("`{missing}` is not installed; deployments and artifacts from git need it");
    Some(warning("git", found, "apt install git openssh-client"))
}
