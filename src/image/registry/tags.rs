//! Lists the tags of a repository, and resolves a tag without pulling.

use reqwest::Url;
use reqwest::header::LINK;
use serde::Deserialize;

use super::auth::{Fetch, RepositoryClient};
use super::download::RemoteImage;
use super::error::RegistryError;
use super::retry::{Backoff, Failure};
use crate::digest::Digest;
use crate::reference::is_tag;

const FIRST_PAGE: &str = "n=1000";
const MAX_PAGES: usize = 100;
/// Maximum size of all pages together.
const MAX_LIST_BYTES: u64 = 8 << 20;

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

    /// Returns the valid tags of the repository.
    pub(crate) async fn tags(&self) -> Result<Vec<String>, RegistryError> {
        let mut backoff = Backoff::default();
        loop {
            let (position, source) = self.source();
            match list(source).await {
                Ok(tags) => return Ok(tags),
                Err(failure) => self.recover(position, failure, &mut backoff).await?,
            }
        }
    }
}

async fn list(source: &RepositoryClient) -> Result<Vec<String>, Failure> {
    let (mut tags, mut query, mut size) = (Vec::new(), FIRST_PAGE.to_owned(), 0);
    for _ in 0..MAX_PAGES {
        let path = format!("tags/list?{query}");
        let response = source.request(&path, Fetch::get("application/json")).await?;
        let link = response.headers().get(LINK).and_then(|link| link.to_str().ok());
        let next = link.and_then(|link| next_query(response.url(), link));
        let bytes = source.bytes(response, "tag list", MAX_LIST_BYTES).await?;
        size += bytes.len() as u64;
        if size > MAX_LIST_BYTES {
            break;
        }
        let page: Page = serde_json::from_slice(&bytes)
            .map_err(|_| source.invalid_response("the tag list is not valid JSON"))?;
        tags.extend(page.tags.into_iter().flatten().filter(|tag| is_tag(tag)));
        match next {
            Some(next) if next != query => query = next,
            Some(_) | None => return Ok(tags),
        }
    }
    Err(source.invalid_response("the tag list has more than 100 pages or 8 MiB"))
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
