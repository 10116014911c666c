//! Serves native tasks from the node's feed: their certificates, the intentions and the instances.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use stead_client::connect_native::NativeTask;
use stead_consul::api::connect::{Endpoint, Pending, Session, Verdict};
use stead_feature::now;
use stead_model::{AllocId, Index, Nanos, Timestamp};
use tokio::sync::watch;
use tokio::time::timeout;

use super::Node;
use super::leaf::{Leaf, State};
use crate::catalog::{Destination, Feed, Instance};
use crate::identity::{self, ServiceId};
use crate::intentions;

/// Time for which a request waits for the first feed or certificate.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a list of instances comes from the node's feed instead of the leader.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// The certificates that native tasks have requested, by allocation and service. The lock is never
/// held across an await.
#[derive(Debug, Default)]
pub(super) struct Leaves(Mutex<BTreeMap<(AllocId, String), Leaf>>);

impl Leaves {
    pub(super) fn retain(&self, keep: impl Fn(&AllocId) -> bool) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|(alloc, _), _| keep(alloc));
    }
}

struct TaskSession {
    node: Arc<Node>,
    task: NativeTask,
}

impl Node {
    pub(in crate::feature) fn session(self: &Arc<Self>, token: &str) -> Option<Box<dyn Session>> {
        let task = self.cx.node.as_ref()?.native_task(token)?;
        Some(Box::new(TaskSession { node: Arc::clone(self), task }))
    }
}

/// Returns an index that changes with `value`. Consul's clients accept one that decreases.
fn index_of(value: &impl Hash) -> Index {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    (hasher.finish() >> 16) + 1
}

impl TaskSession {
    async fn feed(&self) -> Result<Arc<Feed>, String> {
        let mut feeds = self.node.feed.subscribe();
        drop(timeout(START_TIMEOUT, feeds.wait_for(Option::is_some)).await);
        let feed = feeds.borrow().clone();
        feed.ok_or_else(|| "the leader has not sent the Connect services yet".to_owned())
    }

    /// Subscribes to a certificate, and requests it on first use.
    fn certificate(&self, service: &str) -> Result<watch::Receiver<State>, String> {
        let (node, alloc) = (&self.node, &self.task.alloc);
        let mut leaves = node.native_leaves.0.lock().unwrap_or_else(PoisonError::into_inner);
        let allocs = node.cx.node.as_ref().map(stead_client::ClientEndpoint::native_allocs);
        if !allocs.as_ref().is_some_and(|allocs| allocs.borrow().contains_key(alloc)) {
            return Err("the allocation has stopped".to_owned());
        }
        let entry = leaves.entry((alloc.clone(), service.to_owned()));
        Ok(entry.or_insert_with(|| Leaf::request(node, alloc, service)).subscribe())
    }

    fn own_id(&self, name: &str) -> ServiceId {
        ServiceId { namespace: self.task.namespace.clone(), name: name.to_owned() }
    }

    /// Finds a service as an upstream does: in the task's namespace, in `default`, then anywhere.
    fn find<'a>(&self, feed: &'a Feed, name: &str) -> Option<&'a Destination> {
        let named = feed.base.services.iter().filter(|it| it.id.name.eq_ignore_ascii_case(name));
        named
            .min_by_key(|it| (it.id.namespace != self.task.namespace, it.id.namespace != "default"))
    }

    fn identify(&self, feed: &Feed, text: &str) -> Option<ServiceId> {
        if !identity::is_name(text) {
            return identity::of_uri(text, &feed.base.trust_domain);
        }
        let other = self.find(feed, text).filter(|_| !self.provides(text));
        Some(other.map_or_else(|| self.own_id(text), |found| found.id.clone()))
    }

    fn listed(&self, feed: &Feed, name: &str) -> Vec<Endpoint> {
        let Some(service) = self.find(feed, name) else { return Vec::new() };
        let endpoint = |instance: &Instance| Endpoint {
            alloc: instance.alloc_id.clone(),
            address: instance.address,
            is_native: feed.native.contains(&instance.address),
            datacenter: identity::datacenter(&service.id.namespace),
        };
        service.instances.iter().map(endpoint).collect()
    }
}

impl Session for TaskSession {
    fn alloc(&self) -> &AllocId {
        &self.task.alloc
    }

    fn provides(&self, service: &str) -> bool {
        self.task.services.iter().any(|own| own == service)
    }

    fn roots(&self, known: Index) -> Pending<'_, (Index, Value)> {
        Box::pin(async move {
            let mut changes = self.node.feed.subscribe();
            let mut feed = self.feed().await?;
            while index_of(&feed.base.roots) == known && changes.changed().await.is_ok() {
                feed = self.feed().await?;
            }
            let (roots, domain) = (&feed.base.roots, &feed.base.trust_domain);
            let id = |pem: &String| format!("{:012x}", index_of(pem));
            let describe = |pem: &String| {
                let is_active = roots.first() == Some(pem);
                json!({ "ID": id(pem), "Name": domain, "RootCert": pem, "Active": is_active })
            };
            let (active, all) =
                (roots.first().map(id), roots.iter().map(describe).collect::<Value>());
            Ok((
                index_of(roots),
                json!({ "ActiveRootID": active, "TrustDomain": domain, "Roots": all }),
            ))
        })
    }

    fn leaf<'a>(&'a self, service: &'a str, known: Index) -> Pending<'a, (Index, Value)> {
        Box::pin(async move {
            loop {
                let (feed, mut states) = (self.feed().await?, self.certificate(service)?);
                drop(timeout(START_TIMEOUT, states.wait_for(|it| it.credentials.is_some())).await);
                let State { for_consul, not_after, error, .. } = states.borrow_and_update().clone();
                let Some(leaf) = for_consul.filter(|_| not_after > now()) else {
                    let missing = "the leader has not signed a certificate for a native task";
                    return Err(error.unwrap_or_else(|| missing.to_owned()));
                };
                let index = index_of(&leaf.certificate);
                if index != known {
                    let uri = identity::consul_uri(&feed.base.trust_domain, &self.own_id(service));
                    let body = json!({
                        "CertPEM": leaf.certificate, "PrivateKeyPEM": leaf.key,
                        "Service": service, "ServiceURI": uri, "ValidAfter": "1970-01-01T00:00:00Z",
                        "ValidBefore": Timestamp(Nanos::from_secs(not_after).0).rfc3339(),
                        "CreateIndex": index, "ModifyIndex": index,
                    });
                    return Ok((index, body));
                }
                // After an error, the next pass gets a new certificate or ends the request.
                if states.changed().await.is_err() && self.node.tasks.stop_token().is_cancelled() {
                    return Err("the agent is shutting down".to_owned());
                }
            }
        })
    }

    fn decide<'a>(&'a self, source: &'a str, destination: &'a str) -> Pending<'a, Verdict> {
        Box::pin(async move {
            let feed = self.feed().await?;
            let ends = self.identify(&feed, source).zip(self.identify(&feed, destination));
            let Some((source, destination)) = ends else {
                let reason = "the identity is not that of a service of this cluster".to_owned();
                return Ok(Verdict { is_allowed: false, reason });
            };
            let Some(rule) = intentions::decide(&feed.base.intentions, &source, &destination)
            else {
                return Ok(Verdict { is_allowed: true, reason: "no intention matches".to_owned() });
            };
            let [from, to] = [&rule.source, &rule.destination].map(intentions::format);
            Ok(Verdict {
                is_allowed: rule.allow,
                reason: format!("the intention {from} => {to} matches"),
            })
        })
    }

    fn endpoints<'a>(
        &'a self,
        name: &'a str,
        expected: &'a [&'a str],
    ) -> Pending<'a, Vec<Endpoint>> {
        Box::pin(async move {
            let feed = self.feed().await?;
            let found = self.listed(&feed, name);
            if expected.iter().all(|alloc| found.iter().any(|it| it.alloc.as_str() == *alloc)) {
                return Ok(found);
            }
            // A client that watches the health of services would not repeat its request.
            let next = self.node.cx.next_catalog::<Feed>("connect/catalog", None);
            Ok(timeout(REFRESH_TIMEOUT, next)
                .await
                .map_or(found, |it| self.listed(&it.value, name)))
        })
    }
}
