//! The flag that selects one of several targets.

use serde_json::{Value, json};
use stead_api_client::{Call, v1};
use stead_backup::target::Target;
use stead_view::{BackupOverview, BackupTarget};

use super::secrets::{self, AccessFlags};
use crate::client::Client;
use crate::exit::Failure;
use crate::request::decode;

#[derive(Debug, clap::Args)]
pub(crate) struct TargetFlag {
    /// Name of one of several targets; the first is `main`
    #[arg(long = "target", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub name: Option<String>,
}

impl TargetFlag {
    /// Returns the query of a request.
    pub(super) async fn query(&self, client: &Client) -> Result<Vec<(&str, &str)>, Failure> {
        let Some(name) = &self.name else { return Ok(Vec::new()) };
        list(client, "").await?;
        Ok(vec![("target", name.as_str())])
    }
}

// The target of a command that deletes files, and credentials that permit it.
#[derive(Debug, clap::Args)]
pub(super) struct DeleteFlags {
    #[command(flatten)]
    target: TargetFlag,
    #[command(flatten)]
    access: AccessFlags,
}

impl DeleteFlags {
    /// Sends a request for the target, with the credentials added to `body`.
    pub(super) async fn put(
        &self,
        client: &Client,
        call: Call,
        mut body: Value,
        context: &str,
    ) -> Result<Value, Failure> {
        body["Target"] = json!(self.with_access(client).await?);
        client.call(call.query(&self.target.query(client).await?).body(&body), context).await
    }

    /// Returns the target with the credentials, if there are any.
    async fn with_access(&self, client: &Client) -> Result<Option<Target>, Failure> {
        if self.access == AccessFlags::default() {
            return Ok(None);
        }
        match list(client, self.target.name.as_deref().unwrap_or_default()).await?.as_slice() {
            [] => Ok(None),
            [only] => secrets::target(&only.config.target, &self.access).await.map(Some),
            _ => Err(Failure::new("credentials apply to one target").hint("pass -target")),
        }
    }
}

/// Returns the target `name`, or all if it is empty. Fails for a leader of version 0.2.0, which
/// would ignore a name and act on the first target.
pub(super) async fn list(client: &Client, name: &str) -> Result<Vec<BackupTarget>, Failure> {
    let context = "Error reading the backup targets";
    let status = client.call(v1::backup_status().with("target", name).json(), context).await?;
    if status.get("Targets").is_none() {
        return Err(
            Failure::new("the leader does not support this flag").hint("upgrade the servers")
        );
    }
    Ok(decode::<BackupOverview>(status)?.targets)
}
