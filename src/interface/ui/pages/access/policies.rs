//! The list of policies, and the editor of one.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::acl::{ANONYMOUS, AclRole, JobAcl};
use stead_view::{AclPolicy, AclToken};

use super::policy_text::{PRESETS, locate};
use super::{
    NEW_POLICY, POLICIES, TOKENS, description_input, frame, name_input, policy_url, reasons,
    role_url, tags, tokens, unavailable,
};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Section, Tone, card, editor, empty, facts, field, format, link_button,
    notice, paginate, problems, table,
};
use crate::link;
use crate::response::Outcome;

/// The tokens and roles of the cluster.
struct Holders {
    tokens: Vec<AclToken>,
    roles: Vec<AclRole>,
}

/// Everything that gets its permissions from one policy.
struct Users<'a> {
    /// Includes the tokens that have the policy through a role.
    tokens: Vec<&'a AclToken>,
    roles: Vec<&'a AclRole>,
    policy: &'a AclPolicy,
}

impl Holders {
    async fn read(cx: &Context) -> Result<Self> {
        let tokens = cx.api.call(v1::tokens()).await?;
        Ok(Self { tokens, roles: cx.api.call(v1::roles()).await? })
    }

    fn of<'a>(&'a self, policy: &'a AclPolicy) -> Users<'a> {
        let grants = |role: &&AclRole| role.policies.iter().any(|link| link.name == policy.name);
        let roles: Vec<_> = self.roles.iter().filter(grants).collect();
        let holds = |token: &&AclToken| {
            token.policies.contains(&policy.name)
                || token.roles.iter().any(|link| roles.iter().any(|role| role.id == link.id))
        };
        Users { tokens: self.tokens.iter().filter(holds).collect(), roles, policy }
    }
}

impl Users<'_> {
    /// Returns a text such as `2 tokens, 1 role`, or `None` for an unused policy.
    fn summary(&self) -> Option<String> {
        let parts = [
            (self.policy.name == ANONYMOUS).then(|| "everyone without a token".to_owned()),
            (!self.tokens.is_empty()).then(|| format::count(self.tokens.len(), "token")),
            (!self.roles.is_empty()).then(|| format::count(self.roles.len(), "role")),
            workloads(&self.policy.job_acl),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    fn delete_button(&self) -> Action {
        let consequence = match self.summary() {
            Some(users) => format!("These lose its permissions at once: {users}."),
            None => "No token or role uses it.".to_owned(),
        };
        Action::new("Delete policy", format!("{}/delete", policy_url(&self.policy.name)))
            .icon(Icon::TRASH)
            .destructive(
                format!("Delete the policy “{}”?", self.policy.name),
                format!("{consequence} This cannot be undone."),
            )
    }
}

fn workloads(attached: &JobAcl) -> Option<String> {
    let JobAcl { namespace, job_id, group, task } = attached;
    let path: Vec<&str> =
        [job_id, group, task].into_iter().map(String::as_str).filter(|it| !it.is_empty()).collect();
    match (namespace.as_str(), format::truncate(&path.join("/"), 80).as_str()) {
        ("", _) => None,
        (_, "") => Some(format!("all jobs in {namespace}")),
        (_, path) => Some(format!("job {path}")),
    }
}

pub(super) async fn list(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx) {
        return Ok(page);
    }
    let policies = cx.api.call(v1::policies()).await?;
    let holders = Holders::read(cx).await?;
    let (shown, pager) = paginate(cx, &policies);
    let head =
        html! { th { "Name" } th { "Used by" } th.end { span.visually-hidden { "Actions" } } };
    let rows = html! {
        @for policy in shown {
            @let users = holders.of(policy);
            tr id={ "policy-" (policy.name) } {
                td.access-name {
                    a.row-link href=(policy_url(&policy.name)) { (policy.name) }
                    small { (policy.description) }
                }
                td.access-name {
                    @if let Some(summary) = users.summary() { (format::capitalize(&summary)) }
                    @else { span.muted { "Unused" } }
                }
                td.end { (users.delete_button().icon_only().quiet().small()) }
            }
        }
    };
    let body = html! {
        @if shown.is_empty() {
            (empty(Icon::SHIELD, "No policies yet", &html! {
                p { "A policy lets you give a person or a program less than full access. Start from a preset:" }
            }))
            (presets(""))
        } @else {
            (table("Policies", &head, &rows)) (pager)
        }
    };
    let page =
        frame("Policies", "A policy lists what its tokens may do. Everything else is denied.");
    Ok(page.actions(link_button(Icon::PLUS, "Create policy", NEW_POLICY)).body(body))
}

fn presets(current: &str) -> Markup {
    html! {
        nav.access-presets aria-label="Presets" {
            @for preset in &PRESETS {
                a href=(link::with_query(NEW_POLICY, &[("preset", preset.name)]))
                    aria-current=[(preset.name == current).then_some("true")] {
                    b { (preset.title) } small { (preset.description) }
                }
            }
        }
    }
}

/// Returns the form with the editor. `fields` are above it.
fn form(url: &str, fields: &Markup, rules: &str, submit: &str) -> Markup {
    html! {
        form.stack method="post" action=(url) data-guard data-target="policy-problems" {
            .columns { (fields) }
            (editor("rules", "Rules", rules))
            #policy-problems data-keep role="alert" {}
            .form-error role="alert" data-keep {}
            .buttons {
                button.button.primary { (submit) }
                a.button href=(POLICIES) { "Cancel" }
            }
        }
    }
}

fn help() -> Markup {
    let row = |block: &'static str, text: &str| (block, html! { (text) });
    card(
        "Blocks",
        &html! {
            (facts(&[
                row("namespace", "Jobs, logs, volumes and variables"),
                row("host_volume", "Mounting host volumes"),
                row("node", "Nodes and draining"),
                row("agent", "Agent settings and logs"),
                row("operator", "Servers, their state and keys (not the Operator role)"),
            ]))
            p.muted {
                "Each takes a " code { "policy" } " of " code { "read" } ", " code { "write" } " or "
                code { "deny" } ". A name can contain " code { "*" } "."
            }
        },
    )
}

pub(super) fn new(cx: &Context) -> impl Future<Output = Result<Page>> {
    let preset = PRESETS.iter().find(|preset| preset.name == cx.query.get("preset"));
    let preset = preset.unwrap_or(&PRESETS[0]);
    let fields = html! {
        (field("Name", &name_input(preset.name), ""))
        (field("Description", &description_input(preset.description), ""))
    };
    let body = html! {
        (presets(preset.name))
        .split.access-editor { (form(POLICIES, &fields, preset.rules, "Create policy")) (help()) }
    };
    let page = Page::new(Section::ACCESS, "Create a policy").crumb("Policies", POLICIES);
    std::future::ready(Ok(unavailable(cx).unwrap_or_else(|| page.body(body).fixed())))
}

pub(super) async fn edit(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx) {
        return Ok(page);
    }
    let policy = cx.api.call(v1::policy(cx.param(0))).await?;
    let holders = Holders::read(cx).await?;
    let users = holders.of(&policy);
    let fields = html! {
        input type="hidden" name="index" value=(policy.modify_index);
        (field("Description", &description_input(&policy.description), ""))
    };
    let tokens = users.tokens.iter().map(|token| {
        (tokens::name_of(token), link::with_query(TOKENS, &[("q", &token.accessor_id)]))
    });
    let roles = users.roles.iter().map(|role| (role.name.clone(), role_url(&role.id)));
    let inline = |tags: Markup| html! { @if !tags.0.is_empty() { span.inline { (tags) } } };
    let used_by = html! {
        @if users.summary().is_none() {
            p.muted { "Nothing yet. " a href=(TOKENS) { "Create a token" } " with this policy." }
        } @else {
            (facts(&[
                ("Visitors", html! { @if policy.name == ANONYMOUS { "Everyone without a token" } }),
                ("Tokens", inline(tags(tokens))),
                ("Roles", inline(tags(roles))),
                ("Tasks", html! { @if let Some(text) = workloads(&policy.job_acl) { (format::capitalize(&text)) } }),
            ]))
        }
    };
    let body = html! {
        @if policy.name == ANONYMOUS {
            (notice(Tone::Warning, "This policy needs no login", &html! {
                p { "It applies to everyone who can reach the API without a token." }
            }))
        }
        .split.access-editor {
            (form(&policy_url(&policy.name), &fields, &policy.rules, "Save policy"))
            .stack { (card("Used by", &used_by)) (help()) }
        }
    };
    let page = Page::new(Section::ACCESS, &policy.name).crumb("Policies", POLICIES);
    Ok(page.actions(html! { (users.delete_button()) }).body(body).fixed())
}

pub(super) async fn create(cx: &Context) -> Result<Outcome> {
    let name = cx.form.required("name")?;
    // The API would replace it.
    if cx.api.optional(v1::policy(name)).await?.is_some() {
        return Err(UiError::invalid(format!("The policy “{name}” already exists."))
            .hint("Choose another name."));
    }
    save(cx, name, &Value::Null).await
}

pub(super) async fn update(cx: &Context) -> Result<Outcome> {
    let current = cx.api.call(v1::policy(cx.param(0))).await?;
    if current.modify_index != cx.form.number::<u64>("index")? {
        return Err(UiError::invalid("The policy has changed since you opened this page.")
            .hint("Copy your text, and reload the page."));
    }
    save(cx, &current.name, &json!(current.job_acl)).await
}

async fn save(cx: &Context, name: &str, job_acl: &Value) -> Result<Outcome> {
    let rules = stead_sys::text::unix_line_endings(cx.form.get("rules"));
    let request = json!({
        "Name": name,
        "Description": cx.form.get("description").trim(),
        "Rules": rules,
        "JobACL": job_acl,
    });
    match cx.api.call(v1::put_policy(name).body(&request).json()).await {
        Ok(_) => Ok(Outcome::done(format!("Saved the policy “{name}”.")).then_go(POLICIES)),
        Err(error) if error.status == 400 => {
            let found: Vec<_> =
                reasons(&error.message).into_iter().map(|reason| locate(reason, &rules)).collect();
            Ok(Outcome::show(problems(Tone::Bad, "The policy was not saved", &found)))
        }
        Err(error) => Err(error),
    }
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::delete_policy(cx.param(0))).await?;
    Ok(Outcome::done(format!("Deleted the policy “{}”.", cx.param(0))).then_go(POLICIES))
}
