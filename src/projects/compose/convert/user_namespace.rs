//! Converts `x-stead-user-namespace` and `userns_mode` to the keys of
//! [`stead_model::user_namespace`].

use serde_json::Value as Json;
use stead_model::job_meta;
use stead_model::user_namespace::{META, Mode, Setting};

use super::Context;
use super::container::given;
use super::hcl::Value;
use super::maintenance::text;
use super::values::config_text;
use crate::Project;
use crate::diagnostic::inline_hint;
use crate::project::Service;

/// Top-level key of the Compose file.
pub(crate) const KEY: &str = "x-stead-user-namespace";
/// Job key: the setting that applies without [`KEY`], fixed at the job's creation. `deploy` passes
/// it as an extension of this name, which is null for a job from before user namespaces.
pub(crate) const DEFAULT_META: &str = job_meta::USER_NAMESPACE_DEFAULT_META;

fn read(project: &Project, key: &str) -> Option<Setting> {
    Setting::parse(&text(&project.extensions.get(key)?.value)).ok()
}

/// Returns the setting of the file, or else the project's default.
pub(crate) fn choice(project: &Project) -> Option<Setting> {
    read(project, KEY).or_else(|| read(project, DEFAULT_META))
}

pub(super) fn job_meta(cx: &mut Context<'_>) -> Vec<(String, Value)> {
    let project = cx.project;
    if let Some(key) = project.extensions.get(KEY)
        && let Err(expected) = Setting::parse(&text(&key.value))
    {
        let hint = format!("expected {expected}");
        cx.error(&key.location, format!("invalid value of `{KEY}`"), &hint);
    }
    [(META, choice(project)), (DEFAULT_META, read(project, DEFAULT_META))]
        .into_iter()
        .filter_map(|(key, setting)| Some((key.to_owned(), setting?.as_str().into())))
        .collect()
}

/// Returns the driver's `userns_mode`. Version 0.2.0 ignored the key, so its projects keep their
/// containers until they have a setting.
pub(super) fn mode(cx: &mut Context<'_>, service: &Service) -> Option<Value> {
    let (written, location) =
        (given(service.userns_mode.as_ref())?, service.location_of("userns_mode"));
    let has_setting = choice(cx.project).is_some();
    let default = cx.project.extensions.get(DEFAULT_META).map(|it| &it.value);
    match Mode::parse(written) {
        Ok(Mode::Host) if !has_setting => {}
        _ if !has_setting && default == Some(&Json::Null) => {
            let message = "`userns_mode` is ignored, because the project predates user namespaces";
            let hint = format!("set `{KEY}` at the top level");
            cx.warn(location, message, &hint);
        }
        // All services of a project have the same IDs.
        Ok(_) if written.starts_with("container:") => return Some("auto".into()),
        Ok(_) => return Some(config_text(written)),
        Err(reason) => {
            let (message, hint) = ("invalid value of `userns_mode`", inline_hint(reason));
            if has_setting {
                cx.error(location, message, &hint);
            } else {
                cx.warn(location, message, &hint);
            }
        }
    }
    None
}
