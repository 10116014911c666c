//! Splits a long list into pages, selected by the query field `page`.

use maud::{Markup, html};

use crate::context::Context;

const ROWS_PER_PAGE: usize = 50;

/// Returns the rows of the requested page, and the links to the others.
pub(crate) fn paginate<'a, T>(cx: &Context, rows: &'a [T]) -> (&'a [T], Markup) {
    let pages = rows.len().div_ceil(ROWS_PER_PAGE).max(1);
    let page = cx.query.get("page").parse().unwrap_or(1_usize).clamp(1, pages);
    let (start, end) = ((page - 1) * ROWS_PER_PAGE, rows.len().min(page * ROWS_PER_PAGE));
    let link = |label: &str, to: usize| {
        html! {
            @if (1..=pages).contains(&to) {
                a.button.small href=(cx.url_with(&[("page", &to.to_string())])) data-filter { (label) }
            } @else {
                button.button.small type="button" disabled { (label) }
            }
        }
    };
    let links = html! {
        @if pages > 1 {
            .pager {
                span { (start + 1) "–" (end) " of " (rows.len()) }
                .buttons { (link("Previous", page - 1)) (link("Next", page + 1)) }
            }
        }
    };
    (&rows[start..end], links)
}
