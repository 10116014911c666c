//! The tab "Settings": sleep, the way to the project's job, and Delete.

use maud::html;
use stead_api_client::v1;

use super::{actions, change, frame, sleep};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, card, card_with, open_dialog};
use crate::link;
use crate::pages::jobs::target;
use crate::pages::reach;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (view, page) = frame(cx, "Settings").await?;
    let (namespace, name) = target(cx);
    let sleep = sleep::card(cx, &view).await?;
    let may_delete = cx.api.may(cx.at(v1::stop_job)).await;
    let delete = open_dialog("delete-project", Icon::TRASH, "Delete", may_delete);
    Ok(page.body(html! {
        (sleep)
        (card("Advanced", &html! {
            ul.rows {
                li { (reach::app_link(namespace, name)) }
                @if !view.summary.is_stopped {
                    li { a href={ (link::job(namespace, name)) "/allocations" } { "Scheduling details" } }
                }
            }
        }))
        (card_with("Delete the app", &delete, &html! { p.muted { "To use it again later, stop it instead." } }))
        @if may_delete { (actions::delete_dialog(cx)) }
        (change::dialog())
    }))
}
