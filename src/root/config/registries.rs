//! Resolves the settings for image registries. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_image::RegistrySources;

use super::client::ClientRole;
use super::error::Result;
use super::plugin::Plugins;
use super::settings::Settings;

/// Resolves the registry mirrors and the credential helper.
pub(super) fn sources(s: &Settings, plugins: &Plugins<'_>) -> Result<RegistrySources> {
    let (path, mut sources) = ("client.registry_mirrors", RegistrySources::default());
    for text in s.list(path) {
        let mirror = text.parse::<stead_image::Mirror>();
        sources.mirrors.push(mirror.map_err(|error| s.invalid(path, &error.to_string()))?);
    }
    sources.credential_helper = plugins.auth("helper").filter(|it| !it.is_empty()).map(Into::into);
    Ok(sources)
}

/// Without `safe_defaults`, ignores the proxy variables as 0.1.0 did, because the proxy may not
/// reach a local registry. Returns a warning if one of them is set.
pub(super) fn ignore_proxy_variables(
    client: &mut ClientRole,
    environment: &BTreeMap<String, String>,
) -> Option<String> {
    if client.node.safe_defaults || client.node.web.proxy.is_some() {
        return None;
    }
    let names = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];
    let is_set = |name: &&str| environment.get(*name).is_some_and(|url| !url.trim().is_empty());
    let name = names.into_iter().find(is_set)?;
    client.node.web.proxy = Some(String::new());
    client.registry.way.proxy = Some(String::new());
    Some(format!(
        "pulls and downloads ignore `{name}`; hint: set `safe_defaults = true`, or name the proxy \
         in `client.registry_proxy`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::resolved;

    #[test]
    fn proxy_variables_need_safe_defaults() {
        let environment = BTreeMap::from([("https_proxy".to_owned(), "http://a".to_owned())]);
        let proxy = |text: &str| {
            let mut client = resolved(text).unwrap().client.unwrap();
            let has_warning = ignore_proxy_variables(&mut client, &environment).is_some();
            assert_eq!(client.node.web, client.registry.way);
            (client.node.web.proxy, has_warning)
        };
        assert_eq!(proxy("safe_defaults = true"), (None, false));
        assert_eq!(proxy("safe_defaults = false"), (Some(String::new()), true));
        let named = "safe_defaults = false\nclient { registry_proxy = \"http://b\" }";
        assert_eq!(proxy(named), (Some("http://b".to_owned()), false));
    }
}
