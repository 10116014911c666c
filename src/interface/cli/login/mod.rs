//! The `login` command: exchanges a login at an OIDC provider, or a JWT, for an ACL token.

mod callback;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_view::{AuthMethod, AuthUrl};

use self::callback::Listener;
use super::client::Client;
use super::connection::Connection;
use super::desktop::Browser;
use super::exit::{Failure, Outcome};
use super::output_format::OutputFormat;
use super::{acl, input, output};

const CONTEXT: &str = "Error performing login";

/// Log in with an auth method, and print the new ACL token
///
/// An OIDC method sends the browser to the provider, which must allow the redirect URI
/// `http://localhost:4649/oidc/callback`. A JWT method needs -login-token. To use the token in this
/// shell, run `export STEAD_TOKEN=$(stead login -t '{{.SecretID}}')`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Name of the auth method [default: the cluster's default method]
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    /// JWT to log in with; `@FILE` reads it from a file, and `-` from stdin
    #[arg(long, value_name = "JWT")]
    login_token: Option<String>,
    /// Local address to which the OIDC provider redirects the browser
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:4649")]
    oidc_callback_addr: String,
    /// Deprecated in Nomad; has no effect
    #[arg(long = "type", hide = true)]
    kind: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    if args.kind.is_some() {
        output::note(
            "warning: '-type' flag has been deprecated for stead login command and will be ignored.",
        );
    }
    // The token in the environment may be the expired one that this login replaces.
    let client = connection.with_token(String::new()).client();
    let methods = client.call(v1::auth_methods(), "Error listing ACL auth methods").await?;
    let method = choose(&methods, args.method.as_deref())?;
    connection.warn_if_unencrypted("the login");
    let token = match (method.is_oidc(), &args.login_token) {
        (true, None) => with_oidc(&client, &method.name, &args.oidc_callback_addr).await?,
        (false, Some(source)) => {
            let jwt = input::value(source)?;
            let request = json!({ "AuthMethodName": method.name, "LoginToken": jwt.trim() });
            client.call(v1::login().json().body(&request), CONTEXT).await?
        }
        (true, Some(_)) => {
            return Err(Failure::new(format!("auth method {} is not of type JWT", method.name))
                .hint("omit -login-token, or choose another method with -method"));
        }
        (false, None) => {
            return Err(Failure::new(format!("auth method {} needs a JWT", method.name))
                .hint("pass it with -login-token"));
        }
    };
    args.format.print(token, |token| {
        let detail = acl::token::detail(token);
        format!("Successfully logged in via {} and {}\n\n{detail}", method.kind, method.name)
    })
}

/// Returns the named method, or else the default or only one.
fn choose<'a>(methods: &'a [AuthMethod], name: Option<&str>) -> Result<&'a AuthMethod, Failure> {
    let is_chosen = |method: &&AuthMethod| match name {
        Some(name) => method.name == name,
        None => method.default || methods.len() == 1,
    };
    methods.iter().find(is_chosen).ok_or_else(|| {
        let failure = Failure::new(match name {
            Some(name) => format!("Error: method {name} not found in the state store. "),
            None => "Must specify an auth method name, no default found".to_owned(),
        });
        let names: Vec<&str> = methods.iter().map(|method| method.name.as_str()).collect();
        if names.is_empty() {
            failure.hint("the cluster has no auth method; see `stead acl auth-method create`")
        } else {
            failure.hint(format!("pass one of these with -method: {}", names.join(", ")))
        }
    })
}

async fn with_oidc(client: &Client, method: &str, address: &str) -> Result<Value, Failure> {
    let listener = Listener::bind(address).await?;
    let mut request = json!({
        "AuthMethodName": method,
        "RedirectURI": format!("http://{address}{}", callback::PATH),
        "ClientNonce": stead_sys::ids::uuid(),
    });
    let AuthUrl { url } = client.call(v1::start_oidc().body(&request), CONTEXT).await?;
    // The URL comes from the provider's discovery document, and is passed to the desktop.
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(Failure::new(format!("{CONTEXT}: the provider's URL is not HTTP or HTTPS")));
    }
    let browser = Browser::detect();
    let action = match &browser {
        Browser::Remote(ssh) => {
            let tunnel = ssh.tunnel(listener.port(), address);
            output::note(format!(
                "On your computer, open a tunnel to this host:\n\n    {tunnel}\n"
            ));
            "Then log in there at this address"
        }
        Browser::Local if browser.open(&url) => "Opening this address in your browser",
        Browser::Local => "Log in at this address",
    };
    output::note(format!("{action}:\n\n    {url}\n"));
    let state = callback::field(&url, "state");
    let query = listener.wait(&state).await?;
    if let Some(reason) = callback::refusal(&query) {
        let failure = Failure::new(format!("{CONTEXT}: the provider refused the login: {reason}"));
        let hint = "remove the scope from OIDCScopes, or add it to the client at the provider";
        let is_scope = callback::field(&query, "error") == "invalid_scope";
        return Err(if is_scope { failure.hint(hint) } else { failure });
    }
    request["State"] = state.into();
    request["Code"] = callback::field(&query, "code").into();
    request["Iss"] = callback::field(&query, "iss").into();
    client.call(v1::complete_oidc().json().body(&request), CONTEXT).await
}
