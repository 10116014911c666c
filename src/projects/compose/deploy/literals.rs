//! Decides which groups have the passwords of their Compose file in encrypted variables.
//!
//! The move replaces a service. A group that was deployed with its passwords in the job therefore
//! keeps them there until it changes.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_api_client::v1;

use super::Error;
use super::api::{Namespace, failed_to};
use super::groups::{list, name};
use crate::convert::{Conversion, Options, convert_hiding, has_hidden_literals, variable_prefix};
use crate::{Diagnostic, Location, Project};

/// Replaces the `conversion` of `project` with one that hides literals. Returns the stored groups
/// that keep theirs, because they are not known to have `changed`.
pub(super) async fn hide(
    api: &Namespace<'_>,
    project: &Project,
    options: &Options,
    stored: &Value,
    changed: &BTreeSet<String>,
    conversion: &mut Conversion,
) -> Result<BTreeSet<String>, Error> {
    let Ok(all) = convert_hiding(project, options, &|_| true) else {
        let hint = "a service's values and configs exceed 64 KiB; mount large ones with `volumes`";
        conversion.diagnostics.push(unencrypted(&project.name, hint));
        return Ok(BTreeSet::new());
    };
    let prefix = variable_prefix(&project.name);
    let (mut kept, mut denied) = (BTreeSet::new(), BTreeSet::new());
    for (path, items) in &all.variables {
        let group = path.strip_prefix(&prefix).and_then(|it| it.split('/').next()).unwrap_or("");
        let old = list(stored, "TaskGroups").iter().find(|it| name(it) == group);
        if conversion.variables.get(path) == Some(items) || old.is_some_and(has_hidden_literals) {
            continue;
        }
        if old.is_some() && !changed.contains(group) {
            kept.insert(group.to_owned());
        } else if !may_read(api, path).await? {
            denied.insert(group.to_owned());
        }
    }
    let hides = |group: &str| !kept.contains(group) && !denied.contains(group);
    *conversion = if kept.is_empty() && denied.is_empty() {
        all
    } else {
        convert_hiding(project, options, &hides).map_err(Error::Invalid)?
    };
    let hint = format!("use a token that may read and write the variables below {prefix}");
    conversion.diagnostics.extend(denied.iter().map(|group| unencrypted(group, &hint)));
    Ok(kept)
}

fn unencrypted(name: &str, hint: &str) -> Diagnostic {
    let message = format!("the values written in the file of `{name}` are stored unencrypted");
    Diagnostic::warning(&Location::default(), message).with_hint(hint)
}

async fn may_read(api: &Namespace<'_>, path: &str) -> Result<bool, Error> {
    match api.send(v1::variable(path).json()).await {
        Err(error) if error.status == Some(403) => Ok(false),
        Err(error) if error.status != Some(404) => Err(failed_to("read a variable")(error)),
        Ok(_) | Err(_) => Ok(true),
    }
}
