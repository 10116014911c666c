//! Adds and removes channels and the heartbeat. The API validates and tests them.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_view::AlertReport;

use crate::context::Context;
use crate::error::Result;
use crate::html::{Page, Section, Tab, card, field, format};
use crate::link;
use crate::pages::settings_form::{
    certificates, lines, more, optional, plain, require_admin, required, secret,
};
use crate::response::Outcome;

pub(super) const HEARTBEAT: &str = "heartbeat";
/// The name, tab and title of each form.
const KINDS: [(&str, &str, &str); 4] = [
    ("ntfy", "ntfy", "Push messages to your phone"),
    ("email", "Email", "Messages through your mail server"),
    ("webhook", "Webhook", "Messages to a chat or another service"),
    (HEARTBEAT, "Heartbeat", "An outside monitor notices when this server is down"),
];
/// Bodies of webhooks.
const FORMATS: [(&str, &str); 4] = [
    ("JSON", ""),
    ("Discord", r#"{"content": "**{{.Title}}**\n{{.Text}}", "allowed_mentions": {"parse": []}}"#),
    (
        "Slack",
        r#"{"text": "{{.Title}}", "mrkdwn": false, "blocks": [{"type": "section", "text": {"type": "plain_text", "text": "{{.Title}}\n{{.Text}}"}}{{with index . "Link"}}, {"type": "section", "text": {"type": "mrkdwn", "text": "<{{.}}|Open in stead>"}}{{end}}]}"#,
    ),
    (
        "Gotify",
        r#"{"title": "{{.Title}}", "message": "{{.Text}}", "priority": {{if eq .Severity "info"}}2{{else}}8{{end}}{{with index . "Link"}}, "extras": {"client::notification": {"click": {"url": "{{.}}"}}}{{end}}}"#,
    ),
];

pub(super) async fn page(cx: &Context) -> Result<Page> {
    require_admin(cx)?;
    let AlertReport { status, events } = cx.api.call(v1::alerts().read_as()).await?;
    let (kind, tab, title) =
        KINDS.into_iter().find(|it| it.0 == cx.query.get("kind")).unwrap_or(KINDS[0]);
    let tabs = KINDS.map(|(kind, tab, _)| Tab::new(tab, cx.url_with(&[("kind", kind)])));
    let numbered = (2..=status.channels.len() + 1).map(|number| format!("{kind}-{number}"));
    let name = std::iter::once(kind.to_owned())
        .chain(numbered)
        .find(|name| status.channels.iter().all(|it| it.name != *name));
    let options = html! {
        @if kind == "webhook" {
            (lines("Headers", "headers", "", "One “Name: value” in each line."))
            (lines("Own body", "template", "", "A Go template with {{.Title}}, {{.Text}} and {{.Link}}. It replaces the format."))
        }
        @if kind != HEARTBEAT {
            (optional("Name", "name", &name.unwrap_or_default(), ""))
            fieldset {
                legend { "Only these events (all if none is selected)" }
                .cluster-fields {
                    @for event in &events {
                        label.check { input type="checkbox" name="event" value=(event); (format::capitalize(&event.replace('-', " "))) }
                    }
                }
            }
        }
        (certificates(""))
    };
    let form = html! {
        form.stack.settings-form method="post" action="/ui/alerts/new" {
            input type="hidden" name="kind" value=(kind);
            input type="hidden" name="next" value=(cx.query.get("next"));
            (fields(kind))
            (more("More options", &options))
            .form-error role="alert" data-keep {}
            .buttons {
                button.button.primary { "Test and save" }
                button.button name="dry_run" value="true" { "Test" }
                span.muted { "Nothing is saved unless the test is delivered." }
            }
        }
    };
    Ok(Page::new(Section::ALERTS, "Add a channel")
        .fixed()
        .tabs(tabs.into(), tab)
        .body(card(title, &form)))
}

fn fields(kind: &str) -> Markup {
    match kind {
        "ntfy" => html! {
            (required("Topic URL", "url", "", "Such as https://ntfy.sh/your-topic. Anyone who knows a public topic can read it, so make it hard to guess."))
            (secret("Access token", "Only for a protected topic."))
        },
        "email" => {
            let security = html! {
                select name="security" {
                    option value="starttls" { "STARTTLS (port 587)" }
                    option value="tls" { "TLS (port 465)" }
                    option value="none" { "None (port 25, no login)" }
                }
            };
            html! {
                .cluster-fields { (required("Mail server", "url", "", "Its name, or name:port.")) (field("Encryption", &security, "")) }
                .cluster-fields { (optional("User", "user", "", "")) (secret("Password", "")) }
                .cluster-fields {
                    (required("Recipients", "to", "", "Separated by commas."))
                    (optional("Sender", "from", "", "By default the user, or the first recipient."))
                }
            }
        }
        "webhook" => {
            let formats =
                html! { select name="format" { @for (name, _) in FORMATS { option { (name) } } } };
            html! { (required("Webhook URL", "url", "", "")) (field("Format", &formats, "")) }
        }
        _ => {
            let interval = html! { input type="number" name="interval" value="60" min="1" max="86400" required; };
            html! {
                (required("Monitor URL", "url", "", "The ping address of Healthchecks.io or Uptime Kuma, for example. It replaces an earlier heartbeat."))
                (field("Seconds between requests", &interval, ""))
            }
        }
    }
}

fn channel(cx: &Context) -> Value {
    let text = |name: &str| cx.form.get(name).trim();
    let list = |name: &str, separator: char| {
        text(name).split(separator).map(str::trim).filter(|it| !it.is_empty()).collect::<Vec<_>>()
    };
    let url = match (text("kind"), text("security"), text("url")) {
        (_, _, url) if url.contains("://") => url.to_owned(),
        ("email", "tls", server) => format!("smtps://{server}"),
        ("email", _, server) => format!("smtp://{server}"),
        (_, _, url) => url.to_owned(),
    };
    let preset =
        FORMATS.into_iter().find(|it| it.0 == text("format") && text("template").is_empty());
    let template = preset.map_or_else(|| text("template"), |it| it.1);
    let events: Vec<&str> = cx.form.all("event").collect();
    json!({
        "Name": text("name"), "Type": text("kind"), "URL": url, "Events": events, "CA": text("ca"),
        "Secret": cx.form.get("secret"), "Headers": list("headers", '\n'), "Template": template,
        "User": text("user"), "From": text("from"), "To": list("to", ','),
        "NoTLS": text("security") == "none",
    })
}

pub(super) async fn save(cx: &Context) -> Result<Outcome> {
    let (call, body) = if cx.form.get("kind") == HEARTBEAT {
        let seconds: u64 = cx.form.number("interval")?;
        let (url, ca) = (cx.form.get("url").trim(), cx.form.get("ca").trim());
        (v1::set_heartbeat(), json!({ "URL": url, "IntervalSeconds": seconds, "CA": ca }))
    } else {
        (v1::add_channel(), channel(cx))
    };
    if cx.form.flag("dry_run") {
        cx.api.call(call.with("dry_run", "true").body(&body)).await.map_err(plain)?;
        return Ok(Outcome::done("The test was delivered. Nothing is saved yet."));
    }
    cx.api.call(call.body(&body)).await.map_err(plain)?;
    let next =
        if cx.form.flag("next") { link::local(cx.form.get("next")) } else { Section::ALERTS.url };
    Ok(Outcome::done("Saved. The test was delivered.").then_go(next))
}

pub(super) async fn remove(cx: &Context) -> Result<Outcome> {
    let name = cx.form.get("channel");
    let call = if name == HEARTBEAT { v1::remove_heartbeat() } else { v1::remove_channel() };
    cx.api.call(call.given(&[("name", name)])).await.map_err(plain)?;
    Ok(Outcome::done(format!("Removed {name}")))
}
