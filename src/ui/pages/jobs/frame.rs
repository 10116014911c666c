//! The header and the tabs that all pages of a job share.

use stead_view::Job;

use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Section, Tab, status};
use crate::link;

/// Reads the job in the route's first wildcard, and returns it with a page that lacks only the
/// body. `tab` is the label of the selected tab. Needs only `read-job`.
pub(crate) async fn frame(cx: &Context, tab: &'static str) -> Result<(Job, Page)> {
    let (namespace, id) = cx.namespaced();
    let job: Job = cx.api.get(&link::job_api(namespace, id, "")).await?;
    let url = link::job(&job.namespace, &job.id);
    let tabs = vec![Tab::new("Overview", &url), Tab::new("Logs", format!("{url}/logs"))];
    let page = Page::new(Section::JOBS, &job.id).badges(status(&job.status)).tabs(tabs, tab);
    Ok((job, page))
}
