//! The added indexes of the catalog.

use maud::{Markup, html};
use stead_api_client::Call;
use stead_compose::calls;
use stead_compose::catalog::{IndexSource, IndexStatus};

use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, card_with, code, dialog, field, format, notice, open_dialog,
};
use crate::response::Outcome;

const DOKPLOY_URL: &str = "https://templates.dokploy.com";

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let all = cx.api.call(calls::indexes()).await?;
    let fields = html! {
        (field("Name", &html! { input name="name" required maxlength="64" autocomplete="off" autocapitalize="off"; }, ""))
        (field("URL", &html! { input type="url" name="url" required maxlength="2048" autocomplete="off"; },
            "A web address, or a git repository that ends in .git, in the format of stead or of Dokploy."))
        (field("Branch", &html! { input name="branch" maxlength="255" autocomplete="off" autocapitalize="off"; }, "Optional, for a repository."))
        p.cluster-busy role="status" { "Downloading…" }
    };
    let actions = html! {
        (open_dialog("add-index", Icon::PLUS, "Add an index", true))
        (dialog("add-index", "Add an index", &fields, &Action::new("Add", "/ui/catalog/add-index")))
    };
    let dokploy = Action::new("Add these templates", "/ui/catalog/add-index")
        .field("name", "dokploy")
        .field("url", DOKPLOY_URL);
    let subtitle = html! { span { "An index adds apps to the catalog. You review what an app asks for before it is installed." } };
    Ok(Page::new(Section::CATALOG, "Indexes").subtitle(subtitle).actions(actions).body(html! {
        @for index in &all { (card(cx, index)) }
        @if all.iter().all(|index| index.name != "dokploy" && index.source.url != DOKPLOY_URL) {
            (card_with("Dokploy's templates", &html! { (dokploy.small()) }, &html! {
                p { "About 500 apps, written by Dokploy's community and not checked by stead." }
                p.mono.muted { (DOKPLOY_URL) }
            }))
        }
    }))
}

fn card(cx: &Context, index: &IndexStatus) -> Markup {
    let action =
        |label: &str, url: &str| Action::new(label, url).small().field("name", &index.name);
    let buttons = html! {
        (action("Refresh", "/ui/catalog/refresh-index"))
        (action("Remove", "/ui/catalog/remove-index").destructive(format!("Remove “{}”?", index.name), "Its installed apps keep running."))
    };
    card_with(
        &index.name,
        &buttons,
        &html! {
            p.mono.muted.prewrap { (index.source.url) " " (index.source.branch) }
            @if index.fetched > 0 {
                p { (format::count(index.apps, "app")) ", downloaded " (format::ago(index.fetched.saturating_mul(1_000_000_000), cx.now)) }
            }
            @if !index.error.is_empty() {
                (notice(Tone::Warning, "Not up to date", &html! { p { (format::capitalize(&format::truncate(&index.error, 600))) } }))
            }
            @if !index.skipped.is_empty() {
                details { summary { "Invalid entries: " (index.skipped.len()) } (code(&index.skipped.join("\n"))) }
            }
        },
    )
}

async fn download(cx: &Context, call: Call<IndexStatus>) -> Result<Outcome> {
    let index = cx.api.call(call).await?;
    Ok(Outcome::done(format!("“{}” has {}.", index.name, format::count(index.apps, "app"))))
}

pub(super) async fn add(cx: &Context) -> Result<Outcome> {
    let (url, branch) =
        (cx.form.required("url")?.to_owned(), cx.form.get("branch").trim().to_owned());
    let source = IndexSource { url, is_git: false, branch };
    download(cx, calls::add_index(cx.form.required("name")?).body(&source)).await
}

pub(super) async fn refresh(cx: &Context) -> Result<Outcome> {
    download(cx, calls::refresh_index(cx.form.required("name")?)).await
}

pub(super) async fn remove(cx: &Context) -> Result<Outcome> {
    cx.api.call(calls::remove_index(cx.form.required("name")?)).await?;
    Ok(Outcome::done("Removed the index."))
}
