//! The record of who may reach an app. Internal, with no stable API.
//!
//! The files *declare* rules, and the record holds the rules *in effect*. They differ after the login
//! switch, a rename, an undo or a restore. An edit changes only the rules that it edits in the files.
//!
//! ```text
//! record + new files ──follow────▶ record ──apply──▶ project ──convert──▶ job
//! record + old files ──returning─▶
//! ```
//!
//! The CLI and the leader both use this module, so they derive the same job.
//!
//! Pure: no I/O, clock or randomness.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_model::image_pin::ImageName;

use self::rules::{GUARDS, LOGIN_LABEL, is_guarded, is_on};
pub use self::rules::{Rules, narrowed};
use crate::Project;
use crate::catalog::LOGIN_KEY;
use crate::convert::{Domain, PublicPort, network};
use crate::project::{MountKind, Service};
use crate::record::Definition;

/// Number of removed services, and of former domains of one service, that a record keeps.
const MAX_REMEMBERED: usize = 100;

type Likeness = fn(&Site, &Site) -> bool;

/// The access to one app.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Access {
    sites: Vec<Site>,
    /// Whether a service has a login unless its files or the switch decide, as in an app from the catalog.
    has_default_login: bool,
    /// Whether `down -volumes` has removed the app's domains. Only going back reads the record then.
    pub is_forgotten: bool,
}

// The labels may contain password hashes.
stead_sys::redacted_debug!(Access);

/// The domains and ports that lead to one service.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Site {
    service: String,
    /// The image's repository and the container's ports, which identify a renamed service.
    image: String,
    ports: BTreeSet<u16>,
    /// The volumes and host paths that it mounts.
    mounts: BTreeSet<String>,
    domains: BTreeSet<String>,
    /// The domains that it had earlier. They keep their restrictions if they are added again.
    former: Vec<String>,
    /// Whether the files no longer have the service.
    is_gone: bool,
    declared: Rules,
    /// After going back, the rules that the owner's directory or repository still declares.
    submitted: Option<Rules>,
    rules: Rules,
}

/// A use of the login switch.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Login {
    /// `None` for all services, also later ones.
    pub service: Option<String>,
    pub is_on: bool,
}

impl Site {
    fn new(project: &Project, service: &Service, domains: &[String]) -> Self {
        let declared = rules::of(project, service);
        let own = domains.iter().filter_map(|it| it.parse::<Domain>().ok());
        let own = own.filter(|it| it.service == service.name).map(|it| it.host);
        let exposed = service.expose.iter().map(|(range, _)| range.first);
        let image = ImageName::parse(service.image.as_str()).map(|it| it.repository);
        let mounts = service.volumes.iter().filter_map(|it| match &it.kind {
            MountKind::Volume { source, .. } => source.clone(),
            MountKind::Bind { source, .. } => Some(source.display().to_string()),
            MountKind::Tmpfs { .. } => None,
        });
        Self {
            service: service.name.clone(),
            mounts: mounts.collect(),
            image: image.unwrap_or_default().to_owned(),
            ports: service.ports.iter().map(|it| it.target).chain(exposed).collect(),
            domains: own.chain(rules::hosts(&declared)).collect(),
            rules: declared.clone(),
            declared,
            ..Self::default()
        }
    }

    fn has_had(&self, domains: &BTreeSet<String>) -> bool {
        self.domains.iter().chain(&self.former).any(|it| domains.contains(it))
    }

    /// Takes the restrictions of `other` about which its own files are silent.
    fn add_guards(&mut self, other: &Self) {
        for key in GUARDS.into_iter().filter(|key| is_on(&other.rules, key)) {
            if !self.declared.contains_key(key) && !is_on(&self.rules, key) {
                self.rules.insert(key.to_owned(), other.rules[key].clone());
            }
        }
    }
}

impl Access {
    /// Returns the record of an app that has only the rules of its files.
    pub fn of(project: &Project, domains: &[String]) -> Self {
        let sites = project.services.iter().map(|it| Site::new(project, it, domains));
        Self { sites: sites.collect(), ..Self::default() }
    }

    /// Whether any rule in effect is not that of the files, also of a service in a disabled profile.
    pub fn differs(&self) -> bool {
        self.sites.iter().any(|it| it.rules != it.declared)
    }

    /// Whether [`Self::of`] gives a record with the same effect, now and later.
    pub fn is_plain(&self) -> bool {
        let is_plain = |it: &Site| it.former.is_empty() && !it.is_gone && it.rules == it.declared;
        !self.has_default_login && self.sites.iter().all(is_plain)
    }

    fn present(&self) -> impl Iterator<Item = &Site> {
        self.sites.iter().filter(|it| !it.is_gone)
    }

    fn named(&self, service: &str) -> Option<&Site> {
        self.present().find(|it| it.service == service)
    }

    /// Returns the site that `new` continues under another name, if there is no doubt about it.
    fn renamed(&self, project: &Project, all: &[Site], new: &Site) -> Option<&Site> {
        let is_removed = |it: &&Site| {
            project.service(&it.service).is_none()
                && !project.disabled_services.contains(&it.service)
        };
        let removed: Vec<_> = self.present().filter(is_removed).collect();
        let added: Vec<_> = all.iter().filter(|it| self.named(&it.service).is_none()).collect();
        let likenesses: [Likeness; 3] = [
            |old, new| old.image == new.image,
            |old, new| old.image == new.image && old.ports == new.ports,
            // The name of a built image ends with that of its service.
            |old, new| {
                let [one, other] = [old, new].map(|it| it.image.strip_suffix(&it.service));
                one.is_some_and(|it| !it.is_empty()) && one == other && old.ports == new.ports
            },
        ];
        likenesses.into_iter().filter(|_| self.named(&new.service).is_none()).find_map(|is_like| {
            let mut found = removed.iter().filter(|old| is_like(old, new));
            let old = found.next().filter(|_| found.next().is_none())?;
            (added.iter().filter(|it| is_like(old, it)).count() == 1).then_some(*old)
        })
    }

    /// Gives the domains and public ports of each renamed service to its new name.
    pub fn follow_renames(&self, project: &Project, definition: &mut Definition) {
        let all = Self::of(project, &[]).sites;
        for new in &all {
            let Some(old) = self.renamed(project, &all, new) else { continue };
            // Another service with the same image would publish other data.
            if !new.mounts.is_subset(&old.mounts) {
                continue;
            }
            for text in &mut definition.domains {
                if let Some(it) = text.parse().ok().filter(|it: &Domain| it.service == old.service)
                {
                    *text = Domain { service: new.service.clone(), ..it }.to_string();
                }
            }
            let is_own = |it: &PublicPort| it.service.as_ref() == Some(&old.service);
            for text in &mut definition.public {
                if let Some(it) = text.parse().ok().filter(is_own) {
                    *text = PublicPort { service: Some(new.service.clone()), ..it }.to_string();
                }
            }
        }
    }

    /// Takes the edits in the owner's directory or repository since the app went back. Call it before
    /// [`Self::follow`], which finds none if they equal the older files, as after `git revert`.
    pub fn resubmit(&mut self, project: &Project) {
        self.take_edits(project, |_, wanted| wanted.clone());
    }

    /// Like [`Self::resubmit`] for a stored file. The owner may have edited the one that came back, so
    /// only its restrictions count.
    pub fn resubmit_stored(&mut self, project: &Project) {
        self.take_edits(project, rules::restricted);
    }

    fn take_edits(&mut self, project: &Project, select: fn(&Rules, &Rules) -> Rules) {
        for site in &mut self.sites {
            if let Some((old, service)) = site.submitted.take().zip(project.service(&site.service))
            {
                let wanted = rules::edited(&site.rules, &old, &rules::of(project, service));
                site.rules = select(&site.rules, &wanted);
            }
        }
    }

    /// Returns the record after an edit, whose result is `project` with these `domains`.
    #[must_use]
    pub fn follow(&self, project: &Project, domains: &[String]) -> Self {
        let all = Self::of(project, domains).sites;
        let mut sites = all.clone();
        for site in &mut sites {
            let renamed = self.renamed(project, &all, site);
            let same = renamed.or_else(|| self.sites.iter().find(|it| it.service == site.service));
            if let Some(old) = same {
                site.rules = rules::edited(&old.rules, &old.declared, &site.declared);
                site.former = old.former.iter().chain(&old.domains).cloned().collect();
                site.submitted.clone_from(&old.submitted);
            }
            if let Some(old) = renamed {
                site.add_guards(old);
            }
            // A domain brings its restrictions along, unless they would close other domains too.
            if same.is_none_or(|old| old.domains.is_disjoint(&site.domains)) {
                let (name, domains) = (site.service.clone(), site.domains.clone());
                let others =
                    self.sites.iter().filter(|it| it.service != name && it.has_had(&domains));
                others.for_each(|old| site.add_guards(old));
            }
            if self.has_default_login {
                site.rules.entry(LOGIN_KEY.to_owned()).or_insert_with(|| "true".to_owned());
            }
        }
        self.with(sites)
    }

    /// Returns the record for the older `project`, with today's rules. An undo passes the record of
    /// `then`, whose restrictions return too.
    #[must_use]
    pub fn returning(&self, project: &Project, domains: &[String], then: Option<&Self>) -> Self {
        let all = Self::of(project, domains).sites;
        let mut sites = all.clone();
        for site in &mut sites {
            let is_removed = |it: &&Site| project.service(&it.service).is_none();
            let today = (self.named(&site.service))
                .or_else(|| self.renamed(project, &all, site))
                .or_else(|| self.present().filter(is_removed).find(|it| it.has_had(&site.domains)))
                .or_else(|| self.sites.iter().find(|it| it.service == site.service));
            let old = then.and_then(|it| it.named(&site.service));
            let mut wanted = match (today, old) {
                (Some(today), Some(old)) => narrowed(&today.rules, &old.rules),
                (Some(only), None) | (None, Some(only)) => only.rules.clone(),
                (None, None) => site.declared.clone(),
            };
            if self.has_default_login {
                wanted.entry(LOGIN_KEY.to_owned()).or_insert_with(|| "true".to_owned());
            }
            site.rules = rules::kept(&wanted, &site.declared);
            site.submitted = today.map(|it| {
                let last = it.submitted.as_ref().unwrap_or(&it.declared);
                // A restore may bring the directory's files back too, and that is no edit.
                then.map_or_else(
                    || rules::without_new_guards(&site.declared, last),
                    |_| last.clone(),
                )
            });
            site.former = today.iter().flat_map(|it| it.former.clone()).collect();
        }
        self.with(sites)
    }

    /// Returns a record with these `sites`, and the restrictions of the services that they lack.
    fn with(&self, mut sites: Vec<Site>) -> Self {
        let served: BTreeSet<String> = sites.iter().flat_map(|it| it.domains.clone()).collect();
        let is_kept = |old: &&Site| {
            is_guarded(&old.rules) && sites.iter().all(|it| it.service != old.service)
        };
        let gone = self.sites.iter().filter(is_kept).take(MAX_REMEMBERED).map(|old| {
            let former = old.former.iter().chain(&old.domains).cloned().collect();
            Site { domains: BTreeSet::new(), former, is_gone: true, ..old.clone() }
        });
        let gone: Vec<_> = gone.collect();
        sites.extend(gone);
        for site in &mut sites {
            let (is_guarded, mut seen) = (is_guarded(&site.rules), BTreeSet::new());
            site.former.retain(|it| is_guarded && !served.contains(it) && seen.insert(it.clone()));
            site.former.drain(..site.former.len().saturating_sub(MAX_REMEMBERED));
        }
        sites.retain(|it| !it.is_gone || !it.former.is_empty() || it.rules != it.declared);
        Self { sites, has_default_login: self.has_default_login, is_forgotten: false }
    }

    /// Takes all rules but those of ports from `other`.
    pub fn take_routes(&mut self, other: &Self) {
        for site in &mut self.sites {
            let Some(old) = other.named(&site.service) else { continue };
            site.rules.retain(|key, _| rules::is_port(key));
            site.rules.extend(old.rules.clone().into_iter().filter(|it| !rules::is_port(&it.0)));
        }
    }

    /// Turns a login on or off. Returns false if there is no such service.
    pub fn switch(&mut self, project: &Project, Login { service, is_on }: &Login) -> bool {
        if service.is_none() {
            self.has_default_login = *is_on;
        }
        let mut is_found = service.is_none();
        for site in self.sites.iter_mut().filter(|it| !it.is_gone) {
            let is_declared = site.declared.contains_key(LOGIN_KEY);
            if service.as_ref().map_or(is_declared, |name| *name != site.service) {
                continue;
            }
            is_found = true;
            let names = |key| site.declared.get(key).filter(|it| *it != "false").cloned();
            if !is_on {
                site.rules.remove(LOGIN_LABEL);
                site.rules.remove(LOGIN_KEY);
                // Without the key, it would get the default or the login of a service in its network.
                let may_inherit = self.has_default_login
                    || network::guests(project, &site.service).next().is_some();
                site.rules.extend(
                    (is_declared || may_inherit)
                        .then(|| (LOGIN_KEY.to_owned(), "false".to_owned())),
                );
            } else if let Some(label) = names(LOGIN_LABEL) {
                site.rules.insert(LOGIN_LABEL.to_owned(), label);
            } else if !is_on_in(&site.rules) {
                // The files may name policies, and the switch must not admit more people.
                let value = names(LOGIN_KEY).unwrap_or_else(|| "true".to_owned());
                site.rules.insert(LOGIN_KEY.to_owned(), value);
            }
        }
        is_found
    }

    /// Gives the files the last word on each login that they declare.
    pub fn reset_logins(&mut self) {
        for site in &mut self.sites {
            site.rules
                .extend(site.declared.get(LOGIN_KEY).map(|it| (LOGIN_KEY.into(), it.clone())));
        }
    }

    /// Gives the services of `project` the rules in effect. The record must be that of `project`.
    pub fn apply(&self, project: &mut Project) {
        let inherits = project.extensions.contains_key(LOGIN_KEY);
        for service in &mut project.services {
            if let Some(site) = self.named(&service.name) {
                rules::apply(service, &site.declared, &site.rules, inherits);
            }
        }
    }

    /// Returns a note for each service whose files lack a route, or have a rule that is not in effect.
    pub fn notes(&self) -> Vec<String> {
        let note = |site: &Site| {
            let mut keys = rules::differences(&site.declared, &site.rules);
            let is_extra =
                |key: &&&String| rules::is_rule(key) && !site.declared.contains_key(**key);
            if let Some(key) = keys.iter().find(is_extra) {
                return Some(format!(
                    "`{}` keeps the route `{key}`, which its file lacks; an undo with -old-access removes it",
                    site.service
                ));
            }
            keys.retain(|key| site.declared.contains_key(*key));
            let (first, more) = (keys.first()?, if keys.len() > 1 { " and more" } else { "" });
            Some(format!(
                "`{}` keeps its access settings, and not its file's `{first}`{more}, until you edit those",
                site.service
            ))
        };
        self.present().filter_map(note).collect()
    }
}

fn is_on_in(rules: &Rules) -> bool {
    is_on(rules, LOGIN_KEY) || is_on(rules, LOGIN_LABEL)
}
