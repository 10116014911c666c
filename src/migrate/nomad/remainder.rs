//! Describes the parts of a Nomad cluster that the import cannot copy, each with the next step.

use serde_json::Value;

use crate::api::{self, ApiError, Reader, text};
use crate::plan::Plan;

/// Maximum number of names in a note.
const MAX_NAMES: usize = 20;

/// The route of a list, the field that names an entry, and the note.
const LISTS: [(&str, &str, &str); 4] = [
    (
        "/v1/acl/tokens",
        "Name",
        "ACL tokens are not copied; create those that you need with `stead acl token create`",
    ),
    (
        "/v1/acl/auth-methods",
        "Name",
        "auth methods and their binding rules are not copied; create them with `stead acl \
         auth-method create`",
    ),
    (
        "/v1/volumes?type=csi&namespace=*",
        "ID",
        "CSI volumes are not registered; start their plugin's jobs, then run `stead volume \
         register` with each volume's specification",
    ),
    (
        "/v1/volumes?type=host&namespace=*",
        "Name",
        "dynamic host volumes are not copied; keep their directories, and use them with `stead \
         volume register` or a `host_volume` block",
    ),
];

/// Checks the source's token, and returns whether the source has ACLs enabled.
pub(super) async fn check_token(nomad: Reader<'_>, plan: &mut Plan) -> Result<bool, ApiError> {
    let token = match api::reached(nomad.get("/v1/acl/token/self").await)? {
        Err(error) if error.is_acl_disabled() => return Ok(false),
        Err(ApiError::Status { status: 403, .. }) => Value::Null,
        other => other?,
    };
    if token["AccessorID"] == "acls-disabled" {
        return Ok(false);
    }
    if token["Type"] != "management" {
        let reason = "Nomad hides the objects that the token cannot read; hint: repeat the import \
                      with a management token in NOMAD_TOKEN or -from-token-file";
        plan.fail("hidden object", "*".to_owned(), reason.to_owned());
    }
    Ok(true)
}

/// Adds the notes. A list that the token cannot read is left out.
pub(super) async fn describe(
    nomad: Reader<'_>,
    stead: Reader<'_>,
    plan: &mut Plan,
) -> Result<(), ApiError> {
    for (target, field, note) in LISTS {
        let found = api::reached(nomad.list(target).await)?.unwrap_or_default();
        let names = found.iter().take(MAX_NAMES).map(|entry| format!("{:?}", text(&entry[field])));
        let more = if found.len() > MAX_NAMES { ", …" } else { "" };
        if !found.is_empty() {
            plan.notes.push(format!("{note}: {}{more}", names.collect::<Vec<_>>().join(", ")));
        }
    }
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

async fn oversubscribes(server: Reader<'_>) -> Result<bool, ApiError> {
    let config = api::reached(server.get("/v1/operator/scheduler/configuration").await)?;
    Ok(config
        .is_ok_and(|config| config["SchedulerConfig"]["MemoryOversubscriptionEnabled"] == true))
}
