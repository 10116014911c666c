//! Runs the middlewares of a route.
//!
//! Each step may change the request or answer it. The steps that passed a request on then change
//! the response, in reverse order.

mod basic_auth;
mod buckets;
mod client;
mod compress;
mod forward_auth;
mod forwarded;
mod headers;
mod login;
mod path;
mod rate_limit;
mod redirect;
mod replace;
mod request;
#[cfg(test)]
mod tests;
mod web_ui;

use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use stead_routes::middleware::{Compress, Middleware};
use stead_routes::table::HttpRoute;

pub(crate) use self::login::pages::page;
pub use self::login::take_credentials;
use crate::body::{self, Request, Response};
use crate::context::Context;
use crate::front::is_listed;
use crate::observe::UserName;

/// The middlewares of one route. All workers share it.
#[derive(Debug)]
pub struct Chain {
    steps: Vec<Arc<Step>>,
}

#[derive(Debug)]
struct Step {
    config: Middleware,
    state: State,
}

/// The compiled settings, caches and buckets of a step.
#[derive(Debug)]
enum State {
    None,
    Headers(Box<headers::Headers>),
    BasicAuth(Box<basic_auth::BasicAuth>),
    ForwardAuth(Box<forward_auth::ForwardAuth>),
    RateLimit(rate_limit::RateLimit),
    Login(Box<login::Login>),
    WebUi(web_ui::WebUi),
}

/// The result of a step.
enum Flow<'a> {
    /// The request continues.
    Next,
    /// The request continues, and the step changes the response.
    Then(Edit<'a>),
    /// The step answers the request.
    Respond(Response),
}

/// A change to the response.
enum Edit<'a> {
    Headers(headers::Edit<'a>),
    Compress(&'a Compress, Option<compress::Encoding>),
    /// `Set-Cookie` values from an authentication server.
    Cookies(Vec<HeaderValue>),
    /// The name for the access log.
    User(HeaderValue),
    /// That name, and the credential on which a streamed response depends.
    Login(HeaderValue, Box<login::Grant>),
}

impl Chain {
    /// Prepares the middlewares of `route`. `previous` belongs to the same route in the last table,
    /// and its unchanged steps keep their state. After an error, the route answers 500.
    pub fn new(route: &HttpRoute, previous: Option<&Self>) -> Result<Self, String> {
        let mut unused = previous.map(|chain| chain.steps.clone()).unwrap_or_default();
        let step = |config: &Middleware| match unused.iter().position(|it| it.config == *config) {
            Some(position) => Ok(unused.remove(position)),
            None => Step::new(config).map(Arc::new),
        };
        Ok(Self { steps: route.middlewares.iter().map(step).collect::<Result<_, _>>()? })
    }

    /// Returns whether the caller may skip [`Self::run`].
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Answers `request`, or passes it to `next`.
    ///
    /// The URI has only a normalized path and the query. `Host` and the forwarding headers are set,
    /// cookies are in one field, and hop-by-hop headers are gone, except those of an upgrade.
    pub async fn run(
        &self,
        mut request: Request,
        context: &Context<'_>,
        next: impl AsyncFnOnce(Request) -> Response,
    ) -> Response {
        let original = request::Original::of(&request, context);
        let (mut edits, mut answer) = (Vec::new(), None);
        for step in &self.steps {
            let flow = if matches!(step.state, State::Login(_)) && headers::is_preflight(&request) {
                Flow::Respond(self.answer_preflight(&mut request, &original))
            } else {
                step.run(&mut request, &original, context).await
            };
            match flow {
                Flow::Next => {}
                Flow::Then(edit) => edits.push(edit),
                Flow::Respond(response) => {
                    answer = Some(response);
                    break;
                }
            }
        }
        drop(original);
        let mut response = match answer {
            Some(response) => response,
            None => next(request).await,
        };
        for edit in edits.into_iter().rev() {
            edit.apply(&mut response);
        }
        response
    }

    /// A CORS preflight has no credentials, so it cannot pass a login, and the proxy answers it.
    fn answer_preflight(&self, request: &mut Request, original: &request::Original) -> Response {
        for step in &self.steps {
            if let State::Headers(it) = &step.state
                && it.has_cors()
                && let Flow::Respond(response) = it.run(request, original)
            {
                return response;
            }
        }
        headers::allow_without_cookies(request.headers())
    }
}

impl Step {
    fn new(config: &Middleware) -> Result<Self, String> {
        let state = match config {
            Middleware::Headers(it) => State::Headers(Box::new(headers::Headers::new(it)?)),
            Middleware::BasicAuth(it) => {
                State::BasicAuth(Box::new(basic_auth::BasicAuth::new(it)?))
            }
            Middleware::ForwardAuth(it) => {
                State::ForwardAuth(Box::new(forward_auth::ForwardAuth::new(it)?))
            }
            Middleware::RateLimit(it) => State::RateLimit(rate_limit::RateLimit::new(it)),
            Middleware::Login(it) => State::Login(Box::new(login::Login::new(it))),
            Middleware::WebUi => State::WebUi(web_ui::WebUi::new()),
            _ => State::None,
        };
        Ok(Self { config: config.clone(), state })
    }

    /// The futures of slow steps are boxed, to keep that of every request small.
    async fn run(
        &self,
        request: &mut Request,
        original: &request::Original,
        context: &Context<'_>,
    ) -> Flow<'_> {
        match &self.state {
            State::None => self.run_stateless(request, original, context),
            State::Headers(it) => it.run(request, original),
            State::RateLimit(it) => it.run(request, context).await,
            State::BasicAuth(it) => Box::pin(it.run(request, context)).await,
            State::ForwardAuth(it) => Box::pin(it.run(request, original, context)).await,
            State::Login(it) => Box::pin(it.run(request, original, context)).await,
            State::WebUi(it) => Flow::Respond(Box::pin(it.run(request, original, context)).await),
        }
    }

    fn run_stateless(
        &self,
        request: &mut Request,
        original: &request::Original,
        context: &Context<'_>,
    ) -> Flow<'_> {
        match &self.config {
            Middleware::IpAllowList(ranges) => {
                if is_listed(ranges, context.client) {
                    return Flow::Next;
                }
                refuse(StatusCode::FORBIDDEN, "the client's address is not allowed", context)
            }
            Middleware::RedirectScheme { scheme, port, permanent } => {
                let url = redirect::with_scheme(request, original, scheme, *port);
                redirect::to(url, request.method(), *permanent)
            }
            Middleware::RedirectRegex { regex, replacement, permanent } => {
                redirect::replaced(request, original, regex, replacement, *permanent)
            }
            Middleware::StripPrefix(prefixes) => path::strip_prefix(request, prefixes),
            Middleware::StripPrefixRegex(patterns) => path::strip_prefix_regex(request, patterns),
            Middleware::AddPrefix(prefix) => path::add_prefix(request, prefix),
            Middleware::ReplacePath(new) => path::replace(request, new),
            Middleware::ReplacePathRegex { regex, replacement } => {
                path::replace_regex(request, regex, replacement)
            }
            Middleware::Compress(config) => compress::run(request, config),
            Middleware::Headers(_)
            | Middleware::BasicAuth(_)
            | Middleware::ForwardAuth(_)
            | Middleware::RateLimit(_)
            | Middleware::Login(_)
            | Middleware::WebUi => Flow::Respond(body::status(StatusCode::INTERNAL_SERVER_ERROR)),
        }
    }
}

impl Edit<'_> {
    fn apply(self, response: &mut Response) {
        match self {
            Self::Headers(edit) => edit.apply(response.headers_mut()),
            Self::Compress(config, encoding) => compress::apply(response, config, encoding),
            Self::Cookies(cookies) => forward_auth::add_cookies(response.headers_mut(), cookies),
            Self::User(name) => drop(response.extensions_mut().insert(UserName(name))),
            Self::Login(name, grant) => {
                response.extensions_mut().insert(UserName(name));
                grant.guard(response);
            }
        }
    }
}

/// Answers with `status`, and records `cause` for the access log.
fn refuse(status: StatusCode, cause: &'static str, context: &Context<'_>) -> Flow<'static> {
    context.failure.set(Some(cause));
    Flow::Respond(body::status(status))
}
