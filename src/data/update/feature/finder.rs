//! Finds the newest image that a task follows, on the task's node.
//!
//! Tags and index digests alone mislead: an index changes with the build for any platform, and a
//! high tag can belong to an abandoned numbering. So each candidate's image config is read, once.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stead_feature::fail;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_image::{Build, Digest, ImageError, Platform, Reference, Request, Store};
use stead_sys::error::{Error, ErrorKind};

use super::node::{Found, Query, Urgency, failed, registry_name};
use super::tag_lists::TagLists;
use crate::range::RangeState;
use crate::spec::ImageName;
use crate::version::{self, Follow};

/// Time for a tag list that the task follows.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(65);
/// Time for finding the newest tag, on which no update depends.
const HINT_TIMEOUT: Duration = Duration::from_secs(10);
/// A higher tag is ignored if it was built this many seconds before a lower one. The margin covers
/// the maintenance releases of an older series.
const MAX_BUILD_LAG: i64 = 180 * 86_400;
/// Reproducible builds declare a time before this one, the start of 2013.
const FIRST_BUILD_TIME: i64 = 1_356_998_400;
/// Maximum number of tags that one search inspects.
const MAX_CANDIDATES: usize = 24;
/// A full cache of builds is cleared.
const MAX_BUILDS: usize = 1_024;

/// The builds, by digest and platform.
type Builds = HashMap<(Digest, String), Option<Build>>;

/// A node's cache of the registries' responses.
#[derive(Debug, Default)]
pub(super) struct Cache {
    lists: TagLists,
    /// Never held across an await.
    builds: Mutex<Builds>,
}

impl Cache {
    fn builds(&self) -> MutexGuard<'_, Builds> {
        self.builds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One check of a task's image.
pub(super) struct Finder<'a> {
    pub store: &'a Store,
    pub cache: &'a Cache,
    /// The task's pull.
    pub request: &'a Request,
    pub name: ImageName<'a>,
    /// ID of the image that the task runs.
    pub running: Option<Digest>,
}

impl Finder<'_> {
    pub(super) async fn find(&self, follow: &Follow, query: &Query) -> NodeApiResult<Found> {
        // Only the next build replaces a built image.
        let own = self.running.or_else(|| self.store.find(self.request).map(|image| image.id));
        if own.is_some_and(|id| self.store.is_built(&id)) {
            return Ok(Found {
                tag: self.name.tag.to_owned(),
                is_current: true,
                range: Some(RangeState::Open),
                ..Found::default()
            });
        }
        let (tags, list_error) = self.followed_tags(follow, query).await?;
        let tag = self.highest(self.name.tag, &tags, follow).await?.unwrap_or(self.name.tag);
        let digest = self.resolve(tag, "").await?;
        let stored = self.store.stored_digest(self.request);
        let stored = stored.filter(|(id, _)| self.running.is_none_or(|running| running == *id));
        let running = self.name.digest.parse().ok().or_else(|| stored.map(|(_, digest)| digest));
        // The tag may have moved on the node since the task started.
        let running = running.or_else(|| self.store.digest_of(self.request, &self.running?));
        let mut found = Found {
            running: running.map(|digest| digest.to_string()).unwrap_or_default(),
            tag: tag.to_owned(),
            digest: digest.to_string(),
            is_current: running == Some(digest),
            ..Found::default()
        };
        if !found.is_current {
            let id = self.build(digest).await?.filter(|it| self.can_run(it)).map(|it| it.id);
            let own = match (self.running_id(), running) {
                (None, Some(digest)) => self.build(digest).await.ok().flatten().map(|it| it.id),
                (own, _) => own,
            };
            found.is_current = id.is_none() || (tag == self.name.tag && id == own);
            // A loaded image has no digest, but its ID shows that it is the registry's.
            if running.is_none() && id.is_some() && found.is_current {
                found.running.clone_from(&found.digest);
            }
            found.image_id = id.map(|id| id.to_string()).unwrap_or_default();
        }
        // A mirror can prove that a newer version exists, but not that none does.
        let has_nothing_newer = found.is_current || (running.is_none() && tag == self.name.tag);
        if let Some(error) = list_error.filter(|_| has_nothing_newer) {
            return Err(error);
        }
        for (tag, digest) in query.known.iter().filter(|(_, it)| *it != found.digest) {
            let by_tag = optional(self.resolve(tag, "").await)?;
            if by_tag.is_none() || optional(self.resolve(tag, digest).await)?.is_none() {
                found.withdrawn.push(digest.clone());
            }
        }
        let beyond = self.beyond_range(&mut found, digest, &tags, follow, query.urgency);
        // No update depends on these fields.
        drop(tokio::time::timeout(HINT_TIMEOUT, beyond).await);
        Ok(found)
    }

    /// Returns the higher tags, if the task follows any. With an error, they are from a mirror.
    async fn followed_tags(
        &self,
        follow: &Follow,
        query: &Query,
    ) -> NodeApiResult<(Vec<String>, Option<NodeApiError>)> {
        if *follow == Follow::Digest {
            return Ok((Vec::new(), None));
        }
        let listed = if query.is_initial {
            let name = registry_name(&self.name.with(self.name.tag, ""))?;
            self.cache.lists.above_soon(self.store, &name, &self.request.auth).await
        } else {
            self.list(query.urgency == Urgency::Scheduled).await
        };
        let error = match listed {
            Ok(tags) => return Ok((tags, None)),
            Err(error) => error,
        };
        let keep = |tag: &str| version::is_newer(tag, self.name.tag);
        match self.store.mirrored_tags(&registry_name(self.name.repository)?, &keep).await {
            Some(tags) => Ok((tags, Some(error))),
            None => Err(error),
        }
    }

    async fn list(&self, may_reuse: bool) -> NodeApiResult<Vec<String>> {
        if !version::is_version(self.name.tag) {
            return Ok(Vec::new());
        }
        let name = registry_name(&self.name.with(self.name.tag, ""))?;
        self.cache.lists.above(self.store, &name, &self.request.auth, may_reuse, LIST_TIMEOUT).await
    }

    /// Adds the highest tags above that of `found`, and the state of the range whose last
    /// image is `digest`. Only [`Urgency::Requested`] lists tags for this alone.
    async fn beyond_range(
        &self,
        found: &mut Found,
        digest: Digest,
        followed: &[String],
        follow: &Follow,
        urgency: Urgency,
    ) -> NodeApiResult<()> {
        let (tag, now) = (found.tag.as_str(), stead_feature::now());
        let tags = if *follow != Follow::Digest || !version::is_version(tag) {
            followed.to_vec()
        } else if urgency == Urgency::Requested {
            self.list(true).await?
        } else {
            let built = self.build(digest).await?.as_ref().and_then(build_time);
            found.range = Some(RangeState::unlisted(built, now));
            return Ok(());
        };
        let Some(newest) = self.highest(tag, &tags, &Follow::Major).await? else {
            found.range = Some(RangeState::Open);
            return Ok(());
        };
        let builds = [self.build(digest).await?, self.build_of(newest).await?];
        let [own, higher] = builds.map(|it| it.as_ref().and_then(build_time));
        found.range = Some(RangeState::listed(own, higher, now));
        newest.clone_into(&mut found.newest_tag);
        if version::numbers_of(newest).first() != version::numbers_of(tag).first() {
            let minor = self.highest(tag, &tags, &Follow::Minor).await?;
            minor.unwrap_or_default().clone_into(&mut found.minor_tag);
        }
        Ok(())
    }

    /// Returns the highest tag above `from` that has a recent image for the task's platform.
    async fn highest<'t>(
        &self,
        from: &str,
        tags: &'t [String],
        follow: &Follow,
    ) -> NodeApiResult<Option<&'t str>> {
        let mut candidates = version::successors(from, tags, follow);
        if candidates.is_empty() {
            return Ok(None);
        }
        let mut latest = 0;
        for tag in [from, version::newest(from, tags, &Follow::Minor).unwrap_or(from)] {
            let created = self.build_of(tag).await?.as_ref().and_then(build_time);
            latest = latest.max(created.unwrap_or_default());
        }
        for _ in 0..MAX_CANDIDATES {
            let Some(&tag) = candidates.first() else { return Ok(None) };
            match self.build_of(tag).await? {
                Some(build) if build_time(&build).is_some_and(|it| it + MAX_BUILD_LAG < latest) => {
                    candidates.retain(|other| !is_same_series(other, tag));
                }
                Some(build) if self.can_run(&build) => return Ok(Some(tag)),
                Some(_) | None => candidates.retain(|other| *other != tag),
            }
        }
        let text =
            format!("the {MAX_CANDIDATES} highest tags are old or have no image for this platform");
        let hint = "set `stead_auto_update` to a range that excludes them";
        Err(Error::invalid(text).hint(hint).into())
    }

    fn running_id(&self) -> Option<Digest> {
        self.running.or_else(|| self.store.stored_digest(self.request).map(|(id, _)| id))
    }

    /// Whether a build has the architecture of the node or of the running image. A new index may
    /// have its 32-bit image hours before the others.
    fn can_run(&self, build: &Build) -> bool {
        build.foreign_architecture.as_ref().is_none_or(|architecture| {
            let running = self.running_id().and_then(|id| self.store.get(&Reference::Id(id)));
            running.is_none_or(|image| image.config.architecture == *architecture)
        })
    }

    async fn resolve(&self, tag: &str, digest: &str) -> NodeApiResult<Digest> {
        let name = registry_name(&self.name.with(tag, digest))?;
        self.store.remote_digest(&name, &self.request.auth).await.map_err(|cause| failed(&cause))
    }

    /// Returns `None` if the tag does not exist, or has no image for the platform.
    async fn build_of(&self, tag: &str) -> NodeApiResult<Option<Build>> {
        let Some(digest) = optional(self.resolve(tag, "").await)? else { return Ok(None) };
        optional(self.build(digest).await).map(Option::flatten)
    }

    async fn build(&self, digest: Digest) -> NodeApiResult<Option<Build>> {
        let platform = self.request.platform.clone().unwrap_or_else(Platform::host);
        let key = (digest, platform.to_string());
        if let Some(build) = self.cache.builds().get(&key) {
            return Ok(build.clone());
        }
        let name = registry_name(&format!("{}@{digest}", self.name.repository))?;
        let build = match self.store.remote_build(&name, &self.request.auth, &platform).await {
            Ok(build) => build,
            // A repository can also hold charts, and images in an obsolete format.
            Err(cause @ ImageError::Manifest { .. }) => {
                return Err(fail(ErrorKind::NotFound, failed(&cause).text));
            }
            Err(cause) => return Err(failed(&cause)),
        };
        let mut builds = self.cache.builds();
        if builds.len() >= MAX_BUILDS {
            builds.clear();
        }
        builds.insert(key, build.clone());
        Ok(build)
    }
}

fn build_time(build: &Build) -> Option<i64> {
    build.created.filter(|time| *time >= FIRST_BUILD_TIME)
}

/// Whether two tags have the same first two numbers.
fn is_same_series(tag: &str, other: &str) -> bool {
    version::numbers_of(tag).iter().take(2).eq(version::numbers_of(other).iter().take(2))
}

fn optional<T>(result: NodeApiResult<T>) -> NodeApiResult<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
