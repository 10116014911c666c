//! Checks Nomad's token, and adds the steps that follow the import.

use stead_api_client::v1;
use stead_view::AclToken;

use crate::api::{self, ApiError, Reader, Result};
use crate::plan::Plan;

/// Checks the source's token, and returns whether the source has ACLs enabled.
pub(super) async fn check_token(nomad: Reader<'_>, plan: &mut Plan) -> Result<bool> {
    let token = match api::reached(nomad.get(v1::own_token()).await)? {
        Err(error) if error.is_acl_disabled() => return Ok(false),
        Err(ApiError::Status { status: 403, .. }) => AclToken::default(),
        other => other?,
    };
    if token.accessor_id == "acls-disabled" {
        return Ok(false);
    }
    if token.kind != "management" {
        let reason = "Nomad hides the objects that the token cannot read; hint: repeat the import \
                      with a management token in NOMAD_TOKEN or -from-token-file";
        plan.fail("hidden object", "*".to_owned(), reason.to_owned());
    }
    Ok(true)
}

/// Adds the notes.
pub(super) async fn describe(nomad: Reader<'_>, stead: Reader<'_>, plan: &mut Plan) -> Result<()> {
    if oversubscribes(nomad).await? && !oversubscribes(stead).await? {
        plan.notes.push(
            "Nomad allows `memory_max`; run `stead operator scheduler set-config \
             -memory-oversubscription=true`"
                .to_owned(),
        );
    }
    plan.notes.push(
        "no files are copied: host volumes and bind mounts use their directories where they are, \
         but move the data of Docker's named volumes and of sticky disks before their jobs start"
            .to_owned(),
    );
    Ok(())
}

async fn oversubscribes(server: Reader<'_>) -> Result<bool> {
    Ok(server.find(v1::scheduler()).await?.scheduler_config.memory_oversubscription_enabled)
}
