//! The page for a pasted Compose file. With the name of an existing project, it replaces that
//! project's Compose file and keeps everything else.

use axum::http::StatusCode;
use maud::{Markup, html};
use stead_compose::convert::Domain;
use stead_compose::record::{Edit, MAIN_FILE, Problem, Summary, View};
use stead_compose::{Diagnostic, LoadOptions, MAX_FILE_BYTES, MemoryFiles, calls};
use stead_model::acl::{Capability, Permission};

use super::change::Change;
use super::{domains, files, may_submit, plan};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Page, Section, Tone, card, editor, empty, field, format, notice};
use crate::pages::editor::form::{namespace_field, output, plan_button};
use crate::response::Outcome;

/// Name of the directory that holds the pasted files, and so of a project without a name.
const UNNAMED: &str = "pasted-project";

pub(super) fn file_picker() -> Markup {
    html! {
        button #open-file.button type="button" { (Icon::FILE) "Open file" }
        input type="file" hidden data-max-bytes=(MAX_FILE_BYTES);
    }
}

pub(super) fn docker_switch() -> Markup {
    html! { label.check { input type="checkbox" name="ignore_docker"; "Ignore data in Docker" } }
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (namespace, is_allowed) = namespace_field(cx).await?;
    let input = |name: &str, example: &str| {
        html! { input type="text" name=(name) placeholder=(example) spellcheck="false" autocapitalize="off" autocomplete="off"; }
    };
    let help =
        html! { p { "A folder such as " code { "./data" } " becomes a volume of the app." } };
    let options = html! {
        (field("App name", &input("name", "photos"), "Not needed if the file has a name."))
        (field("Domain", &input("domains", "photos.example.com"), "Optional. The app is served there over HTTPS."))
        details.run-variables {
            summary { "More options" }
            .stack.tight {
                (field("Web service", &input("service", "web:8080"), "The service, and optionally its port, that the domain leads to."))
                (field("Public ports", &input("public", "25565"), "Published ports other than 80 and 443 are private unless you list them."))
                (docker_switch())
            }
        }
    };
    let body = html! {
        form.run method="post" action="/ui/jobs/compose" data-target="plan" data-guard data-widget="run" data-language="yaml" {
            .run-input {
                (editor("source", "Compose file", ""))
                details.run-variables {
                    summary { "Paste a .env file " span.muted { "one " code { "NAME=value" } " per line, stored encrypted" } }
                    (editor("env", "Values of .env", ""))
                }
                .toolbar { (file_picker()) (namespace) (plan_button(is_allowed)) }
            }
            (output(is_allowed, &card("App", &options), &empty(Icon::EYE, "Plan shows what would change", &help)))
        }
    };
    Ok(Page::new(Section::JOBS, "Add a Compose app")
        .crumb("Add an app", "/ui/apps/new")
        .subtitle(
            html! { span { "Paste a Compose file. Nothing changes until you apply the plan." } },
        )
        .body(body)
        .fixed())
}

/// The defaults that a pasted file gives to the form's empty fields.
#[derive(Debug)]
struct Outline {
    name: String,
    /// Each service, and whether it has a port.
    services: Vec<(String, bool)>,
}

/// The loader sees only the two texts, never a file of the agent's host.
fn outline(source: &str, env: &str) -> std::result::Result<Outline, Vec<Problem>> {
    let files = MemoryFiles::default()
        .with(format!("/{UNNAMED}/{MAIN_FILE}"), source.to_owned())
        .with(format!("/{UNNAMED}/.env"), env.to_owned());
    let options = LoadOptions { directory: format!("/{UNNAMED}").into(), ..LoadOptions::default() };
    let problem = |found: Diagnostic| Problem {
        file: found.location.file.to_string(),
        line: found.location.line,
        column: found.location.column,
        message: found.message,
        hint: found.hint,
    };
    let project = match stead_compose::load(&files, &options) {
        Ok(loaded) => loaded.project,
        Err(found) => {
            return Err(found.into_iter().filter(Diagnostic::is_error).map(problem).collect());
        }
    };
    let services = project.services.iter();
    let services =
        services.map(|it| (it.name.clone(), !it.ports.is_empty() || !it.expose.is_empty()));
    Ok(Outline { services: services.collect(), name: project.name })
}

/// Returns the only service, or the only one with a port.
fn web_service(services: &[(String, bool)]) -> Result<&str> {
    let mut candidates = services.iter().filter(|(_, has_port)| *has_port || services.len() == 1);
    if let (Some((name, _)), None) = (candidates.next(), candidates.next()) {
        return Ok(name);
    }
    let names: Vec<&str> = services.iter().map(|(name, _)| name.as_str()).collect();
    let names = format::truncate(&names.join(", "), 300);
    Err(UiError::invalid("The domain could lead to several services.")
        .hint(format!("Under “More options”, enter one as the web service: {names}.")))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| it == ',' || it.is_whitespace()).filter(|word| !word.is_empty())
}

/// Adds each `host` or `service[:port]=host` of `text`. `-service` and `-host` remove entries.
fn edit_domains(entries: &mut Vec<String>, text: &str, service: &Result<&str>) -> Result<()> {
    for word in words(text) {
        if let Some(name) = word.strip_prefix('-') {
            let is_named = |it: Domain| it.service == name || it.host == name;
            entries.retain(|entry| !entry.parse().is_ok_and(is_named));
        } else if let Some((service, host)) = word.split_once('=') {
            domains::add(entries, service, host)?;
        } else {
            domains::add(entries, service.clone()?, word)?;
        }
    }
    Ok(())
}

/// Adds each port of `text`, and removes each `-port`.
fn edit_public(entries: &mut Vec<String>, text: &str) -> Result<()> {
    for word in words(text) {
        let Some(ports) = word.strip_prefix('-') else {
            domains::publish(entries, word)?;
            continue;
        };
        let before = entries.len();
        entries.retain(|entry| entry != ports && !entry.ends_with(&format!(":{ports}")));
        if entries.len() == before {
            let message =
                format!("“{}” is not in the list of public ports.", format::truncate(ports, 80));
            return Err(UiError::invalid(message).hint("The app's Domains tab has the list."));
        }
    }
    Ok(())
}

pub(super) async fn submit(cx: &Context) -> Result<Outcome> {
    let namespace = Some(cx.form.get("namespace")).filter(|it| !it.is_empty()).unwrap_or("default");
    // The API checks this too, but only after the file has been loaded here.
    if !may_submit(cx, namespace) && !cx.allows(Permission::In(namespace, &[Capability::PlanJob])) {
        let error = UiError::new(StatusCode::FORBIDDEN, "Permission denied");
        return Err(error.hint("Adding an app needs the role Operator or Admin."));
    }
    let [source, env] = ["source", "env"].map(|name| cx.form.get(name).replace("\r\n", "\n"));
    if source.trim().is_empty() {
        return Err(UiError::invalid("The editor is empty. Paste a Compose file, or open one."));
    }
    let rejected = |errors: &[Problem]| {
        Outcome::show(plan::list(Tone::Bad, errors, &[(MAIN_FILE, "source"), (".env", "env")]))
    };
    let outline = outline(&source, &env);
    let name = match (cx.form.get("name").trim(), &outline) {
        ("", Err(errors)) => return Ok(rejected(errors)),
        ("", Ok(outline)) if outline.name == UNNAMED => {
            return Err(UiError::invalid("Enter an app name."));
        }
        ("", Ok(outline)) => outline.name.clone(),
        (name, _) => name.to_owned(),
    };
    let existing = cx.api.optional(calls::project(&name).namespace(namespace)).await?;
    let services: Vec<(String, bool)> = match (outline, &existing) {
        (Ok(outline), _) => outline.services,
        // The file may need the project's stored values and files.
        (Err(_), Some(view)) => {
            view.services.iter().map(|(name, ports)| (name.clone(), !ports.is_empty())).collect()
        }
        (Err(errors), None) => return Ok(rejected(&errors)),
    };
    let view = existing.unwrap_or_else(|| View {
        summary: Summary { namespace: namespace.to_owned(), name, ..Summary::default() },
        ..View::default()
    });
    files::require_own_files(&view)
        .map_err(|error| error.hint("Change them there, or choose another app name."))?;
    let service = match cx.form.get("service").trim() {
        "" => web_service(&services),
        service => Ok(service),
    };
    let (mut domains, mut public) =
        (view.definition.domains.clone(), view.definition.public.clone());
    edit_domains(&mut domains, cx.form.get("domains"), &service)?;
    edit_public(&mut public, cx.form.get("public"))?;
    let path = files::main_file(&view.definition);
    let details = html! {
        @if view.summary.version.number > 0 {
            (notice(Tone::Warning, "This app exists", &html! { p { "Apply replaces its Compose file. Its other values, domains and volumes stay." } }))
            (files::diff(&view.definition, path, &source))
        }
    };
    let mut edit = Edit {
        dotenv: env.into(),
        domains: Some(domains),
        public: Some(public),
        ignores_docker_data: cx.form.flag("ignore_docker"),
        note: "Pasted a Compose file".to_owned(),
        ..Edit::default()
    };
    edit.set_files.0.insert(path.to_owned(), source);
    let editors = &[(path, "source"), (".env", "env")];
    Change { project: &view.summary, edit, editors, details, next: "" }.submit(cx).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_goes_to_the_only_service_with_a_port() {
        let file = "services:\n  web: {image: a, expose: [80]}\n  db: {image: b}\n";
        assert_eq!(web_service(&outline(file, "").unwrap().services), Ok("web"));
        let both = file.replace("image: b", "image: b, expose: [5432]");
        assert!(web_service(&outline(&both, "").unwrap().services).is_err());
    }

    #[test]
    fn earlier_entries_stay_unless_a_dash_removes_them() {
        let mut entries = vec!["api=a.example".to_owned(), "web=b.example".to_owned()];
        edit_domains(&mut entries, "-api, c.example db:81=d.example", &Ok("web")).unwrap();
        assert_eq!(entries, ["web=b.example", "web=c.example", "db:81=d.example"]);
        let mut entries = vec!["game:81".to_owned(), "181".to_owned()];
        edit_public(&mut entries, "82 -81").unwrap();
        assert_eq!(entries, ["181", "82"]);
        assert!(edit_public(&mut entries, "-83").is_err());
    }
}
