//! The `ui` command: prints a link to the web UI that logs the browser in once.
//!
//! The link goes to stdout, and the instructions to stderr.

pub(super) mod flag;
mod route;

use serde_json::json;
use stead_api::duration;
use stead_api_client::v1;
use stead_model::Nanos;
use stead_model::acl::ANONYMOUS;
use stead_view::{AclToken, AgentSelf, PrefixMatch, SearchResult};

use self::route::Route;
use super::acl::auth_method::parse_ttl;
use super::client::{Client, ClientConfig, ClientError, escape};
use super::connection::Connection;
use super::desktop::{self, Browser};
use super::exit::{Failure, Outcome};
use super::request::{decode, failed};
use super::{format, output, resolve};

/// Lifetime of the token for root, unless the cluster's maximum is shorter.
const DEFAULT_TTL: Nanos = Nanos::from_secs(24 * 3_600);

/// Print a link that logs a browser in to the web UI
///
/// The link works once, for 10 minutes, and logs in with this command's token. For root on a
/// server, it logs in with a new management token that expires. Over SSH, the command also prints
/// the tunnel that the browser needs. On a desktop, it opens the browser.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Job, allocation or node to show, by ID or ID prefix; a node also by name
    #[arg(value_name = "identifier")]
    id: Option<String>,
    /// Put a one-time token into the link [default: true, unless -show-url is given]
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    authenticate: Option<bool>,
    /// Print only the URL, in Nomad's format, and do not open a browser
    #[arg(long)]
    show_url: bool,
    /// Lifetime of the management token that is created for root [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<Nanos>,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let (client, browser) = (connection.client(), Browser::detect());
    // Nomad's URL is the agent's address, even if only this host can reach it.
    let route = find_route(&client, if args.show_url { &Browser::Local } else { &browser }).await?;
    let page = match &args.id {
        Some(id) => find_page(&client, id).await?,
        None => String::new(),
    };
    let secret = if args.authenticate.unwrap_or(!args.show_url) {
        one_time_token(connection, args.ttl).await?
    } else {
        None
    };
    let origin = &route.origin;
    if args.show_url {
        if let Some(tunnel) = &route.tunnel {
            output::note(format!("The URL needs a tunnel: {tunnel}"));
        }
        let query = secret.map(|secret| format!("?ott={secret}")).unwrap_or_default();
        output::line(format!("URL for web UI: {origin}{page}{query}"));
        return Ok(0);
    }
    // A browser does not send the fragment, so the secret stays out of a proxy's log.
    let url = match (&secret, page.as_str()) {
        (Some(secret), "") => format!("{origin}/ui/login#ott={secret}"),
        (Some(secret), page) => format!("{origin}/ui/login?next={}#ott={secret}", escape(page)),
        (None, "") => format!("{origin}/ui/"),
        (None, page) => format!("{origin}{page}"),
    };
    let action = if let Some(tunnel) = &route.tunnel {
        let host = if client.ssh_host().is_some() { "the agent's" } else { "this" };
        output::note(format!("On your computer, open a tunnel to {host} host:\n\n    {tunnel}\n"));
        "Then open this link there"
    } else if browser.open(&url) {
        "Opening this link in your browser"
    } else {
        "Open this link in your browser"
    };
    let validity = if secret.is_some() { ". It logs you in once, within 10 minutes" } else { "" };
    output::note(format!("{action}{validity}:\n"));
    output::line(if output::is_terminal() { format!("    {url}\n") } else { url });
    Ok(0)
}

/// Returns the UI's origin on the agent's own address, and the SSH tunnel that a browser needs.
pub(super) async fn origin_and_tunnel(
    client: &Client,
) -> Result<(String, Option<String>), Failure> {
    find_route(client, &Browser::detect()).await.map(|route| (route.origin, route.tunnel))
}

async fn find_route(client: &Client, browser: &Browser) -> Result<Route, Failure> {
    const CONTEXT: &str = "Error querying the agent";
    let disabled = || {
        Failure::new("this agent does not serve the web UI")
            .hint("set `ui { enabled = true }` in its configuration and restart it; stead 0.1.0 has no UI")
    };
    let address = &client.config().address;
    if let Some(host) = client.ssh_host() {
        // Without the admin socket, the relay uses the default port.
        let agent = client.anonymous().find(v1::agent()).await;
        if agent.as_ref().is_some_and(|it| !it.config.ui.enabled) {
            return Err(disabled());
        }
        client.call(v1::leader(), CONTEXT).await?;
        return Ok(Route::through_ssh(&agent.unwrap_or_default().config.stead.http, &host));
    }
    if !address.starts_with("unix://") {
        // The token may not be allowed to read the agent's configuration.
        return match client.get("/ui/login", &[]).await {
            Err(ClientError::Status { status: 404, .. }) => Err(disabled()),
            Ok(_) | Err(ClientError::Status { .. }) => Ok(Route::to_address(address, browser)),
            Err(error) => Err(failed(CONTEXT)(error)),
        };
    }
    // On the admin socket, a request without a token can always read it.
    let admin = Client::new(ClientConfig { token: String::new(), ..client.config().clone() });
    let AgentSelf { config, .. } = admin.call(v1::agent(), CONTEXT).await?;
    let route = Route::to_listeners(&config.stead.http, browser).filter(|_| config.ui.enabled);
    let route = route.ok_or_else(disabled)?;
    if config.stead.http.verifies_clients {
        output::note(
            "warning: `tls.verify_https_client` is set, so the browser needs a client certificate",
        );
    }
    Ok(route)
}

/// Returns the path of the page of a job, an allocation or a node.
async fn find_page(client: &Client, id: &str) -> Result<String, Failure> {
    let body = json!({ "Prefix": id, "Context": "all" });
    let SearchResult { matches } =
        client.call(v1::search().body(&body), "Error querying search").await?;
    let of_context = |context: &'static str| {
        matches.get(context).into_iter().flatten().map(move |found| (context, found.clone()))
    };
    let mut found: Vec<_> = ["jobs", "allocs", "nodes"].into_iter().flat_map(of_context).collect();
    if let Some(exact) = found.iter().find(|(_, found)| found == id) {
        found = vec![exact.clone()];
    } else {
        let nodes: Vec<PrefixMatch> = client.find(v1::nodes().read_as()).await.unwrap_or_default();
        if let Some(node) = nodes.into_iter().find(|node| node.name == id) {
            found = vec![("nodes", node.id)];
        }
    }
    match found.as_slice() {
        [] => Err(Failure::new(format!("Unable to resolve ID: \"{id}\""))
            .hint("name a job, an allocation or a node; pass -namespace for another namespace")),
        [("jobs", id)] => {
            let job = resolve::job(client, id).await?;
            Ok(flag::job_page(&job.namespace, &job.id))
        }
        [("allocs", id)] => Ok(format!("/ui/allocations/{}", escape(id))),
        [(_, id)] => Ok(format!("/ui/nodes/{}", escape(id))),
        several => {
            let ids: Vec<&str> = several.iter().map(|(_, id)| id.as_str()).collect();
            Err(Failure::new(format!("Multiple matches found for id \"{id}\": {}", ids.join(", ")))
                .hint("use a longer prefix"))
        }
    }
}

/// Returns the secret for the link, or `None` if there is no token to log in with.
async fn one_time_token(
    connection: &Connection,
    ttl: Option<Nanos>,
) -> Result<Option<String>, Failure> {
    let mut client = connection.client();
    let token = client.call(v1::own_token(), "Error fetching self token").await?;
    match token.accessor_id.as_str() {
        "acls-disabled" => return Ok(None),
        ANONYMOUS => {
            output::note(
                "warning: this command has no token, so the link does not log you in\n\
                 hint: run `sudo stead ui` on a server, or pass a token with -token\n",
            );
            return Ok(None);
        }
        // Root's own token never expires and cannot be deleted, so no browser should get it.
        "root" => client = connection.with_token(create_token(&client, ttl).await?).client(),
        _ if ttl.is_some() => {
            output::note("warning: -ttl has no effect, because the link logs in with your token");
        }
        _ => {}
    }
    let context = "Error creating a one-time token";
    let created = client.call(v1::create_one_time_token(), context).await?;
    Ok(Some(escape(&created.one_time_token.secret_id)))
}

/// Creates a management token that expires, and returns its secret.
async fn create_token(client: &Client, ttl: Option<Nanos>) -> Result<String, Failure> {
    let agent = client.find(v1::agent()).await.unwrap_or_default();
    let max_ttl = Some(Nanos(agent.config.stead.token_max_ttl)).filter(|max| *max > Nanos::ZERO);
    let ttl = ttl.or_else(|| max_ttl.map(|max| max.min(DEFAULT_TTL))).unwrap_or(DEFAULT_TTL);
    let name = format!("Web UI login of {}@{}", desktop::user_name(), desktop::hostname());
    let request =
        json!({ "Name": name, "Type": "management", "ExpirationTTL": duration::format(ttl) });
    let created =
        client.call(v1::create_token().body(&request).json(), "Error creating a token for the UI");
    let created = created.await.map_err(|failure| match max_ttl {
        Some(max) if ttl > max => failure
            .hint("raise `acl { token_max_expiration_ttl }` on the servers to allow a longer -ttl"),
        _ => failure,
    })?;
    let lifetime = format::span(ttl.0 / 1_000_000_000);
    output::note(format!(
        "Created the management token \"{name}\". It expires in {lifetime}; change that with -ttl.\n"
    ));
    Ok(decode::<AclToken>(created)?.secret_id)
}
