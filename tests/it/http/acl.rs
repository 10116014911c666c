//! ACL enforcement by the router, over an in-memory server.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use futures::StreamExt as _;
use serde_json::{Value, json};
use stead_http::{Acl, Context, router};
use stead_model::{Job, JobType};
use tower::ServiceExt as _;

use super::{Alone, Reply, ask_of};
use crate::server::harness::{Crowd, job};

struct Guarded {
    crowd: Crowd,
    cx: Context,
    /// The management token.
    root: String,
}

impl Guarded {
    async fn new() -> Self {
        let crowd = Crowd::new().await;
        let (server, watch) = (Some(crowd.server.clone()), Some(crowd.server.watch().clone()));
        let facts = Arc::new(Alone);
        let acl = Some(Acl::default());
        let cx = Context { server, watch, local: None, others: None, facts, acl };
        let root = crowd.server.management_token().reveal().to_owned();
        Self { crowd, cx, root }
    }

    async fn ask(&self, token: &str, method: &str, path: &str, body: Value) -> Reply {
        let body: &'static str = Box::leak(body.to_string().into_boxed_str());
        ask_of(self.cx.clone(), method, path, &[("x-nomad-token", token)], body).await
    }

    async fn get(&self, token: &str, path: &str) -> (u16, String) {
        let reply = self.ask(token, "GET", path, Value::Null).await;
        (reply.status.as_u16(), reply.text)
    }

    /// Creates a policy and returns the secret of a token that has it.
    async fn token(&self, name: &str, rules: &str) -> String {
        let policy = json!({ "Name": name, "Rules": rules });
        let path = format!("/v1/acl/policy/{name}");
        let put = self.ask(&self.root, "PUT", &path, policy).await;
        assert_eq!(put.status, 200, "{}", put.text);
        let token = json!({ "Name": name, "Type": "client", "Policies": [name] });
        secret(&self.ask(&self.root, "PUT", "/v1/acl/token", token).await)
    }
}

fn secret(reply: &Reply) -> String {
    let token: Value =
        serde_json::from_str(&reply.text).unwrap_or_else(|_| panic!("{}", reply.text));
    token["SecretID"].as_str().unwrap().to_owned()
}

fn names(list: &str) -> Vec<String> {
    let list: Vec<Value> = serde_json::from_str(list).unwrap_or_else(|_| panic!("{list}"));
    list.iter().map(|one| one["ID"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn everybody_sees_what_is_theirs_to_see_and_nothing_else() {
    let world = Guarded::new().await;
    let team = world.ask(&world.root, "PUT", "/v1/namespace", json!({ "Name": "team" })).await;
    assert_eq!(team.status, 200, "{}", team.text);
    for (id, namespace) in [("web", "default"), ("db", "team")] {
        let job = Job { namespace: namespace.into(), ..job(id, JobType::Service, 0, 1) };
        world.crowd.register(job).await;
    }
    let reader = world.token("reader", r#"namespace "team" { policy = "read" }"#).await;
    let listed = async |token: &str, path: &str| names(&world.get(token, path).await.1);
    assert_eq!(listed(&world.root, "/v1/jobs?namespace=*").await, ["web", "db"]);
    assert_eq!(listed(&reader, "/v1/jobs?namespace=*").await, ["db"]);
    assert_eq!(listed(&reader, "/v1/jobs?namespace=team").await, ["db"]);
    let denied = (403, "Permission denied".to_owned());
    assert_eq!(world.get(&reader, "/v1/jobs").await, denied);
    assert_eq!(world.get("", "/v1/jobs").await, denied);
    assert_eq!(world.get("not a token", "/v1/regions").await, denied);
    assert_eq!(world.get("", "/v1/regions").await.0, 200);
    let both = json!({ "Jobs": [
        { "ID": "web", "Namespace": "default" }, { "ID": "db", "Namespace": "team" },
    ] });
    let path = "/v1/jobs/statuses?namespace=team";
    let statuses = world.ask(&reader, "POST", path, both).await;
    assert_eq!(names(&statuses.text), ["db"]);
    let path = "/v1/jobs/statuses?namespace=*";
    let everywhere = world.ask(&reader, "POST", path, json!({})).await;
    assert_eq!(names(&everywhere.text), ["db"]);

    let reply = world.ask(&reader, "DELETE", "/v1/job/db?namespace=team", Value::Null).await;
    assert_eq!(reply.status, 403);
    let reason = reply.headers["x-stead-reason"].to_str().unwrap();
    assert!(reason.contains("`submit-job`") && reason.contains("`team`"), "{reason}");
    let own = world.get(&reader, "/v1/acl/token/self").await;
    assert!(own.0 == 200 && own.1.contains(&reader));
    assert_eq!(world.get(&reader, "/v1/acl/tokens").await, denied);
    let list = world.get(&world.root, "/v1/acl/tokens").await.1;
    assert!(list.contains("\"reader\"") && !list.contains(&reader) && !list.contains(&world.root));
    world.crowd.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_hears_nothing_more_once_its_token_is_gone() {
    let world = Guarded::new().await;
    let reader = world.token("reader", r#"namespace "default" { policy = "read" }"#).await;
    let follow = async |topic: &str| {
        let request = Request::builder()
            .uri(format!("/v1/event/stream?topic={topic}"))
            .header("authorization", format!("Bearer {reader}"));
        let request = request.body(Body::empty()).unwrap();
        let response = router(world.cx.clone()).oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body().into_data_stream()
    };
    assert!(follow("Node").await.next().await.is_none());
    assert!(follow("*").await.next().await.is_none());
    let mut stream = follow("Job").await;
    assert_eq!(stream.next().await.unwrap().unwrap(), "{}\n");
    world.crowd.register(job("one", JobType::Service, 0, 1)).await;
    let line = stream.next().await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&line).contains("JobRegistered"));
    let own: Value =
        serde_json::from_str(&world.get(&reader, "/v1/acl/token/self").await.1).unwrap();
    let path = format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap());
    assert_eq!(world.ask(&world.root, "DELETE", &path, Value::Null).await.status, 200);
    world.crowd.register(job("two", JobType::Service, 0, 1)).await;
    assert!(stream.next().await.is_none());
    world.crowd.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_token_is_not_for_whoever_comes_first() {
    let world = Guarded::new().await;
    let bootstrap = async |token| world.ask(token, "PUT", "/v1/acl/bootstrap", json!({})).await;
    let reply = bootstrap("").await;
    assert_eq!((reply.status.as_u16(), reply.text.as_str()), (403, "Permission denied"));
    assert!(reply.headers["x-stead-reason"].to_str().unwrap().contains("as root on a server"));
    let made = secret(&bootstrap(&world.root).await);
    assert_eq!(world.get(&made, "/v1/acl/tokens").await.0, 200);
    let again = bootstrap(&world.root).await;
    assert!(again.status == 400 && again.text.contains("already done"), "{}", again.text);
    world.crowd.shutdown().await;
}
