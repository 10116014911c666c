//! Combines the domains and public ports of the last `up` with those of this one.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::Error;
use crate::Project;
use crate::convert::network::Mode;
use crate::convert::{Domain, Options, PublicPort};
use crate::project::Service;

/// Changes to the domains and public ports of a project.
#[derive(Debug, Clone, Default)]
pub struct Exposure {
    /// They replace the earlier domains of their services.
    pub domains: Vec<Domain>,
    /// Host names to remove, or services whose domains to remove.
    pub removed_domains: Vec<String>,
    /// Ports to make public.
    pub public: Vec<PublicPort>,
    /// Ports to make private again.
    pub removed_public: Vec<PublicPort>,
}

impl Exposure {
    /// Applies the changes to the options of the last `up`. Returns the services that they name.
    pub fn apply(
        &self,
        project: &Project,
        options: &mut Options,
    ) -> Result<BTreeSet<String>, Error> {
        options.domains.retain(|domain| project.service(&domain.service).is_some());
        options.public.retain(|ports| owners(project, ports).next().is_some());
        self.domains.iter().try_for_each(|domain| check_port(project, domain))?;
        let mut named = BTreeSet::new();
        for name in &self.removed_domains {
            let is_named = |domain: &mut Domain| {
                domain.service == *name || domain.host.eq_ignore_ascii_case(name)
            };
            let removed: Vec<Domain> = options.domains.extract_if(.., is_named).collect();
            if removed.is_empty() && project.service(name).is_none() {
                let message = format!("the project has no service or domain `{name}`");
                return Err(Error::refused(
                    message,
                    "name a service, or a host name as it was added",
                ));
            }
            named.extend(removed.into_iter().map(|domain| domain.service));
        }
        let is_replaced = |old: &mut Domain| {
            self.domains.iter().any(|new| new.service == old.service || new.host == old.host)
        };
        named.extend(options.domains.extract_if(.., is_replaced).map(|domain| domain.service));
        named.extend(self.domains.iter().map(|domain| domain.service.clone()));
        options.domains.extend(self.domains.iter().cloned());

        let is_removed =
            |old: &mut PublicPort| self.removed_public.iter().any(|removed| overlap(old, removed));
        named.extend(options.public.extract_if(.., is_removed).filter_map(|old| old.service));
        options.public.extend(self.public.iter().cloned());
        let ports = self.public.iter().chain(&self.removed_public);
        named.extend(ports.flat_map(|ports| owners(project, ports)).map(|it| it.name.clone()));
        // The job must not depend on the order of the flags.
        options.domains.sort();
        options.domains.dedup();
        options.public.sort();
        options.public.dedup();
        Ok(named)
    }
}

/// Fails if the domain names the host's side of a published port.
fn check_port(project: &Project, domain: &Domain) -> Result<(), Error> {
    let (Some(number), Some(service)) = (domain.port, project.service(&domain.service)) else {
        return Ok(());
    };
    let is_inside = service.ports.iter().any(|port| port.target == number)
        || service.expose.iter().any(|(range, _)| (range.first..=range.last).contains(&number));
    let mut ports = service.ports.iter().filter(|_| !is_inside);
    let Some(port) = ports.find(|port| port.published.is_some_and(|it| it.first == number)) else {
        return Ok(());
    };
    let fixed = Domain { port: Some(port.target), ..domain.clone() };
    Err(Error::refused(
        format!("`-domain` takes the container's port, and {number} is a port of the host"),
        format!(
            "pass `-domain {fixed}`, or list {number} in `expose` if the service listens on it"
        ),
    ))
}

fn overlap(a: &PublicPort, b: &PublicPort) -> bool {
    (a.service.is_none() || b.service.is_none() || a.service == b.service)
        && a.first <= b.last
        && b.first <= a.last
}

/// Returns the services that publish one of `ports`.
fn owners<'a>(project: &'a Project, ports: &'a PublicPort) -> impl Iterator<Item = &'a Service> {
    project.services.iter().filter(|service| {
        let numbers = service.ports.iter();
        let mut numbers = numbers.map(|port| port.published.map_or(port.target, |it| it.first));
        let needs_no_entry =
            ports.service.is_some() && ports.first == ports.last && Mode::of(service) == Mode::Host;
        ports.service.as_ref().is_none_or(|name| *name == service.name)
            && (needs_no_entry
                || numbers.any(|number| (ports.first..=ports.last).contains(&number)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::project::Port;

    fn parsed<T: std::str::FromStr<Err = String>>(words: &str) -> Vec<T> {
        words.split_whitespace().map(|word| word.parse().unwrap()).collect()
    }

    #[test]
    fn earlier_choices_stay_until_they_are_replaced_or_removed() {
        let service = |name: &str, target| Service {
            name: name.into(),
            ports: vec![Port { target, ..Port::default() }],
            ..Service::default()
        };
        let project = Project {
            services: vec![service("api", 81), service("web", 82)],
            ..Project::default()
        };
        let after = |exposure: Exposure| {
            let mut options = Options {
                domains: parsed("api=a.test web=w.test gone=g.test"),
                public: parsed("api:81 web:82 web:99"),
                ..Options::default()
            };
            exposure.apply(&project, &mut options).ok()?;
            let domains = options.domains.iter().map(ToString::to_string);
            let all: Vec<_> =
                domains.chain(options.public.iter().map(ToString::to_string)).collect();
            Some(all.join(" "))
        };
        let none = Exposure::default;
        assert_eq!(after(none()).unwrap(), "api=a.test web=w.test api:81 web:82");
        let moved = Exposure { domains: parsed("web=a.test"), ..none() };
        assert_eq!(after(moved).unwrap(), "web=a.test api:81 web:82");
        let removed_domains = vec!["api".to_owned(), "W.test".to_owned()];
        let removed = Exposure { removed_domains, removed_public: parsed("82"), ..none() };
        assert_eq!(after(removed).unwrap(), "api:81");
        assert_eq!(after(Exposure { removed_domains: vec!["wbe".into()], ..none() }), None);
        assert_eq!(after(Exposure { removed_domains: vec!["x.test".into()], ..none() }), None);
    }
}
