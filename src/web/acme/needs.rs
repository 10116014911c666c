//! Decides which certificates the routes need.
//!
//! A CA publishes every name that it certifies. A name that relies on a wildcard therefore waits
//! for the retries of a failed order, unless it has been published before.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_routes::acme_settings::{AcmeSettings, ChallengeKind};
use stead_routes::routes::{Claim, WantedName};

use crate::names;
use crate::stored::{Failure, Stored};

/// Everything that the manager's decisions depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inputs {
    /// The leader's settings.
    pub settings: AcmeSettings,
    /// The names of the routes.
    pub wanted: Vec<WantedName>,
    /// The owners of all host names.
    pub claims: Vec<Claim>,
    /// The stored records.
    pub stored: Stored,
}

/// A certificate to keep current.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Need {
    pub(crate) name: String,
    /// Empty for a name from the agent's configuration.
    pub(crate) namespace: String,
    pub(crate) job: String,
    /// The reason why no order is allowed.
    pub(crate) refusal: Option<Failure>,
}

impl Need {
    pub(crate) fn owner(&self) -> Option<&str> {
        Some(self.namespace.as_str()).filter(|namespace| !namespace.is_empty())
    }
}

/// Returns the certificates to keep current, by name.
pub(crate) fn needs(inputs: &Inputs, now: i64) -> BTreeMap<String, Need> {
    let mut collector = Collector { inputs, now, needs: BTreeMap::new() };
    for wanted in &inputs.wanted {
        let need = |name: &String| Need {
            name: name.clone(),
            namespace: wanted.namespace.clone(),
            job: wanted.job.clone(),
            refusal: None,
        };
        collector.add(need(&wanted.name));
        let is_ruled_out = collector.is_ruled_out(&need(&wanted.name));
        for name in &wanted.covers {
            if is_ruled_out || collector.keeps_single(name, &wanted.name) {
                collector.add(need(name));
            }
        }
    }
    collector.needs
}

struct Collector<'a> {
    inputs: &'a Inputs,
    now: i64,
    needs: BTreeMap<String, Need>,
}

impl Collector<'_> {
    fn add(&mut self, mut need: Need) {
        if !names::is_valid(&need.name) || self.has_own(&need.name) {
            return;
        }
        if let Some(wildcard) = self.shared_wildcard(&need) {
            let is_covered = wildcard == need.name || !self.keeps_single(&need.name, &wildcard);
            self.needs.insert(wildcard.clone(), Need { name: wildcard, ..Need::default() });
            if is_covered {
                return;
            }
        }
        need.refusal = self.refusal(&need);
        self.needs.entry(need.name.clone()).or_insert(need);
    }

    fn has_own(&self, name: &str) -> bool {
        let mut own = self.inputs.stored.own.values();
        own.any(|own| own.0.not_after > self.now && own.0.covers(name))
    }

    /// Returns the wildcard that the operator configured for the name's zone.
    fn shared_wildcard(&self, need: &Need) -> Option<String> {
        let settings = &self.inputs.settings;
        let zone = settings.zone_of(&need.name).filter(|zone| zone.wildcard)?;
        let is_shared = names::parent(&need.name) == Some(zone.name.as_str())
            && zone.allows(need.owner())
            && !settings.is_local(&need.name);
        is_shared.then(|| format!("*.{}", zone.name))
    }

    /// Returns whether `wildcard` has failed, and has no certificate that lasts another day.
    fn is_failing(&self, wildcard: &str) -> bool {
        let stored = &self.inputs.stored;
        stored.progress.get(wildcard).is_some_and(|it| it.failure.is_some())
            && stored.issued.get(wildcard).is_none_or(|it| it.not_after <= self.now + crate::DAY)
    }

    /// Returns whether a certificate that the CA has issued for `name` is still renewed.
    fn keeps_single(&self, name: &str, wildcard: &str) -> bool {
        let Inputs { settings, stored, .. } = self.inputs;
        let single = stored.issued.get(name);
        single.is_some_and(|it| Some(&it.directory) == settings.directory.as_ref())
            && self.is_failing(wildcard)
    }

    /// Returns whether the configuration allows no order of a wildcard from `tls.domains`. Clients
    /// reject a wildcard such as `*.lan`, so local names never rely on one.
    fn is_ruled_out(&self, wildcard: &Need) -> bool {
        let (Inputs { settings, stored, .. }, name) = (self.inputs, &wildcard.name);
        // An earlier order shows that a CNAME leads to another of the zones.
        let was_ordered = stored.issued.contains_key(name)
            || stored.progress.get(name).is_some_and(|it| it.attempts > 0);
        let delegated = settings.zones.iter().filter(|_| was_ordered);
        let mut zones = settings.zone_of(name).into_iter().chain(delegated);
        let has_provider = settings.challenges.contains(&ChallengeKind::Dns)
            && zones.any(|zone| zone.allows(wildcard.owner()));
        settings.is_local(name)
            || (self.is_failing(name) && (!has_provider || self.refusal(wildcard).is_some()))
    }

    /// Refuses a new wildcard that is valid for a name of another namespace. An existing one is
    /// still renewed, so that claiming a name cannot break another namespace's routes.
    fn refusal(&self, need: &Need) -> Option<Failure> {
        let namespace = need.owner().filter(|_| names::is_wildcard(&need.name))?;
        let Inputs { stored, claims, .. } = self.inputs;
        let previous = stored.progress.get(&need.name).filter(|it| it.namespace == namespace);
        let is_renewal = previous.is_some() && stored.issued.contains_key(&need.name);
        let is_foreign = |claim: &Claim| {
            !["", namespace].contains(&claim.namespace.as_str())
                && names::covers(&need.name, &claim.host)
        };
        (!is_renewal && claims.iter().any(is_foreign)).then(|| {
            Failure::new(
                "the wildcard covers a name that another namespace owns",
                "list the host names instead, or set `wildcard = true` in the zone's `dns` block",
            )
        })
    }
}
