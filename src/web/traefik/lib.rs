//! Traefik's own configuration, as far as its job shows it.
//!
//! The tags of a service do not show the middlewares of Traefik's entry points, so the built-in
//! ingress would serve the same tags without them.
//!
//! This crate is internal. Only the items that `stead_migrate` re-exports are stable.
//! Pure: no I/O, clock or randomness.

mod block;
mod container;
mod read;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use stead_model::{Job, Task};
use stead_sys::text::escape_controls;

pub use self::block::{hcl_block, hcl_string};

/// Returns whether a task runs Traefik.
pub fn is_traefik(task: &Task) -> bool {
    let option = |key: &str| task.config.as_ref()?.get(key)?.as_str();
    let names = [option("image"), option("command"), Some(task.name.as_str())];
    // Images such as `traefik/whoami` and `traefik-forward-auth` are not the proxy.
    let program = |name: &str| {
        let name = name.rsplit('/').next().unwrap_or_default();
        let companions = ["auth", "bouncer", "dumper", "companion", "whoami", "logrotate"];
        name.contains("traefik") && !companions.iter().any(|word| name.contains(word))
    };
    names.into_iter().flatten().any(program)
}

/// Part of the warning about tags that nothing in the cluster serves.
pub const NO_TRAEFIK: &str = "no job runs Traefik";

/// The settings in the arguments, variables, templates and tags of a job that runs Traefik.
#[derive(Debug, Default)]
pub struct Traefik {
    job: String,
    /// The items of each setting, by its dotted path in lower case.
    values: BTreeMap<String, Vec<String>>,
    /// Whether a template that mentions entry points could not be read.
    is_incomplete: bool,
}

impl Traefik {
    /// Returns `None` unless `job` runs Traefik.
    pub fn of(job: &Job) -> Option<Self> {
        let mut found = None;
        for group in &job.task_groups {
            for task in group.tasks.iter().filter(|task| is_traefik(task)) {
                let new = || Self { job: job.id.clone(), ..Self::default() };
                found.get_or_insert_with(new).read_task(group, task);
            }
        }
        found
    }

    /// Returns a warning for each entry point with a restriction that the ingress lacks.
    /// `has_middlewares` takes the name of an entry point.
    pub fn warnings(&self, has_middlewares: impl Fn(&str) -> bool) -> Vec<String> {
        let warning =
            |name: &str| {
                let middlewares = self.list(&format!("entrypoints.{name}.http.middlewares"));
                (!middlewares.is_empty() && !has_middlewares(name)).then(|| {
                let text = format!(
                    "Traefik in job {:?} applies the middlewares {} to every route of its entry \
                     point {name:?}. Tags do not show them, so `traefik_tags` alone publishes \
                     these routes without them; hint: set `middlewares` in that `entry_point` of \
                     the `ingress` block, which `stead job check` prints for Traefik's job",
                    self.job,
                    middlewares.join(", ")); escape_controls(&text, &[]).into_owned()
            })
            };
        self.names("entrypoints.").into_iter().filter_map(warning).collect()
    }

    /// Returns a warning if Traefik requires client certificates for routers whose tags do not.
    pub fn client_auth_warning(&self) -> Option<String> {
        let text = "Traefik's default TLS options, or those of an entry point, may require client \
                    certificates. Tags do not show them, so `traefik_tags` alone publishes the \
                    routes without that check; hint: add a `tls_options` block to `ingress`, and \
                    name it `default` or select it in each router's `tls.options`";
        let selected = |name: &str| self.text(&format!("entrypoints.{name}.http.tls.options"));
        let may_require = |options: &str| {
            let name = block::without_provider(options).to_ascii_lowercase();
            let is_unknown = name != "default" && !self.is_on(&format!("tls.options.{name}"));
            is_unknown || self.is_on(&format!("tls.options.{name}.clientauth"))
        };
        let used = self.names("entrypoints.").into_iter().filter_map(selected);
        used.chain(["default"]).any(may_require).then(|| text.to_owned())
    }

    /// Returns a warning if the entry points are defined elsewhere, as in a mounted file.
    pub fn unread_warning(&self) -> Option<String> {
        let text = "Traefik's static configuration could not be read from the job; hint: before \
                    you set `traefik_tags`, copy the middlewares of its entry points to the \
                    `ingress` block, or their routes lose that protection";
        (self.is_incomplete || self.names("entrypoints.").is_empty()).then(|| text.to_owned())
    }

    /// Returns the settings whose paths start with `prefix`, without it.
    fn below(&self, prefix: &str) -> Vec<(&str, &[String])> {
        let later = self.values.range(prefix.to_owned()..);
        later.map_while(|(path, items)| Some((path.strip_prefix(prefix)?, &items[..]))).collect()
    }

    fn names(&self, prefix: &str) -> BTreeSet<&str> {
        self.below(prefix).into_iter().filter_map(|(rest, _)| rest.split('.').next()).collect()
    }

    fn text(&self, path: &str) -> Option<&str> {
        self.values.get(path)?.last().map(String::as_str)
    }

    fn list(&self, path: &str) -> Vec<&str> {
        let items = self.values.get(path).into_iter().flatten().flat_map(|it| it.split(','));
        items.map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// Returns whether a switch or a section is present and not off.
    fn is_on(&self, path: &str) -> bool {
        let has_options = || !self.below(&format!("{path}.")).is_empty();
        self.text(path).map_or_else(has_options, |text| !text.eq_ignore_ascii_case("false"))
    }
}

/// Entry point of the fuzz target. Checks that no file can add a setting to the printed comment.
#[doc(hidden)]
pub fn fuzz(text: &str) {
    let mut traefik = Traefik::default();
    traefik.read_file(text);
    assert!(traefik.commented_block().lines().all(|line| line.starts_with("# ")));
}
