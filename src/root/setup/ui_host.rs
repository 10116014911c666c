//! The configuration that `setup -ui-host` writes.

use stead_sys::escape::HclString;

use super::install;
use super::plan::{CONFIG_DIR, CONFIG_MODE, Step};

const FILE: &str = "/etc/stead/ui-host.hcl";

/// Returns the step that serves the web UI at `host`, unless the configuration already does. Fails
/// if the operator's own settings prevent it.
pub(crate) fn step(host: &str) -> Result<Option<Step>, String> {
    let refuse = |cause: &str, fix: &str| {
        Err(format!("nothing was changed, because {cause}\nhint: {fix} in {CONFIG_DIR}"))
    };
    let mut text = format!(
        "# The ingress serves the web UI at this name, and gets its certificate.\n\
         ingress {{\n  ui_host = {}\n}}\n",
        HclString(host)
    );
    if let Some(config) = install::config() {
        let blocks = [
            ("acl", config.acl.is_some()),
            ("ui", config.ui.enabled),
            ("ingress", config.ingress.enabled),
        ];
        if let Some((block, _)) = blocks.iter().find(|(_, is_enabled)| !is_enabled) {
            let fix = format!("set `{block} {{ enabled = true }}`");
            return refuse(&format!("-ui-host needs `{block}`, which is disabled"), &fix);
        }
        let own = std::fs::read_to_string(FILE).unwrap_or_default();
        match config.ingress.ui.as_ref().map(|ui| format!("{:?}", ui.host)) {
            Some(current) if current == format!("{host:?}") => return Ok(None),
            // Keeps settings that were added to the file, such as `ui_private`.
            Some(current) if own.contains(&current) => {
                text = own.replace(&current, &format!("{host:?}"));
            }
            Some(current) => {
                return refuse(
                    &format!("another file sets `ui_host = {current}`"),
                    "change or remove that line",
                );
            }
            None => text.insert_str(0, &own),
        }
    }
    Ok(Some(Step::Write { path: FILE, text: text.into(), mode: CONFIG_MODE }))
}
