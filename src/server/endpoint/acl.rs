//! ◇ Who may do what: changes of policies, roles and tokens, and what the holder of a token may do.

use std::io::ErrorKind;

use stead_model::Index;
use stead_model::acl::{Access, AclToken, Denied};
use stead_state::{AclChange, Intent};

use crate::{Server, ServerError, now};

impl Server {
    /// Changes policies, roles or tokens.
    pub async fn change_acl(&self, change: AclChange) -> Result<Index, ServerError> {
        self.propose(Intent::Acl(change)).await.map(|proposed| proposed.index)
    }

    /// Makes the first token of an operator. Nomad: it can be made again by whoever writes the index of the last time into
    /// the file `acl-bootstrap-reset` beside the leader's data; the file is used up by it.
    pub async fn bootstrap_acl(&self, token: AclToken) -> Result<Index, ServerError> {
        let file = self.inner.config.acl_reset_file.as_ref();
        let text = match file.map(std::fs::read_to_string) {
            Some(Ok(text)) => text,
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(%error, "the file that allows another bootstrap cannot be read");
                String::new()
            }
            Some(Err(_)) | None => String::new(),
        };
        let reset = text.trim().parse().unwrap_or_default();
        let index = self.change_acl(AclChange::Bootstrap { token: Box::new(token), reset }).await?;
        if let Some(file) = file.filter(|_| reset != 0)
            && let Err(error) = std::fs::remove_file(file)
        {
            tracing::warn!(%error, "the file that allowed this bootstrap cannot be removed");
        }
        Ok(index)
    }

    /// What whoever shows `token` may do: one that was made, the one of root, or a task's own. Without one, what anybody may.
    pub async fn access(&self, token: Option<&str>) -> Result<Result<Access, Denied>, ServerError> {
        if token.is_some_and(|token| self.management_token().is(token)) {
            return Ok(Ok(Access::Everything));
        }
        // No secret has a dot, and every token of a task has two.
        let Some(identity) = token.filter(|token| token.contains('.')) else {
            return Ok(self.state().access(token, now()));
        };
        let task = self.whose_token(identity).await?;
        let over = || Denied("no task that runs here has that token".to_owned());
        Ok(task.map(|task| task.access().clone()).ok_or_else(over))
    }
}
