//! ACL endpoints: changes to policies, roles and tokens, and token resolution.

use std::io::ErrorKind;

use stead_model::Index;
use stead_model::acl::{Acl, AclToken, Denied};
use stead_state::{AclChange, Operation};

use crate::{Server, ServerError, cluster_now};

impl Server {
    /// Changes policies, roles or tokens.
    pub async fn change_acl(&self, change: AclChange) -> Result<Index, ServerError> {
        self.propose(Operation::Acl(change)).await.map(|proposed| proposed.index)
    }

    /// Creates the initial management token.
    ///
    /// As in Nomad, the bootstrap can be repeated by writing the previous bootstrap index to
    /// `acl-bootstrap-reset` in the leader's data directory. The file is then removed.
    pub async fn bootstrap_acl(&self, token: AclToken) -> Result<Index, ServerError> {
        let file = self.inner.config.acl_reset_file.as_ref();
        let text = match file.map(stead_sys::text_file::read) {
            Some(Ok(text)) => text,
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(%error, "failed to read the ACL bootstrap reset file");
                String::new()
            }
            Some(Err(_)) | None => String::new(),
        };
        let reset = text.trim().parse().unwrap_or_default();
        let index = self.change_acl(AclChange::Bootstrap { token: Box::new(token), reset }).await?;
        if let Some(file) = file.filter(|_| reset != 0)
            && let Err(error) = std::fs::remove_file(file)
        {
            tracing::warn!(%error, "failed to remove the ACL bootstrap reset file");
        }
        Ok(index)
    }

    /// Resolves an ACL token, the management token or a workload identity to its permissions. No
    /// token means the anonymous policy.
    pub async fn access(&self, token: Option<&str>) -> Result<Result<Acl, Denied>, ServerError> {
        if token.is_some_and(|token| self.management_token().is(token)) {
            return Ok(Ok(Acl::Everything));
        }
        // ACL secrets contain no dot, while a JWT contains two.
        let Some(identity) = token.filter(|token| token.contains('.')) else {
            return Ok(self.state().access(token, cluster_now()));
        };
        let task = self.whose_token(identity).await?;
        let denied = || Denied("the token does not belong to a running task".to_owned());
        Ok(task.map(|task| task.access().clone()).ok_or_else(denied))
    }
}
