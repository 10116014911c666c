//! Lists the tags of a repository, and resolves a tag without pulling.

use reqwest::Url;
use reqwest::header::LINK;
use serde::Deserialize;

use super::auth::{Fetch, RepositoryClient};
use super::download::RemoteImage;
use super::error::RegistryError;
use super::retry::{Backoff, Failure, Recovery};
use crate::digest::Digest;
use crate::reference::is_tag;

const FIRST_PAGE: &str = "n=1000";
/// Quay sends 100 tags a page, and repositories with a tag for each commit have over 200,000.
const MAX_PAGES: u32 = 10_000;
const MAX_PAGE_BYTES: u64 = 16 << 20;
/// Maximum size of the selected tags together.
const MAX_KEPT_BYTES: usize = 8 << 20;

/// The selected tags of the pages that were read. A listing that failed or was cancelled continues
/// at its next page.
#[derive(Debug, Clone, Default)]
pub struct TagList {
    pub tags: Vec<String>,
    /// Number of pages that were read.
    pub pages: u32,
    /// The query of the next page.
    next: Option<String>,
    kept_bytes: usize,
}

impl TagList {
    /// Returns a list that starts after `tag`, in the registry's order.
    #[doc(hidden)]
    pub fn after(tag: &str) -> Self {
        Self { next: Some(format!("{FIRST_PAGE}&last={tag}")), ..Self::default() }
    }

    /// Returns whether the last page was read.
    pub fn is_complete(&self) -> bool {
        self.pages > 0 && self.next.is_none()
    }
}

/// Selects the tags to keep.
pub type TagFilter<'a> = &'a (dyn Fn(&str) -> bool + Sync);

#[derive(Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl RemoteImage {
    /// Returns the digest that the reference resolves to. Uses GET only if HEAD returns none.
    pub(crate) async fn resolve(&self) -> Result<Digest, RegistryError> {
        match self.current_digest().await? {
            Some(digest) => Ok(digest),
            None => Ok(Digest::of(&self.manifest(None).await?.bytes)),
        }
    }

    /// Completes `list` from the registry itself. A mirror lists only the tags that it has cached.
    pub(crate) async fn list_tags(
        &self,
        list: &mut TagList,
        keep: TagFilter<'_>,
    ) -> Result<(), RegistryError> {
        let mut backoff = Backoff::default();
        while !list.is_complete() {
            match read_page(&self.registry, list, keep).await {
                Ok(()) => backoff = Backoff::default(),
                Err(failure) => {
                    // The position may be the cause.
                    if failure.recovery == Recovery::Never {
                        *list = TagList::default();
                    }
                    self.recover(self.mirrors.len(), failure, &mut backoff).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the selected tags of the first mirror that has a list.
    pub(crate) async fn mirrored_tags(&self, keep: TagFilter<'_>) -> Option<Vec<String>> {
        for mirror in &self.mirrors {
            let mut list = TagList::default();
            while read_page(mirror, &mut list, keep).await.is_ok() {
                if list.is_complete() {
                    return Some(list.tags);
                }
            }
        }
        None
    }
}

/// Adds the next page to `list`. Cancel safe.
async fn read_page(
    source: &RepositoryClient,
    list: &mut TagList,
    keep: TagFilter<'_>,
) -> Result<(), Failure> {
    if list.pages >= MAX_PAGES || list.kept_bytes > MAX_KEPT_BYTES {
        return Err(source.invalid_response("the tag list has more than 10,000 pages or 8 MiB"));
    }
    let query = list.next.as_deref().unwrap_or(FIRST_PAGE);
    let path = format!("tags/list?{query}");
    let response = source.request(&path, Fetch::get("application/json")).await?;
    let link = response.headers().get(LINK).and_then(|link| link.to_str().ok());
    let next = link.and_then(|link| next_query(response.url(), link)).filter(|it| it != query);
    let bytes = source.bytes(response, "tag list", MAX_PAGE_BYTES).await?;
    let page: Page = stead_sys::json::from_slice(&bytes)
        .map_err(|_| source.invalid_response("the tag list is not valid JSON"))?;
    for tag in page.tags.into_iter().flatten().filter(|tag| is_tag(tag) && keep(tag)) {
        list.kept_bytes += tag.len();
        list.tags.push(tag);
    }
    list.pages += 1;
    list.next = next;
    Ok(())
}

/// Returns the query of the next page in a `Link` header. Its host and path are ignored, so that
/// the request stays with the repository.
fn next_query(base: &Url, header: &str) -> Option<String> {
    let mut links = header.split('<').filter_map(|link| link.split_once('>'));
    let (target, _) = links.find(|(_, parameters)| parameters.contains("next"))?;
    base.join(target).ok()?.query().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_query_of_the_next_link_is_used() {
        let base = "https://registry.invalid/v2/app/tags/list".parse().unwrap();
        let header =
            "</a?last=0>; rel=\"prev\", <https://other.invalid/b?last=9&n=5>; rel=\"next\"";
        assert_eq!(next_query(&base, header).as_deref(), Some("last=9&n=5"));
        assert_eq!(next_query(&base, "</a?last=0>; rel=\"prev\""), None);
    }
}
