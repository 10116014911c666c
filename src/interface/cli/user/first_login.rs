//! The end of `setup -ui-host`: the state of the UI's route, and the link for the first Admin.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::account::UserLink;
use stead_view::status::CertificateStatus;
use stead_view::{IngressRoute, IngressStatus};

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::output::line;
use crate::request::decode;

/// Exit code if the agent runs, but the web UI is not ready at its name.
const NOT_READY_EXIT_CODE: u8 = 2;
/// Time for the agent to start and to get the certificate.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(client: &Client, host: &str) -> Outcome {
    line(format!("Waiting for the certificate of {host}"));
    let addresses = resolve(host).await;
    let status = wait_for_route(client, host).await?;
    let request = json!({ "Role": "admin", "FirstAdmin": true });
    let call = v1::invite_user().body(&request).json();
    let link = client.call(call, "stead is running, but failed to create the login link").await?;
    let mut problems = route_problems(status.ui_route(), host);
    if addresses.is_empty() {
        problems.insert(
            0,
            format!("{host} does not resolve here. Add a DNS record with this server's address."),
        );
    } else if let Some(other) = addresses.iter().find(|it| UdpSocket::bind((**it, 0)).is_err()) {
        line(format!(
            "Note: {host} resolves to {other}, which this host does not have. That works only if a \
             router, a proxy or another node serves it."
        ));
    }
    if status
        .ui_route()
        .is_some_and(|route| route.certificates.iter().any(|it| it.source == "local"))
    {
        line(
            "Note: the certificate is from stead's own CA, so browsers warn until they trust it; see `stead ingress ca`.",
        );
    }
    let origin = status
        .ui_origin()
        .filter(|it| it.contains(host))
        .map_or_else(|| format!("https://{host}"), str::to_owned);
    if problems.is_empty() {
        line("\nstead is running.");
    } else {
        line(format!(
            "\nstead is running, but {origin} is not ready yet:\n- {}",
            problems.join("\n- ")
        ));
        line(
            "After the fix, run this command again. `stead ingress status` shows the current state.\n",
        );
    }
    if link.is_null() {
        line(format!(
            "An Admin exists already. Log in at {origin}/ui/\nFor a lost password, run `sudo stead user reset NAME`."
        ));
    } else {
        let link: UserLink = decode(link)?;
        let open = if problems.is_empty() { "Open" } else { "Once it is ready, open" };
        line(format!(
            "{open} this link to set your name and password. It works once, within 24 hours:\n\n    {origin}{}\n",
            link.path.reveal()
        ));
    }
    Ok(if problems.is_empty() { 0 } else { NOT_READY_EXIT_CODE })
}

async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host((host, 443))).await;
    found.ok().and_then(Result::ok).into_iter().flatten().map(|address| address.ip()).collect()
}

fn has_failed_order(route: &IngressRoute) -> bool {
    route.certificates.iter().any(|it| it.status() == CertificateStatus::Failed)
}

/// Waits until the route is ready or has failed. An order that failed earlier is repeated.
async fn wait_for_route(client: &Client, host: &str) -> Result<IngressStatus, Failure> {
    let deadline = clock::monotonic() + ROUTE_TIMEOUT;
    let (mut is_first, mut earlier) = (true, None);
    loop {
        let status: Option<IngressStatus> = client.find(v1::ingress().read_as()).await;
        let route = status.as_ref().and_then(IngressStatus::ui_route);
        if let Some(route) = route
            && std::mem::take(&mut is_first)
            && has_failed_order(route)
        {
            let renewed = client.call(v1::renew_certificate().with("name", host), "").await;
            earlier = renewed.ok().map(|_| route.certificates.clone());
        }
        let is_settled = route.is_some_and(|it| {
            earlier.as_ref() != Some(&it.certificates)
                && (it.status != IngressRoute::PENDING || has_failed_order(it))
        });
        // The leader's configuration decides whether the status has the route.
        let is_absent = status.is_some() && route.is_none();
        if is_settled || is_absent || clock::monotonic() > deadline {
            return status.ok_or_else(|| {
                Failure::new("the agent does not respond, so there is no login link")
                    .hint("see `journalctl -u stead -e`, then run this command again")
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn route_problems(route: Option<&IngressRoute>, host: &str) -> Vec<String> {
    match route.filter(|route| route.hosts.iter().any(|it| it == host)) {
        None => vec!["The leader does not serve this name. Run this command on every server, or `sudo systemctl reload stead` after an edit by hand.".to_owned()],
        Some(route) if route.is_ready() => Vec::new(),
        Some(route) if route.hint.is_empty() => vec![route.explanation.clone()],
        Some(route) => vec![format!("{}\n  hint: {}", route.explanation, route.hint)],
    }
}
