//! The event stream, over an in-memory state.

use std::sync::Arc;

use axum::body::{Body, BodyDataStream};
use axum::http::Request;
use futures::StreamExt as _;
use serde_json::Value;
use stead_http::{Context, router};
use stead_model::{Node, Timestamp};
use stead_state::{Command, EventBatch, Operation, State, Watch, apply};
use tower::ServiceExt as _;

use super::{StubAgent, send};

fn register(watch: &Watch, id: &str) {
    let mut state = State::clone(&watch.state());
    let node = Node { id: id.into(), secret_id: "secret".to_owned(), ..Node::default() };
    let command = Command { time: Timestamp(1), intent: Operation::RegisterNode(Box::new(node)) };
    let index = state.index() + 1;
    let applied = apply(&mut state, &command, index);
    let batch = EventBatch { index, events: applied.events };
    watch.publish(Arc::new(state), &applied.changes, [batch]);
}

async fn follow(watch: &Watch, query: &str) -> BodyDataStream {
    let watch = Some(watch.clone());
    let cx = Context {
        server: None,
        watch,
        local: None,
        others: None,
        facts: Arc::new(StubAgent),
        acl: None,
    };
    let request = Request::builder().uri(format!("/v1/event/stream?{query}"));
    let response = router(cx).oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(response.headers()["content-type"], "application/json");
    response.into_body().into_data_stream()
}

async fn line(stream: &mut BodyDataStream) -> Value {
    let bytes = stream.next().await.unwrap().unwrap();
    assert_eq!(bytes.last(), Some(&b'\n'));
    serde_json::from_slice(&bytes).unwrap()
}

#[tokio::test]
async fn streams_matching_topics_from_the_requested_index() {
    let watch = Watch::new(Arc::new(State::new()));
    for id in ["a", "b", "a"] {
        register(&watch, id);
    }
    let mut stream = follow(&watch, "topic=Job&topic=Node:a&index=2").await;
    assert_eq!(line(&mut stream).await, serde_json::json!({}));
    let first = line(&mut stream).await;
    assert_eq!(first["Index"], 3);
    let event = &first["Events"][0];
    assert_eq!((&event["Topic"], &event["Type"]), (&"Node".into(), &"NodeRegistration".into()));
    assert_eq!(event["Payload"]["Node"]["SecretID"], "");
    register(&watch, "b");
    register(&watch, "a");
    assert_eq!(line(&mut stream).await["Index"], 5);
}

#[tokio::test]
async fn invalid_index_is_rejected() {
    let path = "/v1/event/stream?index=x";
    let expected = "Unable to parse index: strconv.Atoi: parsing \"x\": invalid syntax";
    assert_eq!(send("GET", path, &[], "").await.text, expected);
}
