//! The steps to add a node, and the join tokens for new nodes and servers.

use std::collections::BTreeSet;

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_sys::escape::ShellWord;
use stead_view::status::NodeStatus;
use stead_view::{JoinAddress, JoinBinary, JoinListener, JoinToken};

use super::state_badge;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, Page, Section, card, card_with, command, format};
use crate::link;
use crate::pages::cluster::{self, step};
use crate::response::Outcome;

/// Maximum number of nodes that the last step lists.
const MAX_LISTED_NODES: usize = 20;

/// The first step of adding a node or a server.
#[derive(Debug)]
pub(in crate::pages) struct Listener {
    /// Whether other hosts can connect to the server.
    pub(in crate::pages) is_open: bool,
    /// `None` unless the caller is an admin.
    status: Option<JoinListener>,
    /// The result of [`operations`], unless the listener is open.
    operations: String,
}

impl Listener {
    /// `has_other_agents` proves that a server is reachable.
    pub(in crate::pages) async fn read(cx: &Context, has_other_agents: bool) -> Self {
        let status = cx.api.unwatched().call(v1::join_listener()).await.ok();
        let is_open = has_other_agents || status.as_ref().is_some_and(|it| !it.address.is_empty());
        let operations =
            if is_open { String::new() } else { operations(cx).await.unwrap_or_default() };
        Self { is_open, status, operations }
    }

    pub(in crate::pages) fn step(&self, current: usize) -> Markup {
        let body = html! {
            @if self.is_open {
                p.muted { "The server accepts other hosts, over mutual TLS." }
            } @else if let Some(status) = &self.status {
                p.muted { "Choose the address at which the new host reaches this server. Prefer a private network or a VPN." }
                .buttons { @for address in &status.candidates { (listen_button(address, status.port, &self.operations)) } }
                @if status.candidates.is_empty() { p { "This server has no network address." } }
            } @else {
                p.muted { "Only an admin can add a host." }
            }
        };
        step(1, current, "Let the server accept other hosts", &body)
    }
}

/// Names the operations that a restart of the agent would interrupt. Empty if there are none.
async fn operations(cx: &Context) -> Result<String> {
    let all = cx.api.optional(v1::operations()).await?.unwrap_or_default();
    let mut names: BTreeSet<String> =
        all.iter().map(|it| format!("{} {:.8}", it.kind, it.id)).collect();
    // The request fails if there has been no backup.
    let backup = cx.api.call(v1::backup_operation()).await.unwrap_or_default();
    if backup.status == "running" {
        names.insert(format!("{} {:.8}", backup.kind, backup.id));
    }
    Ok(Vec::from_iter(names).join(", "))
}

fn listen_button(candidate: &JoinAddress, port: u16, operations: &str) -> Action {
    let JoinAddress { address, interface, is_public } = candidate;
    let (kind, reach) =
        if *is_public { ("public", "the internet") } else { ("private", "that network") };
    let text = format!(
        "TCP port {port} on {interface} opens to {reach}. Only hosts with a join token are \
         admitted. Once one has joined, the encrypted network between the nodes opens its UDP port \
         on all addresses. stead restarts, which takes a few seconds. Your apps keep running."
    );
    let action = Action::new(format!("Use {address} ({kind})"), "/ui/nodes/listen")
        .field("address", address)
        .field("kind", kind);
    if operations.is_empty() {
        return action.confirm(format!("Accept other hosts at {address}?"), text);
    }
    action.field("interrupts", operations).destructive(
        format!("Interrupt the running {operations}?"),
        format!("It is safer to wait until that has finished. {text}"),
    )
}

pub(super) async fn listen(cx: &Context) -> Result<Outcome> {
    let (address, is_public) = (cx.form.get("address"), cx.form.get("kind") == "public");
    let running = operations(cx).await?;
    if !running.is_empty() && running != cx.form.get("interrupts") {
        return Err(UiError::invalid(format!("A restart would interrupt the running {running}."))
            .hint(
                "Wait until that has finished, or reload the page to confirm the interruption.",
            ));
    }
    let request = json!({ "Address": address, "AllowPublic": is_public });
    cx.api.call(v1::set_join_listener().body(&request)).await?;
    Ok(Outcome::done("Saved. The server is restarting."))
}

/// Returns the button that creates a join token, and the place for its command. `role` is `client`
/// or `server`.
pub(in crate::pages) async fn token_button(cx: &Context, role: &str) -> Markup {
    let create = Action::new("Create the join command", "/ui/nodes/join-token")
        .icon(Icon::KEY)
        .field("role", role)
        .target("join-command")
        .allowed(cx.api.may(v1::create_join_token()).await);
    html! { .buttons { (create) } #join-command.cluster-result data-keep role="status" {} }
}

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let nodes = cluster::nodes(cx).await?;
    let listener =
        Listener::read(cx, nodes.iter().filter(|it| it.status() == NodeStatus::Ready).count() > 1)
            .await;
    let current = if listener.is_open { 2 } else { 1 };
    let join = html! {
        p.muted {
            "One command on the new host downloads stead from this server, installs it and joins the cluster. "
            "A firewall must allow TCP port " (listener.status.as_ref().map_or(4647, |it| it.port))
            " to the server, and UDP port 4649 between the nodes."
        }
        @if listener.is_open { (token_button(cx, "client").await) }
    };
    let wait =
        html! { p.muted { "It appears in the list within seconds, and takes apps at once." } };
    let steps = html! {
        ol.steps {
            (listener.step(current))
            (step(2, current, "Join from the new host", &join))
            (step(3, current, "Watch it arrive", &wait))
        }
    };
    let list = html! {
        ul.rows.cluster-list {
            @for node in nodes.iter().take(MAX_LISTED_NODES) {
                li id={ "node-" (node.id) } {
                    a.truncate href=(link::node(&node.id)) { (cluster::name(&node.name)) }
                    (state_badge(&node.status, node.drain, &node.scheduling_eligibility))
                }
            }
            @if nodes.is_empty() { li.muted { "No nodes yet." } }
        }
    };
    let total = html! { span.muted { (nodes.len()) } };
    Ok(Page::new(Section::NODES, "Add a node")
        .subtitle(html! { span { "A node adds capacity. To survive the loss of a host, " a href="/ui/servers" { "grow to three servers" } "." } })
        .body(html! { .split { (card("Steps", &steps)) (card_with("Nodes", &total, &list)) } }))
}

pub(super) async fn create_token(cx: &Context) -> Result<Outcome> {
    let role = cx.form.required("role")?;
    let call = v1::create_join_token().given(&[("role", role)]);
    let token = cx.api.call(call).await.map_err(|error| {
        if error.refusal() == Some(Refusal::RpcDisabled) {
            return UiError::invalid("The server does not accept other hosts yet.")
                .hint("Complete step 1 first.");
        }
        error
    })?;
    let is_server = role == "server";
    let binary = cx.api.call(v1::offer_binary()).await?;
    let arguments = setup_arguments(is_server, &token);
    let script = install_script(&binary, &token.address, &arguments);
    Ok(Outcome::show(html! {
        p { @if is_server { "Run this on both new hosts:" } @else { "Run this on the new host:" } }
        (command(&format!("sudo sh -ec {}", ShellWord(&script))))
        // A host's containers may read its user data, and a server's token yields all keys.
        @if !is_server {
            details {
                summary { "For a new cloud server (cloud-init)" }
                p.muted { "Paste this as the cloud config, or user data, when you create the server." }
                (command(&format!("#cloud-config\nruncmd:\n  - {}\n", json!(["sh", "-ec", script]))))
            }
        }
        details {
            summary { "If the host is not " (binary.architecture) ", or has an older Linux" }
            p.muted { "Build this version of stead for it, and run:" }
            (command(&format!("sudo stead setup {arguments}")))
        }
        p.muted {
            small {
                "Anyone with this token can join until " (format::clock(format::nanos(&token.expires))) "."
                @if is_server { " Protect it: a server receives all of the cluster's keys. Omit " code { "-client" } " for a server that should run no apps." }
            }
        }
    }))
}

/// Returns a script that runs the downloaded program only if it has the server's checksum.
fn install_script(binary: &JoinBinary, address: &str, arguments: &str) -> String {
    let url = ShellWord(&format!("https://{address}{}", binary.path)).to_string();
    format!(
        "f=$(mktemp -p /usr/local/bin); trap \"rm -f $f\" EXIT; \
         curl -fsSgk --retry 5 --retry-all-errors --connect-timeout 10 -o $f {url}; \
         echo {} $f | sha256sum -c; chmod 755 $f; $f setup -yes {arguments}",
        ShellWord(&binary.checksum)
    )
}

fn setup_arguments(is_server: bool, token: &JoinToken) -> String {
    let roles = if is_server { "-server -client" } else { "-client" };
    format!("{roles} -join {} -token {}", ShellWord(&token.address), ShellWord(&token.token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_quotes_the_address() {
        let token = |address: &str| JoinToken {
            token: "a.b".to_owned(),
            address: address.to_owned(),
            ..JoinToken::default()
        };
        assert_eq!(
            setup_arguments(false, &token("10.0.0.1:4647")),
            "-client -join 10.0.0.1:4647 -token a.b"
        );
        assert!(
            setup_arguments(true, &token("[fd00::1]:4647"))
                .contains("-server -client -join '[fd00::1]:4647' ")
        );
    }
}
