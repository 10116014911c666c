//! Finds the tags with which a new project starts: those to which `job upgrade` would move it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, try_join_all};
use stead_compose::Project;
use stead_compose::project::Service;
use stead_feature::{Context, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{AllocId, Node, NodeStatus};
use stead_sys::error::ErrorKind;

use super::node::{self, Query, Source, Urgency};
use crate::companions::publisher;
use crate::spec::{ImageName, MAX_TASKS};
use crate::version::{self, Follow};

/// Time for one check, for which a user waits. The next check continues a long tag list.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The result of [`initial_tags`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct InitialTags {
    /// The highest tag in the update range, by service.
    pub tags: BTreeMap<String, String>,
    /// The cause for each image whose range was not resolved.
    pub failures: BTreeMap<String, String>,
    /// Whether a registry serves such an image, but has failed to return the higher ones.
    pub would_pull_outdated: bool,
}

/// Resolves the update ranges of a project through the node with this ID, or else any that runs
/// containers. Fails on an agent that is no server.
pub async fn initial_tags(
    cx: &Context,
    project: &Project,
    node_id: Option<&str>,
) -> NodeApiResult<InitialTags> {
    let fits = |node: &&Arc<Node>| {
        node.status == NodeStatus::Ready
            && node_id.is_none_or(|id| node.id.as_str() == id)
            && node.drivers.get("docker").is_some_and(|it| it.healthy)
    };
    let resolver = Resolver { cx, node: cx.server()?.state().nodes().find(fits).cloned() };
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (service, tag, follow) in project.services.iter().filter_map(range_of).take(MAX_TASKS) {
        let key = (publisher(service.image.as_str()), version::numbers_of(tag));
        groups.entry(key).or_default().push((service, follow));
    }
    let pending: Vec<_> = groups.values().map(|group| resolver.resolve(group)).collect();
    let mut all = InitialTags::default();
    for found in join_all(pending).await {
        all.tags.extend(found.tags);
        all.failures.extend(found.failures);
        all.would_pull_outdated |= found.would_pull_outdated;
    }
    Ok(all)
}

/// Returns the service with its tag and range, if it follows higher tags.
fn range_of(service: &Service) -> Option<(&Service, &str, Follow)> {
    let follow = service.extensions.get("x-stead-auto-update")?.value.as_str()?.parse().ok()?;
    let name = ImageName::parse(service.image.as_str())?;
    let moves = follow != Follow::Digest && name.digest.is_empty() && version::is_version(name.tag);
    moves.then_some((service, name.tag, follow))
}

struct Resolver<'a> {
    cx: &'a Context,
    node: Option<Arc<Node>>,
}

impl Resolver<'_> {
    /// Resolves services of one publisher and version, which move together or not at all.
    async fn resolve(&self, group: &[(&Service, Follow)]) -> InitialTags {
        let mut found = InitialTags::default();
        // Concurrent, so that a host without a connection waits for the retries only once.
        let digest = Follow::Digest;
        let (newest, own) = join(self.aligned(group), self.highest(group, Some(&digest))).await;
        match newest {
            Ok(tags) => found.tags = group.iter().map(|it| it.0.name.clone()).zip(tags).collect(),
            Err(error) => {
                found.would_pull_outdated = error.kind != ErrorKind::NotFound && own.is_ok();
                for (service, _) in group {
                    found.failures.insert(service.image.as_str().to_owned(), error.text.clone());
                }
            }
        }
        found
    }

    /// Omits a release whose images are not all published yet.
    async fn aligned(&self, group: &[(&Service, Follow)]) -> NodeApiResult<Vec<String>> {
        let tags = self.highest(group, None).await?;
        let lowest = tags.iter().map(|tag| version::numbers_of(tag)).min().unwrap_or_default();
        if tags.iter().all(|tag| version::numbers_of(tag) == lowest) {
            return Ok(tags);
        }
        let numbers: Vec<String> = lowest.iter().take(3).map(u64::to_string).collect();
        let limit: Follow = format!("<={}", numbers.join(".")).parse().unwrap_or_default();
        self.highest(group, Some(&limit)).await
    }

    /// Returns each service's highest tag in `range`, or else in its own range.
    async fn highest(
        &self,
        group: &[(&Service, Follow)],
        range: Option<&Follow>,
    ) -> NodeApiResult<Vec<String>> {
        let unavailable = |text: &str| fail(ErrorKind::Unavailable, text);
        let node = self.node.as_ref().ok_or_else(|| unavailable("no node is ready"))?;
        let mut checks = Vec::new();
        for (service, own) in group {
            let platform = service.key("platform").string();
            let source = Source {
                alloc: AllocId::default(),
                task: service.name.clone(),
                image: service.image.as_str().to_owned(),
                config: platform.into_iter().map(|it| ("platform".to_owned(), it.into())).collect(),
            };
            let query =
                Query { source, urgency: Urgency::Scheduled, known: Vec::new(), is_initial: true };
            checks.push(node::check(self.cx, node, query, range.unwrap_or(own)));
        }
        let found = tokio::time::timeout(TIMEOUT, try_join_all(checks)).await;
        let found = found.map_err(|_| unavailable("the registry did not respond in time"))??;
        Ok(found.into_iter().map(|it| it.tag).collect())
    }
}
