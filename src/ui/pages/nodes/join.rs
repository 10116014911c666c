//! The steps to add a node, and the join tokens for new nodes and servers.

use std::net::IpAddr;

use axum::http::Method;
use maud::{Markup, html};
use serde_json::Value;
use stead_model::exposure::is_private;
use stead_model::reason::Refusal;
use stead_view::status::NodeStatus;
use stead_view::{AgentSelf, JoinToken, Node};

use super::{api_path, state_badge};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, Page, Section, card, card_with, command, format};
use crate::link;
use crate::pages::cluster::{self, step};
use crate::response::Outcome;

const TOKEN_PATH: &str = "/v1/operator/join-token";
/// The address in the documentation, for a host whose own is unknown.
const EXAMPLE_ADDRESS: &str = "10.0.0.1";
/// Maximum number of nodes that the last step lists.
const MAX_LISTED_NODES: usize = 20;

/// The first step of adding a node or a server.
#[derive(Debug)]
pub(in crate::pages) struct Listener {
    /// Whether other hosts can connect to the server.
    pub(in crate::pages) is_open: bool,
    /// The address to suggest for `bind_addr`.
    address: Option<IpAddr>,
}

impl Listener {
    /// `has_other_agents` proves that a server is reachable.
    pub(in crate::pages) async fn read(cx: &Context, has_other_agents: bool) -> Self {
        let api = cx.api.unwatched();
        let agent: AgentSelf = api.get("/v1/agent/self").await.unwrap_or_default();
        let accepts = agent.stats.get("stead").and_then(|stats| stats.get("accepts_agents"));
        let is_open = has_other_agents
            || accepts.is_some_and(|value| value == "true")
            || agent.config.server.enabled == Some(false);
        let node = match agent.node_id().filter(|_| !is_open) {
            Some(id) => api.get::<Node>(&api_path(id, "")).await.ok(),
            None => None,
        };
        Self { is_open, address: node.as_ref().and_then(suggested_address) }
    }

    pub(in crate::pages) fn step(&self, current: usize) -> Markup {
        let address = self.address.map_or_else(|| EXAMPLE_ADDRESS.to_owned(), |ip| ip.to_string());
        let config = format!(
            "bind_addr = \"{address}\"\naddresses {{ http = \"127.0.0.1\" }}\ntls {{ rpc = true }}"
        );
        let body = html! {
            @if self.is_open {
                p.muted { "The server accepts other hosts, over mutual TLS." }
            } @else {
                p.muted {
                    "On the server, save this as " code { "/etc/stead/cluster.hcl" }
                    ". Use an address that the other hosts can reach on port 4647. The second line keeps the API on "
                    "loopback; leave it out if you have set " code { "addresses" } " yourself."
                }
                (command(&config))
                p.muted { "Then restart the agent. Your jobs keep running." }
                (command("sudo systemctl restart stead"))
            }
        };
        step(1, current, "Let the server accept other hosts", &body)
    }
}

/// Returns the node's private address, or else any but loopback. IPv4 comes first.
fn suggested_address(node: &Node) -> Option<IpAddr> {
    let addresses = node.node_resources.node_networks.iter().flat_map(|it| &it.addresses);
    let addresses = addresses.filter_map(|it| it.address.parse::<IpAddr>().ok());
    addresses.filter(|ip| !ip.is_loopback()).min_by_key(|ip| (ip.is_ipv6(), !is_private(*ip)))
}

/// Returns the button that creates a join token, and the place for its command. `role` is `client`
/// or `server`.
pub(in crate::pages) async fn token_button(cx: &Context, role: &str) -> Markup {
    let create = Action::new("Create a join token", "/ui/nodes/join-token")
        .icon(Icon::KEY)
        .field("role", role)
        .target("join-command")
        .allowed(cx.api.may(Method::PUT, TOKEN_PATH).await);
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
            "Copy the " code { "stead" } " binary to the new host, in the server's version. One command then installs "
            "the service and joins the cluster. The new host needs no open port."
        }
        (token_button(cx, "client").await)
    };
    let wait =
        html! { p.muted { "It appears in the list within seconds, and takes jobs at once." } };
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
    let path = link::with_query(TOKEN_PATH, &[("role", role)]);
    let token: JoinToken = cx.api.put(&path, &Value::Null).await.map_err(|error| {
        if error.refusal() == Some(Refusal::RpcDisabled) {
            return UiError::invalid("The server does not accept other hosts yet.")
                .hint("Complete step 1 first.");
        }
        error
    })?;
    let is_server = role == "server";
    Ok(Outcome::show(html! {
        p { @if is_server { "Run this on both new hosts:" } @else { "Run this on the new host:" } }
        (command(&setup_command(is_server, &token)))
        p.muted {
            small {
                "Anyone with this token can join until " (format::clock(format::nanos(&token.expires))) "."
                @if is_server { " Protect it: a server receives all of the cluster's keys. Omit " code { "-client" } " for a server that should run no jobs." }
            }
        }
    }))
}

fn setup_command(is_server: bool, token: &JoinToken) -> String {
    let roles = if is_server { "-server -client" } else { "-client" };
    format!(
        "sudo stead setup {roles} -join {} -token {}",
        shell_word(&token.address),
        shell_word(&token.token)
    )
}

fn shell_word(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_command_quotes_the_address() {
        let token = |address: &str| JoinToken {
            token: "a.b".to_owned(),
            address: address.to_owned(),
            ..JoinToken::default()
        };
        assert_eq!(
            setup_command(false, &token("10.0.0.1:4647")),
            "sudo stead setup -client -join 10.0.0.1:4647 -token a.b"
        );
        assert!(
            setup_command(true, &token("[fd00::1]:4647"))
                .contains("-server -client -join '[fd00::1]:4647' ")
        );
        assert_eq!(shell_word("a';b"), "'a'\\'';b'");
    }

    #[test]
    fn a_private_address_is_suggested_first() {
        let addresses =
            ["127.0.0.1", "fd00::1", "8.8.8.8", "10.0.0.7"].map(|it| json!({ "Address": it }));
        let node = json!({ "NodeResources": { "NodeNetworks": [{ "Addresses": addresses }] } });
        assert_eq!(suggested_address(&crate::api::decode(node).unwrap()), "10.0.0.7".parse().ok());
    }
}
