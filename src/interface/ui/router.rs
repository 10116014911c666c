//! The request pipeline.
//!
//! ```text
//! asset? ──▶ route lookup ──▶ session ──▶ login required? ──▶ CSRF check, form ──▶ handler
//! ```

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use stead_model::acl::Acl;
use stead_model::audit::{Channel, Origin};
use stead_sys::clock;
use tower::ServiceExt as _;
use tower_http::compression::CompressionLayer;

use crate::api::Api;
use crate::context::{Context, Ui};
use crate::error::{Result, UiError};
use crate::html::{Page, layout};
use crate::limits::{Limits, SMALL_FORM_BYTES};
use crate::params::Params;
use crate::route::{ActionHandler, Handler, Route};
use crate::session::{Sessions, csrf, origin_key};
use crate::settings::Settings;
use crate::{assets, ingress_socket, link, live, pages, response};

/// Maximum size of a form: a job file of 4 MiB, with every byte percent-encoded.
const MAX_FORM_BYTES: usize = 16 * 1024 * 1024;
const FORM_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns a router that serves the UI below `/ui` and passes all other requests to `api`.
pub fn mount(api: Router, settings: Settings) -> Router {
    let ui = Ui {
        api: api.clone(),
        sessions: Sessions::new(settings.sessions.clone(), settings.session_file.clone()),
        settings,
        limits: Limits::default(),
    };
    // Compression would delay the events of a stream, whose size is unknown.
    let has_length = |_, _, headers: &axum::http::HeaderMap, _: &axum::http::Extensions| {
        headers.contains_key(header::CONTENT_LENGTH)
    };
    let compression = CompressionLayer::new().compress_when(has_length);
    let ui = Router::new().fallback(handle).layer(compression).with_state(Arc::new(ui));
    Router::new().fallback_service(tower::service_fn(move |request: Request<Body>| {
        let path = request.uri().path();
        let router = if path == "/ui" || path.starts_with("/ui/") { &ui } else { &api };
        router.clone().oneshot(request)
    }))
}

async fn handle(State(ui): State<Arc<Ui>>, request: Request<Body>) -> Response {
    let (mut request, body) = request.into_parts();
    // HTTP/2 has the host in the URI.
    let authority = request.uri.authority().and_then(|it| HeaderValue::from_str(it.as_str()).ok());
    request.headers.extend(authority.map(|authority| (header::HOST, authority)));
    let mut response = match request.uri.path().strip_prefix(assets::PREFIX) {
        Some(name) => assets::serve(name),
        None => Box::pin(dispatch(ui, request, body)).await,
    };
    let length = response.body().size_hint().exact().filter(|length| *length > 0);
    let headers = response.headers_mut();
    headers.extend(length.map(|length| (header::CONTENT_LENGTH, length.into())));
    response::add_security_headers(headers);
    response
}

async fn dispatch(ui: Arc<Ui>, request: Parts, body: Body) -> Response {
    if !matches!(request.method, Method::GET | Method::POST) {
        return (StatusCode::METHOD_NOT_ALLOWED, "Invalid method").into_response();
    }
    let path = request.uri.path().trim_start_matches("/ui").trim_matches('/');
    if request.method == Method::POST
        && let Some(name) = crate::route::matches(pages::git::webhook::PATTERN, path)
    {
        return Box::pin(pages::git::webhook::serve(&ui, &request, &name.concat(), body)).await;
    }
    let (route, wildcards) = pages::find(&request.method, path);
    let mut cx = match context(ui, &request, wildcards).await {
        Ok(cx) => cx,
        Err(error) => return (error.status, error.message).into_response(),
    };
    // A public page has no updates, and its stream would never end for lack of a login.
    let live = cx.query.take(live::PARAM).filter(|_| !route.is_public);
    let access = authenticate(&mut cx, route).await;
    let new_cookie = cx.session.new_cookie(&cx);
    let mut response = match (route.handler, access, live) {
        (Handler::Action(handler), access, _) => {
            let result = async {
                access?;
                if route.is_public {
                    return act(cx, route, handler, body).await;
                }
                // A confirmed action completes even if the user leaves the page.
                let tasks = cx.ui.settings.tasks.clone();
                tasks.persist("action", act(cx, route, handler, body)).await
            };
            return result.await.unwrap_or_else(|error| response::action_error(&error));
        }
        // The browser reconnects until the session can be looked up.
        (Handler::Page(_), Err(error), Some(_)) if cx.session.failure.is_some() => {
            return (error.status, error.message).into_response();
        }
        // The stream authenticates before each update.
        (Handler::Page(handler), _, Some(digest)) => {
            let stream = live::stream(&cx, route, handler, digest);
            return stream.unwrap_or_else(|error| (error.status, error.message).into_response());
        }
        (_, Err(error), _) if error.status == StatusCode::UNAUTHORIZED => {
            login_required(&cx, &error)
        }
        // A one-time token is used on the login page, even if this page needs no other login.
        _ if !route.is_public && !cx.query.get("ott").is_empty() => to_login(&cx),
        (Handler::Page(handler), Ok(()), None) => match handler(&cx).await {
            Ok(page) => layout::document(&cx, &page),
            Err(error) => layout::document(&cx, &Page::error(&cx, &error)),
        },
        (Handler::Raw(handler), Ok(()), _) => match handler(cx.clone(), request).await {
            Ok(response) => response,
            Err(error) => layout::document(&cx, &Page::error(&cx, &error).fixed()),
        },
        (_, Err(error), _) => layout::document(&cx, &Page::error(&cx, &error)),
    };
    if !response.headers().contains_key(header::SET_COOKIE) {
        response.headers_mut().extend(new_cookie.map(|cookie| (header::SET_COOKIE, cookie)));
    }
    response
}

async fn context(ui: Arc<Ui>, request: &Parts, wildcards: Vec<String>) -> Result<Context> {
    let session = ui.sessions.resolve(&request.headers).await?;
    let mut connection = request.extensions.clone();
    drop(connection.remove::<hyper::upgrade::OnUpgrade>());
    // The ingress sets this header. The API ignores it for a connection that has its own address.
    let address = request.headers.get("x-real-ip").and_then(|it| it.to_str().ok()?.parse().ok());
    connection.insert(Origin { channel: Channel::Ui, address });
    Ok(Context {
        api: Api::new(ui.api.clone(), session.token.clone(), connection),
        ui,
        session,
        acl: no_permissions(),
        headers: request.headers.clone(),
        path: request.uri.path().to_owned(),
        wildcards,
        query: Params::parse(request.uri.query().unwrap_or_default().as_bytes())?,
        form: Params::default(),
        now: clock::unix_nanos(),
    })
}

fn no_permissions() -> Acl {
    Acl::Limited { policies: Vec::new(), own: None }
}

/// Sets the caller's permissions. Fails with a 401 if the route needs a login and there is none.
pub(crate) async fn authenticate(cx: &mut Context, route: &Route) -> Result<()> {
    let is_logged_in = match cx.api.acl().await {
        // The anonymous policy is not meant for the internet.
        Ok(_) if cx.session.token.is_none() && cx.headers.contains_key(ingress_socket::HEADER) => {
            cx.acl = no_permissions();
            false
        }
        Ok(acl) => {
            cx.acl = acl;
            // The anonymous policy, or a cluster without ACLs, needs no login.
            cx.session.token.is_some() || cx.acl != no_permissions()
        }
        Err(error) if error.is_denied() => {
            (cx.session.token, cx.api) = (None, cx.api.with_token(None));
            cx.acl = no_permissions();
            false
        }
        Err(error) if !route.is_public => return Err(error),
        Err(_) => false,
    };
    if is_logged_in || route.is_public {
        return Ok(());
    }
    if let Some(error) = &cx.session.failure {
        return Err(error.clone());
    }
    Err(UiError::new(StatusCode::UNAUTHORIZED, "You are not logged in, or your login has expired.")
        .hint("Log in again in another tab, then retry here."))
}

/// Sends a navigation to the login page, and rejects any other request.
fn login_required(cx: &Context, error: &UiError) -> Response {
    if cx.header("accept").contains("text/event-stream") || !cx.header("upgrade").is_empty() {
        return (error.status, error.message.clone()).into_response();
    }
    to_login(cx)
}

/// Redirects to the login page, with the one-time token that Nomad's CLI puts on any page.
fn to_login(cx: &Context) -> Response {
    let login = link::login(&cx.url_with(&[("ott", "")]));
    response::redirect(&link::with_query(&login, &[("ott", cx.query.get("ott"))]))
}

async fn act(
    mut cx: Context,
    route: &Route,
    handler: ActionHandler,
    body: Body,
) -> Result<Response> {
    csrf::check(&cx, cx.header(csrf::HEADER))?;
    if !route.is_public {
        origin_key::check(&cx, cx.header(origin_key::HEADER))?;
    }
    let limit = if route.is_public { SMALL_FORM_BYTES } else { MAX_FORM_BYTES };
    let (ui, caller) = (Arc::clone(&cx.ui), cx.caller());
    let declared = body.size_hint().upper().and_then(|size| usize::try_from(size).ok());
    let max_bytes = declared.unwrap_or(limit).min(limit);
    let read = async {
        let permit = ui.limits.form(caller, max_bytes).await;
        (axum::body::to_bytes(body, limit).await, permit)
    };
    let Ok((body, _permit)) = tokio::time::timeout(FORM_TIMEOUT, read).await else {
        return Err(UiError::invalid("The form did not arrive in time.").hint("Try again."));
    };
    let size = stead_api::size::binary(limit as u64);
    let body = body
        .map_err(|_| UiError::invalid(format!("The form is incomplete, or larger than {size}.")))?;
    cx.form = Params::parse(&body)?;
    Ok(handler(&cx).await.map_err(|error| error.shown(cx.role()))?.into_response())
}
