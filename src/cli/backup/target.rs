//! The flag that selects one of several targets.

use serde_json::Value;
use stead_backup::target::Target;
use stead_view::{BackupOverview, BackupTarget};

use super::secrets::{self, AccessFlags};
use super::status;
use crate::client::Client;
use crate::exit::Failure;
use crate::request::{decode, get};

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

    /// Returns the target with the credentials in `flags`, if there are any.
    pub(super) async fn with_access(
        &self,
        client: &Client,
        flags: &AccessFlags,
    ) -> Result<Option<Target>, Failure> {
        if *flags == AccessFlags::default() {
            return Ok(None);
        }
        match list(client, self.name.as_deref().unwrap_or_default()).await?.as_slice() {
            [] => Ok(None),
            [only] => secrets::target(&only.config.target, flags).await.map(Some),
            _ => Err(Failure::new("credentials apply to one target").hint("pass -target")),
        }
    }
}

/// Returns the target `name`, or all if it is empty. Fails for a leader of version 0.2.0, which
/// would ignore a name and act on the first target.
pub(super) async fn list(client: &Client, name: &str) -> Result<Vec<BackupTarget>, Failure> {
    let context = "Error reading the backup targets";
    let status: Value = get(client, status::PATH, &[("target", name)], context).await?;
    if status.get("Targets").is_none() {
        return Err(
            Failure::new("the leader does not support this flag").hint("upgrade the servers")
        );
    }
    Ok(decode::<BackupOverview>(status)?.targets)
}
