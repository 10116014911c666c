//! Serves the UI of this source tree for a running agent, without rebuilding the agent.
//!
//! Usage: `cargo run -p stead-ui --example preview -- LISTEN_ADDRESS AGENT_ADDRESS SESSION_FILE`

use std::error::Error;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, Request, Response, StatusCode, header};
use axum::response::IntoResponse as _;
use hyper_util::rt::TokioIo;
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_ui::Settings;
use tokio::net::{TcpListener, TcpStream};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [listen, agent, sessions] = args.as_slice() else {
        return Err("expected LISTEN_ADDRESS AGENT_ADDRESS SESSION_FILE".into());
    };
    let stop = CancellationToken::new();
    let tasks = TaskSet::new("preview", &stop);
    let api = Router::new().fallback(proxy).with_state((agent.clone(), tasks.clone()));
    let ui = stead_ui::mount(api, Settings::new(sessions.into(), tasks, stop));
    Ok(axum::serve(TcpListener::bind(listen).await?, ui).await?)
}

async fn proxy(
    State((agent, tasks)): State<(String, TaskSet)>,
    request: Request<Body>,
) -> Response<Body> {
    let forwarded = forward(&agent, &tasks, request).await;
    forwarded.unwrap_or_else(|error| (StatusCode::BAD_GATEWAY, error.to_string()).into_response())
}

async fn forward(
    agent: &str,
    tasks: &TaskSet,
    mut request: Request<Body>,
) -> Result<Response<Body>, Box<dyn Error + Send + Sync>> {
    let stream = TokioIo::new(TcpStream::connect(agent).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    tasks.spawn("connection", async { drop(connection.with_upgrades().await) });
    request.headers_mut().insert(header::HOST, HeaderValue::from_str(agent)?);
    let browser = hyper::upgrade::on(&mut request);
    let mut response = sender.send_request(request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let agent = hyper::upgrade::on(&mut response);
        tasks.spawn("upgrade", async {
            if let Ok((browser, agent)) = futures::try_join!(browser, agent) {
                drop(
                    tokio::io::copy_bidirectional(
                        &mut TokioIo::new(browser),
                        &mut TokioIo::new(agent),
                    )
                    .await,
                );
            }
        });
    }
    Ok(response.map(Body::new))
}
