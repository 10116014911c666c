//! The editor's two pages, which share one form.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::{Capability, Permission};

use super::draft::MAX_SOURCE_BYTES;
use super::examples::EXAMPLES;
use super::source::{self, Source};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, Section, Tone, editor, empty, format, notice};
use crate::link;
use crate::pages::project;

fn may_plan(cx: &Context, namespace: &str) -> bool {
    cx.allows(Permission::In(namespace, &[Capability::SubmitJob, Capability::PlanJob]))
}

/// Returns the choice of a namespace, if there is one, and whether the caller may plan in any.
pub(crate) async fn namespace_field(cx: &Context) -> Result<(Markup, bool)> {
    let listed = cx.api.optional(v1::namespaces()).await?;
    let mut namespaces: Vec<String> = listed.into_iter().flatten().map(|it| it.name).collect();
    namespaces.retain(|name| may_plan(cx, name));
    let is_allowed = !namespaces.is_empty() || may_plan(cx, "default");
    let selected = [cx.query.get("namespace"), "default"]
        .into_iter()
        .find(|wanted| namespaces.iter().any(|name| name == wanted));
    let fields = html! {
        @if namespaces.iter().any(|name| name != "default") {
            label.inline {
                span.muted { "Namespace" }
                select name="namespace" {
                    @for name in &namespaces {
                        option value=(name) selected[Some(name.as_str()) == selected] { (name) }
                    }
                }
            }
        }
    };
    Ok((fields, is_allowed))
}

/// `jobs/run`.
pub(super) async fn run(cx: &Context) -> Result<Page> {
    let (fields, is_allowed) = namespace_field(cx).await?;
    let example = EXAMPLES.iter().find(|example| example.id == cx.query.get("example"));
    let text = example.map_or("", |example| example.source).to_owned();
    let body = form(&Source { text, ..Source::default() }, &fields, &examples(cx), is_allowed);
    let subtitle = html! {
        span { "Paste a job in HCL or JSON. Nothing changes until you apply the plan." }
        a href="/ui/jobs/compose" { "Paste a compose file instead" }
    };
    Ok(Page::new(Section::JOBS, "Run a job").subtitle(subtitle).body(body).fixed())
}

/// `jobs/*/edit`.
pub(super) async fn edit(cx: &Context) -> Result<Page> {
    let (namespace, id) = cx.namespaced();
    if project::find(cx, namespace, id).await.is_some() {
        return Box::pin(project::files::page(cx)).await;
    }
    let json = cx.api.call(v1::job(id).namespace(namespace).json()).await?;
    let job: stead_view::Job = crate::api::decode(json.clone())?;
    // The path can have an alias of the ID.
    let id = job.id.as_str();
    let source = source::load(cx, namespace, id, &json).await?;
    let fields = html! {
        input type="hidden" name="namespace" value=(namespace);
        input type="hidden" name="edited" value=(id);
        input type="hidden" name="opened" value=(job.job_modify_index);
    };
    let parent = Some(job.parent_id.as_str()).filter(|parent| !parent.is_empty());
    let placeholder = html! {
        @if let Some(parent) = parent {
            (notice(Tone::Warning, "This is a single run", &html! {
                p {
                    "To change future runs, "
                    a href={ (link::job(namespace, parent)) "/edit" } { "edit " (format::truncate(parent, 80)) } "."
                }
            }))
        }
        @if job.stop {
            (notice(Tone::Neutral, "This job is stopped", &html! { p { "Applying starts it again." } }))
        }
        (empty(Icon::EYE, "Plan shows what would change", &html! {
            p { "It checks the job, and lists the allocations that would be started, replaced or stopped." }
        }))
    };
    let subtitle = html! {
        span { "Version " (job.version) }
        @if namespace != "default" { span { "Namespace " (namespace) } }
        span { "Nothing changes until you apply the plan" }
    };
    let page = Page::new(Section::JOBS, format!("Edit {id}")).crumb(id, link::job(namespace, id));
    let body = form(&source, &fields, &placeholder, may_plan(cx, namespace));
    Ok(page.subtitle(subtitle).body(body).fixed())
}

/// `placeholder` is shown until the first plan.
fn form(source: &Source, fields: &Markup, placeholder: &Markup, is_allowed: bool) -> Markup {
    html! {
        form.run method="post" action="/ui/jobs/run" data-target="plan" data-guard data-widget="run" {
            .run-input {
                (editor("source", "Job specification", &source.text))
                details.run-variables open[!source.variables.is_empty()] {
                    summary { "HCL variables " span.muted { "one " code { "name = \"value\"" } " per line, stored with the job" } }
                    (editor("variables", "HCL variables", &source.variables))
                }
                .toolbar {
                    button #open-file.button type="button" { (Icon::FILE) "Open file" }
                    input type="file" hidden data-max-bytes=(MAX_SOURCE_BYTES);
                    (fields)
                    (plan_button(is_allowed))
                }
            }
            (output(is_allowed, &source.notices, placeholder))
        }
    }
}

pub(crate) fn plan_button(is_allowed: bool) -> Markup {
    html! {
        button #plan-button.button.primary.end formnovalidate aria-keyshortcuts="Control+Enter" disabled[!is_allowed]
            title=(if is_allowed { "Ctrl+Enter" } else { "Your role does not allow this" }) {
            (Icon::EYE) "Plan"
        }
    }
}

/// Returns the column with the plan. `above` stays, and `placeholder` is shown until the first plan.
pub(crate) fn output(is_allowed: bool, above: &Markup, placeholder: &Markup) -> Markup {
    html! {
        .run-output {
            @if !is_allowed {
                (notice(Tone::Neutral, "Your role cannot run apps", &html! {
                    p { "Planning and applying need the role Operator, or the capability " code { "submit-job" } " in the namespace." }
                }))
            }
            (above)
            .form-error role="alert" {}
            #plan-outdated hidden {
                (notice(Tone::Neutral, "The text has changed", &html! { p { "Plan again before you apply it." } }))
            }
            section #plan aria-label="Result of the plan" tabindex="-1" { (placeholder) }
            p #plan-status.visually-hidden role="status" {}
        }
    }
}

fn examples(cx: &Context) -> Markup {
    html! {
        section.card {
            header { h2 { "Start from an example" } }
            .rows.run-examples {
                @for example in &EXAMPLES {
                    a href=(cx.url_with(&[("example", example.id)]))
                        aria-current=[(example.id == cx.query.get("example")).then_some("true")] {
                        span.empty-icon { (example.icon) }
                        span { strong { (example.title) } " " span.muted { (example.summary) } }
                    }
                }
            }
        }
        p.muted { "Job files for Nomad work unchanged. You can also drop a file on the editor." }
    }
}
