//! Decides which namespace owns each host name and each TCP entry point, and keeps the rules of
//! other namespaces from matching them.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use super::Claim;
use super::candidate::Candidate;
use super::variant::Variant;
use crate::allowance::charge;
use crate::external;
use crate::rule::{Rule, covers, join};
use crate::settings::Settings;

/// The owners of all names. The web UI belongs to the empty namespace.
#[derive(Debug, Default)]
pub(super) struct Claims {
    list: Vec<Claim>,
    /// Positions in `list`.
    by_host: BTreeMap<String, usize>,
}

/// Returns the names that a route claims. A UDP or plain TCP route claims `@ENTRY_POINT`.
fn wanted(candidate: &Candidate<'_>) -> Vec<String> {
    let hosts = candidate.rule.iter().flat_map(Rule::named_hosts).map(str::to_owned);
    let ports = candidate.entry.plain.iter().filter(|_| candidate.router.kind.is_transport());
    hosts.chain(ports.map(|name| format!("@{name}"))).collect()
}

impl Claims {
    /// Keeps the `previous` claims that are still in use, and grants new ones oldest first.
    pub(super) fn settle(
        settings: &Settings,
        previous: &[Claim],
        candidates: &[Candidate<'_>],
        variants: &[Variant<'_>],
    ) -> Self {
        let mut claims = Self::default();
        if let Some(ui) = &settings.ui {
            claims.insert(&ui.host, "", "");
        }
        let mut requests: Vec<_> = candidates.iter().map(|it| (it, wanted(it))).collect();
        requests.sort_by_key(|(it, _)| it.variant.oldest);
        let configured = requests.iter().filter(|it| it.0.namespace() == external::NAMESPACE);
        for host in configured.flat_map(|it| &it.1) {
            claims.insert(host, external::NAMESPACE, "");
        }
        let mut users: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
        for (candidate, hosts) in &requests {
            for host in hosts {
                let key = (candidate.namespace(), host.as_str());
                users.entry(key).or_default().push(candidate.job());
            }
        }
        for claim in previous {
            let jobs = users.get(&(claim.namespace.as_str(), claim.host.as_str()));
            let jobs = jobs.map(Vec::as_slice).unwrap_or_default();
            let is_kept = jobs.contains(&claim.job.as_str())
                || jobs.is_empty() && may_still_use(claim, variants);
            let job = if is_kept { Some(claim.job.as_str()) } else { jobs.first().copied() };
            if let Some(job) = job {
                claims.insert(&claim.host, &claim.namespace, job);
            }
        }
        for (candidate, hosts) in requests.iter().filter(|it| !it.0.variant.source.is_stopped) {
            for host in hosts {
                if claims.owner(host).is_none_or(|it| it.namespace == candidate.namespace()) {
                    claims.insert(host, candidate.namespace(), candidate.job());
                }
            }
        }
        claims
    }

    fn insert(&mut self, host: &str, namespace: &str, job: &str) {
        if !self.by_host.contains_key(host) {
            self.by_host.insert(host.to_owned(), self.list.len());
            let (host, namespace, job) = (host.to_owned(), namespace.to_owned(), job.to_owned());
            self.list.push(Claim { host, namespace, job });
        }
    }

    /// Returns the claim of `host` itself, or else that of its wildcard.
    pub(super) fn owner(&self, host: &str) -> Option<&Claim> {
        let wildcard = || self.by_host.get(&format!("*.{}", host.split_once('.')?.1));
        self.list.get(*self.by_host.get(host).or_else(wildcard)?)
    }

    pub(super) fn is_foreign(&self, host: &str, namespace: &str) -> bool {
        self.owner(host).is_some_and(|claim| claim.namespace != namespace)
    }

    /// Removes from a route everything that belongs to another namespace. Returns `None` once the
    /// job's allowance is spent.
    pub(super) fn restrict(&self, candidate: &mut Candidate<'_>) -> Option<()> {
        let namespace = candidate.namespace();
        let mut refusals = Vec::new();
        if candidate.router.kind.is_transport() {
            for list in [&mut candidate.entry.plain, &mut candidate.entry.secure] {
                let taken = list.extract_if(.., |it| self.is_foreign(&format!("@{it}"), namespace));
                refusals.extend(
                    taken.map(|it| format!("another namespace uses the entry point {it:?}")),
                );
            }
        }
        let Some(rule) = candidate.rule.take() else { return Some(()) };
        let foreign = rule.named_hosts().into_iter().filter(|it| self.is_foreign(it, namespace));
        refusals.extend(foreign.map(|host| self.refusal(host)));
        let hosts = rule.hosts();
        let is_lost = hosts
            .as_ref()
            .is_some_and(|hosts| hosts.iter().all(|host| self.is_foreign(host, namespace)))
            || candidate.router.kind.is_transport()
                && candidate.entry.plain.len() + candidate.entry.secure.len() == 0;
        if is_lost {
            candidate.refuse(refusals.join("; "));
            return Some(());
        }
        candidate.warnings.append(&mut refusals);
        let excluded = self.excluded(hosts.as_ref(), namespace)?;
        candidate.rule = Some(without(rule, excluded));
        Some(())
    }

    /// The text does not name the owner, whose namespace the reader may not be allowed to see.
    fn refusal(&self, host: &str) -> String {
        if self.owner(host).is_some_and(|claim| claim.namespace.is_empty()) {
            return format!("the name {host:?} belongs to the web UI; hint: choose another name");
        }
        if self.owner(host).is_some_and(|claim| claim.namespace == external::NAMESPACE) {
            return format!(
                "the name {host:?} belongs to a `service` in the agent's `ingress` block; hint: \
                 choose another name"
            );
        }
        format!(
            "the name {host:?} belongs to another namespace; hint: choose another name, or purge \
             the job that has it"
        )
    }

    /// Returns rules for the names of other namespaces that overlap `hosts`, which `None` all do.
    fn excluded(&self, hosts: Option<&BTreeSet<&str>>, namespace: &str) -> Option<Vec<Rule>> {
        let is_own = |host: &&str| !host.starts_with('*') && !self.is_foreign(host, namespace);
        if hosts.is_some_and(|hosts| hosts.iter().all(is_own)) {
            return Some(Vec::new());
        }
        charge(self.list.len() * hosts.map_or(1, BTreeSet::len))?;
        let (own, foreign): (Vec<&Claim>, Vec<&Claim>) = (self.list.iter())
            .filter(|claim| !claim.host.starts_with('@'))
            .partition(|claim| claim.namespace == namespace);
        let overlaps = |claim: &&Claim| {
            let overlap = |host: &&str| covers(host, &claim.host) || covers(&claim.host, host);
            hosts.is_none_or(|hosts| hosts.iter().any(overlap))
        };
        let rule = |claim: &Claim| {
            let own = if claim.host.starts_with('*') { own.as_slice() } else { &[] };
            charge(own.len())?;
            let inside = own.iter().filter(|it| covers(&claim.host, &it.host));
            let inside = inside.map(|it| Rule::Host(it.host.clone())).collect();
            Some(without(Rule::Host(claim.host.clone()), inside))
        };
        foreign.into_iter().filter(overlaps).map(rule).collect()
    }

    /// Returns the claims of jobs, oldest first.
    pub(super) fn into_list(mut self) -> Vec<Claim> {
        self.list.retain(|claim| !["", external::NAMESPACE].contains(&claim.namespace.as_str()));
        self.list
    }
}

/// Whether the claim's job has a service whose names are unknown, as before it has instances.
fn may_still_use(claim: &Claim, variants: &[Variant<'_>]) -> bool {
    let of_job = || {
        variants
            .iter()
            .filter(|it| it.source.namespace == claim.namespace && it.source.job == claim.job)
    };
    of_job().any(|block| {
        block.is_omitted
            || block.source.tags.iter().any(|tag| block.is_unresolved(tag))
                && !of_job().any(|it| it.is_same_service(block) && !it.instances.is_empty())
    })
}

/// Returns a rule that matches like `rule`, unless one of `excluded` matches.
pub(super) fn without(rule: Rule, excluded: Vec<Rule>) -> Rule {
    if excluded.is_empty() {
        return rule;
    }
    Rule::And(vec![rule, Rule::Not(Box::new(join(excluded, Rule::Or)))])
}
