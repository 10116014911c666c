//! The document around a page: head, navigation, header and overlays.

use axum::response::Response;
use maud::{DOCTYPE, Markup, html};
use sha2::{Digest as _, Sha256};

use super::page::Frame;
use super::{Action, Icon, Page, Section, format};
use crate::context::Context;
use crate::session::{cookie, csrf};
use crate::{assets, link, response};

/// Returns a short hash that tells whether content has changed.
pub(crate) fn digest(text: &str) -> String {
    format!("{:.12x}", Sha256::digest(text))
}

/// Returns the title of the browser's tab.
pub(crate) fn title(cx: &Context, page: &Page) -> String {
    let tab = page.tabs.iter().skip(1).find(|tab| tab.label == page.current_tab);
    let name = format::truncate(&page.title, 80);
    let parts = [name.as_str(), tab.map_or("", |tab| tab.label), &cx.ui.settings.label, "stead"];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" · ")
}

/// Renders a complete document.
pub(crate) fn document(cx: &Context, page: &Page) -> Response {
    let theme = cookie::get_exact(&cx.headers, "stead_theme")
        .filter(|theme| matches!(*theme, "light" | "dark"));
    let content = content(page);
    let live = page.interval.map(|_| digest(&content.0));
    let document = html! {
        (DOCTYPE)
        html lang="en" data-theme=[theme] {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="csrf-token" content=(csrf::token(cx));
                title { (title(cx, page)) }
                link rel="icon" href=(assets::url("icon.svg"));
                link rel="stylesheet" href=(assets::url("style.css"));
                @for (name, _) in assets::CORE_MODULES.iter().skip(1) {
                    link rel="modulepreload" href=(assets::url(name));
                }
                script type="module" src=(assets::url("app.js")) {}
            }
            body.bare[page.frame == Frame::Bare] {
                @if page.frame != Frame::Bare {
                    a.skip href="#main" { "Skip to content" }
                    (sidebar(cx, page.section))
                    (jump())
                }
                main #main tabindex="-1" data-live=[live] { (content) }
                (overlays())
            }
        }
    };
    response::html(page.status, document)
}

/// Renders the part of the document that live updates replace.
pub(crate) fn content(page: &Page) -> Markup {
    html! {
        .page.full[page.frame == Frame::Full] {
            @match page.frame {
                Frame::Standard | Frame::Full => { (header(page)) }
                Frame::Headless => { h1.visually-hidden { (page.title) } }
                Frame::Bare => {}
            }
            #page-body.stack { (page.body) }
        }
    }
}

fn header(page: &Page) -> Markup {
    let parent = page.section.filter(|section| section.label != page.title);
    html! {
        header #page-header {
            @if let Some(section) = parent {
                nav.crumbs aria-label="Breadcrumbs" {
                    a href=(section.url) { (section.label) }
                    @for (label, url) in &page.crumbs { a href=(url) { (format::truncate(label, 60)) } }
                }
            }
            .heading {
                .titles {
                    .title { h1 { (format::truncate(&page.title, 200)) } (page.badges) }
                    @if !page.subtitle.0.is_empty() { p.subtitle { (page.subtitle) } }
                }
                @if !page.actions.0.is_empty() { #page-actions.buttons { (page.actions) } }
            }
            @if !page.tabs.is_empty() {
                nav.tabs aria-label="Tabs" {
                    @for tab in &page.tabs {
                        a href=(tab.url) aria-current=[(tab.label == page.current_tab).then_some("page")] { (tab.label) }
                    }
                }
            }
        }
    }
}

fn sidebar(cx: &Context, current: Option<Section>) -> Markup {
    let label = &cx.ui.settings.label;
    html! {
        header #sidebar {
            a.brand href="/ui/" {
                img src=(assets::url("icon.svg")) alt="" width="26" height="26";
                "stead"
                @if !label.is_empty() { span.tag { (label) } }
            }
            button.jump-button type="button" data-open="jump" aria-label="Jump to" aria-keyshortcuts="/" {
                (Icon::SEARCH) span { "Jump to…" } kbd aria-hidden="true" { "/" }
            }
            button #menu-button.button.quiet type="button" aria-label="Menu" aria-expanded="false" aria-controls="menu" {
                (Icon::MENU)
            }
            nav #menu aria-label="Main" {
                @for (group, sections) in Section::GROUPS {
                    @if group == Section::ADVANCED {
                        details open[current.is_some_and(|it| sections.contains(&it))] {
                            summary.group { (group) }
                            (section_links(cx, sections, current))
                        }
                    } @else {
                        @if !group.is_empty() && sections.iter().any(|it| it.is_offered(cx)) { p.group { (group) } }
                        (section_links(cx, sections, current))
                    }
                }
                .account {
                    @if cx.session.token.is_some() {
                        a href="/ui/profile" { (Icon::LOCK) "Profile" }
                        (Action::new("Log out", "/ui/logout").icon(Icon::LOGOUT).quiet().icon_only())
                    } @else if !cx.is_open() {
                        a href=(link::login(&cx.url_with(&[]))) { (Icon::LOCK) "Log in" }
                    }
                    button #theme-button.button.quiet type="button" aria-label="Switch theme" title="Switch theme" {
                        (Icon::THEME)
                    }
                }
            }
        }
    }
}

fn section_links(cx: &Context, sections: &[Section], current: Option<Section>) -> Markup {
    html! {
        @for section in sections.iter().filter(|section| section.is_offered(cx)) {
            a href=(section.url) data-key=(section.key)
                aria-current=[(Some(*section) == current).then_some("true")] {
                (section.icon) (section.label)
            }
        }
    }
}

fn jump() -> Markup {
    html! {
        dialog #jump aria-label="Jump to" {
            .jump-input {
                (Icon::SEARCH)
                input type="text" role="combobox" aria-label="Jump to" aria-expanded="true"
                    aria-controls="jump-results" autocomplete="off" spellcheck="false" maxlength="200"
                    placeholder="Apps, services, nodes, pages…";
            }
            #jump-results role="listbox" aria-label="Results" {}
            p.jump-help {
                span { kbd { "↑" } kbd { "↓" } " select" }
                span { kbd { "Enter" } " open" }
                span { kbd { "Esc" } " close" }
            }
        }
    }
}

fn overlays() -> Markup {
    html! {
        dialog #confirm.dialog aria-labelledby="confirm-title" aria-describedby="confirm-text" {
            form method="dialog" {
                h2 #confirm-title { "Confirm" }
                p #confirm-text {}
                .buttons {
                    button.button value="cancel" autofocus { "Cancel" }
                    button #confirm-button.button value="confirm" { "Confirm" }
                }
            }
        }
        #connection role="status" {}
        #toasts role="status" {}
        noscript { p.notice.warning { "Live updates, logging in and all changes need JavaScript." } }
    }
}
