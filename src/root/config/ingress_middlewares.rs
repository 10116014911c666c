//! Resolves the middlewares of entry points, and the servers that tags may use for forward auth.
//! Pure: no I/O, clock or randomness.

use stead_routes::extensions::{EntryDefaults, SettingsExtensions};
use stead_routes::middleware::Middleware;
use stead_routes::middleware::parse::{MAX_STEPS, origin};
use stead_routes::settings::EntryKind;

use super::error::Result;
use super::ingress::local_name;
use super::settings::Settings;

pub(super) fn resolve(
    s: &Settings,
    ingress: &stead_routes::Settings,
    extensions: &mut SettingsExtensions,
) -> Result<()> {
    for label in s.blocks("ingress.entry_point") {
        let (block, name) = (format!("ingress.entry_point.{label}"), label.to_ascii_lowercase());
        let path = format!("{block}.middlewares");
        let mut defaults = EntryDefaults::default();
        defaults.middlewares = s.list(&path).iter().map(|name| local_name(name.trim())).collect();
        defaults.keep_slashes = s.flag(&format!("{block}.keep_slashes")) == Some(true);
        check(ingress, &name, &defaults.middlewares).map_err(|why| s.invalid(&path, &why))?;
        let path = format!("{block}.as_default");
        if s.flag(&path) == Some(true) {
            let exists = ingress.entry_points.iter().any(|it| it.name == name);
            if !exists || ingress.kind(&name) == EntryKind::Tcp {
                return Err(s.invalid(&path, "it needs the protocol `http` or `https`"));
            }
            extensions.default_entry_points.push(name.clone());
        }
        if defaults != EntryDefaults::default() {
            extensions.entry_defaults.insert(name, defaults);
        }
    }
    let path = "ingress.forward_auth_servers";
    for text in s.list(path) {
        let reason = format!("invalid server {text:?}: expected a URL such as http://nas.lan:9091");
        extensions.auth_origins.push(origin(&text).ok_or_else(|| s.invalid(path, &reason))?);
    }
    Ok(())
}

fn check(
    ingress: &stead_routes::Settings,
    entry_point: &str,
    names: &[String],
) -> Result<(), String> {
    if names.len() > MAX_STEPS {
        return Err(format!("more than {MAX_STEPS} middlewares"));
    }
    for name in names {
        let Some(steps) = ingress.middlewares.get(name) else {
            return Err(format!(
                "unknown middleware {name:?}; hint: define it in a `middleware` block, because an \
                 entry point cannot use one from a job's tags"
            ));
        };
        if !ingress.entry_points.iter().any(|it| it.name == entry_point) {
            return Err("a UDP entry point has no middlewares; hint: set `private`".to_owned());
        }
        let is_allow_list = steps.iter().all(|it| matches!(it, Middleware::IpAllowList(_)));
        if ingress.kind(entry_point) == EntryKind::Tcp && !is_allow_list {
            return Err(format!("a TCP entry point can have only IP allow-lists, not {name:?}"));
        }
    }
    Ok(())
}
