//! Derives the event stream of one request from successive lists of containers.
//!
//! Each container carries its recent events, so a restart between two lists is not missed, and
//! `since` needs no buffer. Health changes and removals are found by comparing the lists.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_sys::sort::Order as _;

use crate::error::ApiError;
use crate::filters::Filters;
use crate::query::{Query, seconds};
use crate::resources::has_image;
use crate::types::{Action, Container, Event, Health, Spec, State};

/// Those after `type` select other objects than containers.
const FILTERS: &str = "container event image label scope type config daemon network node plugin secret service volume";

/// State of one event stream.
#[derive(Debug)]
pub(crate) struct Subscription {
    filters: Filters,
    since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// The previous list, by ID. `None` before the first.
    known: Option<BTreeMap<String, Container>>,
}

impl Subscription {
    pub(crate) fn parse(query: &Query) -> Result<Self, ApiError> {
        let (since, until) = (query.time("since")?, query.time("until")?);
        Ok(Self { filters: Filters::parse(query, FILTERS)?, since, until, known: None })
    }

    /// Returns the events since the previous call, oldest first. The first call returns past events
    /// only if the request has `since` or `until`.
    pub(crate) fn update(&mut self, containers: Vec<Container>, now: Timestamp) -> Vec<Value> {
        let shows_history = self.known.is_some() || self.since.is_some() || self.until.is_some();
        let (is_first, mut known) = (self.known.is_none(), self.known.take().unwrap_or_default());
        // Each event with the time by which it is sorted.
        let mut found: Vec<(Timestamp, Event, &Spec)> = Vec::new();
        for container in containers.iter().filter(|_| shows_history) {
            let before = known.remove(&container.spec.id);
            // A short task can exit before its start is recorded, but its events keep their order.
            let mut latest = Timestamp::NEVER;
            for event in &container.events {
                latest = latest.max(event.time);
                if before.as_ref().is_none_or(|before| !before.events.contains(event)) {
                    found.push((latest, *event, &container.spec));
                }
            }
            let has_changed = !is_first && before.and_then(|it| it.health) != container.health;
            if let Some(health) =
                container.health.filter(|it| has_changed && *it != Health::Starting)
            {
                let event = Event { time: now, action: Action::HealthStatus(health) };
                found.push((now, event, &container.spec));
            }
        }
        for removed in known.values() {
            // Proxies drop a backend at `die`, and ignore `destroy`.
            let exit = [Action::Die(0), Action::Stop]
                .into_iter()
                .filter(|_| removed.state == State::Running);
            let events = exit.chain([Action::Destroy]).map(|action| Event { time: now, action });
            found.extend(events.map(|event| (now, event, &*removed.spec)));
        }
        found.order_by_key(|(time, ..)| *time);
        let shown = found.into_iter().filter(|(_, event, spec)| self.passes(*event, spec));
        let messages = shown.map(|(_, event, spec)| encode(event, spec)).collect();
        self.known = Some(containers.into_iter().map(|one| (one.spec.id.clone(), one)).collect());
        messages
    }

    fn passes(&self, event: Event, spec: &Spec) -> bool {
        let (filters, action) = (&self.filters, name(event.action));
        let is_image = |name: &str| {
            has_image(spec, name) || spec.image_name.rsplit_once(':').is_some_and(|it| it.0 == name)
        };
        self.since.is_none_or(|since| event.time >= since)
            && self.until.is_none_or(|until| event.time <= until)
            && filters.allows("type", "container")
            && filters.allows("scope", "local")
            && filters.any("event", |name| name == action || action.split(':').next() == Some(name))
            && filters.any("container", |it| spec.id.starts_with(it) || spec.name.starts_with(it))
            && filters.any("image", is_image)
            && filters.allows_labels(&spec.labels)
            && FILTERS.split(' ').skip(6).all(|other| filters.values(other).is_empty())
    }
}

fn name(action: Action) -> &'static str {
    match action {
        Action::Create => "create",
        Action::Start => "start",
        Action::Kill => "kill",
        Action::Oom => "oom",
        Action::Die(_) => "die",
        Action::Stop => "stop",
        Action::Destroy => "destroy",
        Action::HealthStatus(Health::Healthy) => "health_status: healthy",
        Action::HealthStatus(Health::Starting) => "health_status: starting",
        Action::HealthStatus(Health::Unhealthy) => "health_status: unhealthy",
    }
}

fn encode(event: Event, spec: &Spec) -> Value {
    let mut attributes = spec.labels.clone();
    attributes.insert("image".to_owned(), spec.image_name.clone());
    attributes.insert("name".to_owned(), spec.name.clone());
    if let Action::Die(code) = event.action {
        attributes.insert("exitCode".to_owned(), code.to_string());
    }
    let action = name(event.action);
    json!({
        "Type": "container", "Action": action, "Actor": { "ID": spec.id, "Attributes": attributes },
        "scope": "local", "time": seconds(event.time), "timeNano": event.time.0,
        "status": action, "id": spec.id, "from": spec.image_name,
    })
}
