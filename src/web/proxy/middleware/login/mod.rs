//! stead's own login in front of a route. `stead_routes::login_message` describes the protocol.
//!
//! The login reserves no path, because the route may match only some. A code returns in the query
//! of the URL that the user asked for.

mod credentials;
pub(super) mod pages;
mod revocation;
mod verdicts;

use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use stead_routes::login_message::{
    CODE_PARAM, Check, Code, SITE_LOGIN_PATH, Session, Signed as _, Ticket, User, Verdict, derive,
};
use stead_routes::middleware::login as config;
use stead_sys::text::escape_controls;
use stead_sys::{clock, ids};

pub use self::credentials::take_credentials;
use self::credentials::{Credentials, SESSION_COOKIE, STATE_COOKIE, USER_HEADER};
pub(super) use self::revocation::Grant;
use self::verdicts::{Entry, Verdicts};
use super::buckets::{Buckets, too_many_requests};
use super::request::{Original, split_port, target, text};
use super::{Edit, Flow};
use crate::body::{Request, Response};
use crate::context::Context;

const SESSION_SECS: i64 = 24 * 3_600;
/// Time for the user to log in at the web UI.
const TICKET_SECS: i64 = 15 * 60;
/// The web UI keeps the ticket in a cookie during an OIDC login.
const MAX_TARGET_BYTES: usize = 900;
const MAX_TOKEN_BYTES: usize = 256;
/// A client gets this many checks of unknown tokens, and then one more in each interval.
const GUESS_BURST: u64 = 60;
const GUESS_INTERVAL: Duration = Duration::from_secs(1);
/// The query that deletes the cookie.
const LOGOUT_QUERY: &str = "stead_logout";

#[derive(Debug)]
pub(super) struct Login {
    config: config::Login,
    /// Digest of `config.access`.
    access: String,
    verdicts: Arc<Verdicts>,
    guesses: Buckets,
}

/// One request to a route with a login.
struct Visit<'a> {
    /// The host, with its port unless that is 443.
    authority: String,
    /// The path and the query, without a code.
    target: &'a str,
    code: Option<&'a str>,
    credentials: Credentials,
    /// Whether a browser loads a page, so that it can follow a redirect to the login.
    is_navigation: bool,
    now: i64,
}

fn now_secs() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}

impl<'a> Visit<'a> {
    fn new(request: &Request, original: &'a Original, context: &Context<'_>) -> Self {
        let host = original.host.as_ref().and_then(|host| host.to_str().ok());
        let authority = match split_port(host.unwrap_or_default()).1 {
            None | Some(443) => context.host.to_owned(),
            Some(port) => format!("{}:{port}", context.host),
        };
        let whole = target(&original.uri);
        let with_code = whole.rsplit_once(['?', '&']).and_then(|(target, last)| {
            let code = last.strip_prefix(CODE_PARAM)?.strip_prefix('=')?;
            original.uri.query().map(|_| (target, code))
        });
        Self {
            authority,
            target: with_code.map_or(whole, |(target, _)| target),
            code: with_code.map(|(_, code)| code),
            credentials: request.extensions().get().cloned().unwrap_or_default(),
            is_navigation: request.method() == Method::GET
                && text(request.headers(), "accept").contains("text/html"),
            now: now_secs(),
        }
    }

    fn url(&self) -> String {
        format!("https://{}{}", self.authority, self.target)
    }
}

/// Removes the headers in which API clients send a token, and returns it. With any other
/// credential, `Authorization` belongs to the app, unless it repeats that token.
fn take_token(headers: &mut HeaderMap, own_header: &str, has_session: bool) -> Option<String> {
    let explicit = [own_header, text(headers, "x-nomad-token")];
    let explicit = explicit.into_iter().map(str::trim).find(|token| !token.is_empty());
    let bearer = text(headers, "authorization").split_once(' ');
    let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let bearer = bearer.map(|(_, token)| token.trim());
    let token = explicit.or_else(|| bearer.filter(|_| !has_session));
    let (is_in_bearer, token) = (token.is_some() && token == bearer, token.map(str::to_owned));
    if is_in_bearer {
        headers.remove(AUTHORIZATION);
    }
    headers.remove("x-nomad-token");
    token
}

fn admit(request: &mut Request, user: &User, grant: Grant) -> Flow<'static> {
    let name = HeaderValue::from_str(&escape_controls(&user.name, &[]));
    let name = name.unwrap_or_else(|_| HeaderValue::from_static(""));
    request.headers_mut().insert(USER_HEADER, name.clone());
    Flow::Then(Edit::Login(name, Box::new(grant)))
}

fn unauthorized() -> Response {
    let text = "This site needs a valid stead token in the header X-Stead-Token.\n";
    let mut response = pages::text(StatusCode::UNAUTHORIZED, text);
    let challenge = HeaderValue::from_static("Bearer realm=\"stead\"");
    response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    response
}

fn unavailable(context: &Context<'_>) -> Response {
    context.failure.set(Some("the agent cannot check the login"));
    pages::text(StatusCode::SERVICE_UNAVAILABLE, "The login cannot be checked right now.\n")
}

impl Login {
    pub(super) fn new(config: &config::Login) -> Self {
        let access = serde_json::to_string(&config.access).unwrap_or_default();
        Self {
            config: config.clone(),
            access: derive(&config.key, &["access", &access]),
            verdicts: Arc::new(Verdicts::new()),
            guesses: Buckets::new(GUESS_INTERVAL, GUESS_BURST),
        }
    }

    pub(super) async fn run(
        &self,
        request: &mut Request,
        original: &Original,
        context: &Context<'_>,
    ) -> Flow<'static> {
        if self.config.key.is_empty() {
            return Flow::Respond(unavailable(context));
        }
        if !original.is_https {
            return Flow::Respond(pages::text(StatusCode::FORBIDDEN, "This site needs HTTPS.\n"));
        }
        let visit = Visit::new(request, original, context);
        let session = Session::verify(&self.config.key, &visit.credentials.session, visit.now);
        let session = session.filter(|session| session.authority == visit.authority);
        if let Some(code) = visit.code {
            return Flow::Respond(self.redeem(code, &visit, session.is_some(), context).await);
        }
        if original.uri.query() == Some(LOGOUT_QUERY) {
            let text = "<p>Your login in stead's web UI continues.</p>";
            let page = pages::page(StatusCode::OK, "You are logged out of this site", text);
            return Flow::Respond(pages::with_cookie(page, SESSION_COOKIE, "", 0));
        }
        let token = take_token(request.headers_mut(), &visit.credentials.token, session.is_some());
        let has_token = token.is_some();
        let is_plausible = |token: &str| {
            token.len() <= MAX_TOKEN_BYTES && token.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let grant = match (token, session) {
            (Some(token), _) if is_plausible(&token) => self.grant(token, None),
            (None, Some(session)) => self.session_grant(session),
            _ => return Flow::Respond(self.not_logged_in(&visit, has_token, context)),
        };
        Flow::Respond(match self.decide(&grant, context).await {
            Ok(Some(Verdict::Allowed(user))) => return admit(request, &user, grant),
            Ok(Some(Verdict::Forbidden)) => self.forbidden(&visit, context),
            Ok(Some(Verdict::Invalid)) => self.not_logged_in(&visit, has_token, context),
            Ok(None) => unavailable(context),
            Err(wait) => too_many_requests(wait, context),
        })
    }

    fn grant(&self, token: String, encrypted_for: Option<String>) -> Grant {
        let check = Check { token, encrypted_for, access: self.config.access.clone() };
        Grant { verdicts: Arc::clone(&self.verdicts), check, at_login: None }
    }

    fn session_grant(&self, session: Session) -> Grant {
        let at_login = Entry::new(Verdict::Allowed(session.user), session.checked);
        let at_login = (session.access == self.access).then_some(at_login);
        Grant { at_login, ..self.grant(session.token, Some(session.authority)) }
    }

    /// Fails with the time to wait if the client has sent too many unknown tokens.
    async fn decide(
        &self,
        grant: &Grant,
        context: &Context<'_>,
    ) -> Result<Option<Verdict>, Duration> {
        let is_guess = self.verdicts.is_guess(&grant.check);
        if is_guess {
            self.guesses.take(context)?;
        }
        let verdict = grant.verdict().await;
        if is_guess && verdict != Some(Verdict::Invalid) && verdict.is_some() {
            self.guesses.refund(context);
        }
        Ok(verdict)
    }

    fn not_logged_in(&self, visit: &Visit<'_>, has_token: bool, context: &Context<'_>) -> Response {
        context.failure.set(Some("not logged in"));
        if visit.is_navigation && !has_token { self.start(visit) } else { unauthorized() }
    }

    /// Sends the browser to the web UI.
    fn start(&self, visit: &Visit<'_>) -> Response {
        let config = &self.config;
        // With a rule that matches any host, a client could have the code sent to its own server.
        if config.ui_url.is_empty() || !config.authorities.contains(&visit.authority) {
            return unauthorized();
        }
        // Another tab may be in the middle of a login with this value.
        let kept = Some(&visit.credentials.state)
            .filter(|it| it.len() == 36 && it.bytes().all(|byte| byte.is_ascii_graphic()));
        let state = kept.cloned().unwrap_or_else(ids::uuid);
        let targets = [visit.target, visit.target.split('?').next().unwrap_or_default()];
        // A shorter path could belong to a route without a login, whose app would get the code.
        let is_usable = |it: &&str| it.len() <= MAX_TARGET_BYTES && it.starts_with('/');
        let Some(target) = targets.into_iter().find(is_usable) else {
            let text = "This address is too long for a login. Log in at a shorter one first.\n";
            return pages::text(StatusCode::URI_TOO_LONG, text);
        };
        let ticket = Ticket {
            authority: visit.authority.clone(),
            target: target.to_owned(),
            state: derive(&config.key, &["state", &state]),
            expires: visit.now + TICKET_SECS,
        };
        let path = format!("{SITE_LOGIN_PATH}?ticket={}", ticket.sign(&config.key));
        let url = format!("{}{path}", config.ui_url);
        let response = if config.has_ui_host {
            pages::redirect(url)
        } else {
            let content = format!(
                "{}<p>If you reach the web UI at another address, open this path there:</p>\
                 <p><code>{path}</code></p><p>Never enter a stead token on this site.</p>",
                pages::link(&url, "Log in with stead's web UI")
            );
            pages::page(StatusCode::UNAUTHORIZED, "This site needs a login", &content)
        };
        pages::with_cookie(response, STATE_COOKIE, &state, TICKET_SECS)
    }

    /// Exchanges a code for a cookie, and redirects to the same URL without the code.
    async fn redeem(
        &self,
        code: &str,
        visit: &Visit<'_>,
        has_session: bool,
        context: &Context<'_>,
    ) -> Response {
        let key = &self.config.key;
        let state = derive(key, &["state", &visit.credentials.state]);
        let code = Code::verify(key, code, visit.now);
        let code = code.filter(|code| code.authority == visit.authority && code.state == state);
        let failed = || {
            context.failure.set(Some("invalid login code"));
            let text = "<p>It took too long, or began in another browser. It needs cookies.</p>";
            let content = text.to_owned() + &pages::link(&visit.url(), "Try again");
            pages::page(StatusCode::FORBIDDEN, "The login failed", &content)
        };
        let Some(Code { authority, token, .. }) = code else {
            // Another tab was faster, or the user went back.
            return if has_session { pages::redirect(visit.url()) } else { failed() };
        };
        let grant = self.grant(token.clone(), Some(authority.clone()));
        let user = match grant.verdict().await {
            Some(Verdict::Allowed(user)) => user,
            Some(Verdict::Forbidden) => return self.forbidden(visit, context),
            Some(Verdict::Invalid) => return failed(),
            None => return unavailable(context),
        };
        let (access, checked, expires) = (self.access.clone(), visit.now, visit.now + SESSION_SECS);
        let session = Session { authority, token, user, access, checked, expires }.sign(key);
        let response = pages::with_cookie(pages::redirect(visit.url()), STATE_COOKIE, "", 0);
        pages::with_cookie(response, SESSION_COOKIE, &session, SESSION_SECS)
    }

    fn forbidden(&self, visit: &Visit<'_>, context: &Context<'_>) -> Response {
        context.failure.set(Some("the token does not allow this route"));
        // Without the UI's address, the link would lead to a page of the app.
        if !visit.is_navigation || self.config.ui_url.is_empty() {
            return pages::text(StatusCode::FORBIDDEN, "Your token does not allow this site.\n");
        }
        let ui = pages::link(&format!("{}/ui/login", self.config.ui_url), "Use another token");
        let content = ui + &pages::link(&visit.url(), "Try again");
        let page =
            pages::page(StatusCode::FORBIDDEN, "Your token does not allow this site", &content);
        // The next attempt then uses the current login of the web UI.
        pages::with_cookie(page, SESSION_COOKIE, "", 0)
    }
}
