//! Keeps an installed app's own address in step with its domains.
//!
//! Pure: no I/O, clock or randomness.

use super::DOMAIN_VALUE;
use crate::convert::Domain;
use crate::record::{Definition, Problem, Source};

/// Returns the services with their host names.
fn hosts(definition: &Definition) -> Vec<(String, String)> {
    let domains = definition.domains.iter().filter_map(|text| text.parse::<Domain>().ok());
    let split = |it: Domain| (it.service, it.host.split('/').next().unwrap_or_default().to_owned());
    domains.map(split).filter(|(_, host)| !host.starts_with('*')).collect()
}

/// Sets `APP_DOMAIN` to a current domain if the project no longer has the one in it. Returns a
/// warning for each other value or file with a removed host name. Those stay, because the name may
/// be an identity, as in an email address.
pub fn follow_domain(old: &Definition, new: &mut Definition) -> Vec<Problem> {
    if !matches!(new.source, Source::Catalog { .. }) || old.domains == new.domains {
        return Vec::new();
    }
    let (before, after) = (hosts(old), hosts(new));
    let is_gone = |host: &str| after.iter().all(|(_, other)| other != host);
    if let Some(value) = new.values.0.get_mut(DOMAIN_VALUE)
        && old.values.0.get(DOMAIN_VALUE) == Some(&*value)
        && is_gone(value.as_str())
    {
        let owner = before.iter().find(|it| it.1 == *value).map(|it| &it.0);
        let mut own = after.iter().filter(|it| owner.is_none_or(|owner| *owner == it.0));
        if let Some((_, host)) = own.clone().find(|it| !before.contains(it)).or_else(|| own.next())
        {
            value.clone_from(host);
        }
    }
    let mut warnings = Vec::new();
    for (name, text) in new.values.0.iter().chain(&new.files.0) {
        let words = || text.split(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-');
        let stale = before.iter().find(|(_, host)| is_gone(host) && words().any(|it| it == host));
        warnings.extend(stale.map(|(_, host)| Problem {
            message: format!("`{name}` still contains the removed domain {host}"),
            hint: Some("change it if the app uses it as its address".to_owned()),
            ..Problem::default()
        }));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_follows_a_replaced_domain_but_not_an_added_one() {
        let source = Source::Catalog { index: "i".into(), entry: "e".into() };
        let mut old =
            Definition { source, domains: vec!["web=a.test".into()], ..Definition::default() };
        old.values.0.insert(DOMAIN_VALUE.into(), "a.test".into());
        old.values.0.insert("MAIL".into(), "me@a.test".into());
        let mut new = old.clone();
        new.domains.splice(..0, ["api=c.test".to_owned(), "web:80=b.test".to_owned()]);
        assert!(follow_domain(&old, &mut new).is_empty() && new.values == old.values);
        new.domains.pop();
        let warnings = follow_domain(&old, &mut new);
        assert_eq!(new.values.0[DOMAIN_VALUE], "b.test");
        assert_eq!(warnings[0].message, "`MAIL` still contains the removed domain a.test");
    }
}
