//! Static building blocks of pages. `assets/css/content.css` has their styles.

use maud::{Markup, html};

use super::{Icon, Tone, format};
use crate::context::Context;

/// Usage from which a meter has the warning colour, and from which it has the error colour.
const METER_THRESHOLDS: [f64; 2] = [0.85, 0.95];

/// Returns a titled panel. A [`table`], `.rows` or [`code`] in it reaches the edges.
pub(crate) fn card(title: &str, body: &Markup) -> Markup {
    card_with(title, &Markup::default(), body)
}

/// Like [`card`], with buttons or a note opposite the title.
pub(crate) fn card_with(title: &str, aside: &Markup, body: &Markup) -> Markup {
    html! {
        section.card {
            header { h2 { (title) } @if !aside.0.is_empty() { .buttons { (aside) } } }
            (body)
        }
    }
}

/// Returns a table. `head` is its `th` cells, and `rows` its `tr` elements.
///
/// Give each row a stable `id`. Cell classes: `optional` (hidden on phones), `number`, `end` (for
/// buttons). A link with the class `row-link` makes its whole row clickable.
pub(crate) fn table(label: &str, head: &Markup, rows: &Markup) -> Markup {
    html! {
        .table role="group" aria-label=(label) tabindex="0" {
            table { thead { tr { (head) } } tbody { (rows) } }
        }
    }
}

/// Returns a list of labelled values, without those that are empty.
pub(crate) fn facts(rows: &[(&str, Markup)]) -> Markup {
    html! {
        dl.facts {
            @for (label, value) in rows.iter().filter(|(_, value)| !value.0.is_empty()) {
                div { dt { (label) } dd { (value) } }
            }
        }
    }
}

/// Returns a large figure. Put several into a `.stats` element.
pub(crate) fn stat(label: &str, value: &str, detail: &Markup) -> Markup {
    html! { .stat { p.label { (label) } p.value { (value) } .detail { (detail) } } }
}

/// Returns a usage bar for a ratio between 0 and 1. It changes colour when nearly full.
pub(crate) fn meter(label: &str, ratio: f64) -> Markup {
    let ratio = if ratio.is_finite() { ratio.clamp(0.0, 1.0) } else { 0.0 };
    let tone = match METER_THRESHOLDS.map(|threshold| ratio >= threshold) {
        [_, true] => "bad",
        [true, false] => "warning",
        [false, false] => "accent",
    };
    html! {
        progress.meter.(tone) max="1" value=(format!("{ratio:.3}")) aria-label=(label) { (format::percent(ratio)) }
    }
}

/// Returns a highlighted message. `title` is the status, and `body` the cause and the fix.
pub(crate) fn notice(tone: Tone, title: &str, body: &Markup) -> Markup {
    let icon = match tone {
        Tone::Good => Icon::CHECK,
        Tone::Neutral | Tone::Info => Icon::INFO,
        Tone::Warning | Tone::Bad => Icon::ALERT,
    };
    html! { .notice.(tone.class()) { (icon) div { strong { (title) } (body) } } }
}

/// Returns the content for an empty list: what belongs here, and how to add it.
pub(crate) fn empty(icon: Icon, title: &str, body: &Markup) -> Markup {
    html! { .empty { .empty-icon { (icon) } h2 { (title) } (body) } }
}

/// Returns a block of preformatted text.
pub(crate) fn code(text: &str) -> Markup {
    // HTML drops one line break after `<pre>`.
    html! { pre.code tabindex="0" { "\n" (text) } }
}

/// Returns a button that copies `text`.
pub(crate) fn copy(text: &str) -> Markup {
    html! { button.button.quiet.small type="button" data-copy=(text) aria-label="Copy" title="Copy" { (Icon::COPY) } }
}

/// Returns a shell command with a copy button. Quote users' text in it.
pub(crate) fn command(text: &str) -> Markup {
    html! { .command { code { (text) } (copy(text)) } }
}

/// Returns a link that looks like a button.
pub(crate) fn link_button(icon: Icon, label: &str, url: &str) -> Markup {
    html! { a.button href=(url) { (icon) (label) } }
}

/// Returns a link to another site if `url` is HTTP or HTTPS, and otherwise only the label.
pub(crate) fn external_link(url: &str, label: &str) -> Markup {
    let url = url::Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    html! {
        @if let Some(url) = url {
            a.external href=(url.as_str()) target="_blank" rel="noopener noreferrer" { (label) (Icon::EXTERNAL) }
        } @else {
            span { (label) }
        }
    }
}

/// Returns the input for the query field `q`. In a `form.toolbar[data-filter]`, the page follows
/// the form's fields while the user types.
pub(crate) fn search_box(cx: &Context, label: &str) -> Markup {
    html! {
        label.search {
            (Icon::SEARCH)
            input #search type="search" name="q" value=(cx.query.get("q")) placeholder=(label)
                aria-label=(label) autocomplete="off" spellcheck="false" maxlength="200";
        }
    }
}

/// Returns links that set the query field `name`. `options` are values and labels, default first.
pub(crate) fn segments(cx: &Context, name: &str, options: &[(&str, &str)]) -> Markup {
    let requested = options.iter().position(|(value, _)| *value == cx.query.get(name));
    html! {
        .segments role="group" aria-label=(format::capitalize(name)) {
            @for (position, (value, label)) in options.iter().enumerate() {
                a href=(cx.url_with(&[(name, value), ("page", "")])) data-filter
                    aria-current=[(position == requested.unwrap_or(0)).then_some("true")] { (label) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_web_addresses_become_links() {
        assert!(
            external_link("https://a.example/?x=\"", "a")
                .0
                .contains("href=\"https://a.example/?x=%22\"")
        );
        for url in ["javascript:alert(1)", " JavaScript:1", "data:text/html,x", "//a.example", ""] {
            assert_eq!(external_link(url, "<a>").0, "<span>&lt;a&gt;</span>", "{url}");
        }
    }
}
