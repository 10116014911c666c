//! Reports the missing programs of deployments from git.

use super::checks::{Finding, Severity};

pub(super) fn finding() -> Option<Finding> {
    let (missing, _) = crate::setup::git::missing().next()?;
    Some(Finding {
        check: "git",
        state: Severity::Warning,
        found: format!("`{missing}` is not installed; deployments and artifacts from git need it"),
        cure: Some("apt install git openssh-client".to_owned()),
    })
}
