//! ACL enforcement by the router, over an in-memory server.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use futures::StreamExt as _;
use serde_json::{Value, json};
use stead_http::{Acl, Context, router};
use stead_model::{Job, JobType};
use tower::ServiceExt as _;

use super::{Reply, StubAgent, send_to};
use crate::harness::{Harness, job};

struct AclFixture {
    harness: Harness,
    cx: Context,
    /// The management token.
    root: String,
}

impl AclFixture {
    async fn new() -> Self {
        let harness = Harness::new().await;
        let (server, watch) = (Some(harness.server.clone()), Some(harness.server.watch().clone()));
        let facts = Arc::new(StubAgent);
        let acl = Some(Acl::default());
        let cx = Context { server, watch, local: None, others: None, facts, acl };
        let root = harness.server.management_token().reveal().to_owned();
        Self { harness, cx, root }
    }

    async fn send(&self, token: &str, method: &str, path: &str, body: Value) -> Reply {
        let body: &'static str = Box::leak(body.to_string().into_boxed_str());
        send_to(self.cx.clone(), method, path, &[("x-nomad-token", token)], body).await
    }

    async fn get(&self, token: &str, path: &str) -> (u16, String) {
        let reply = self.send(token, "GET", path, Value::Null).await;
        (reply.status.as_u16(), reply.text)
    }

    /// Creates a policy and returns the secret of a token that has it.
    async fn token(&self, name: &str, rules: &str) -> String {
        let policy = json!({ "Name": name, "Rules": rules });
        let path = format!("/v1/acl/policy/{name}");
        let put = self.send(&self.root, "PUT", &path, policy).await;
        assert_eq!(put.status, 200, "{}", put.text);
        let token = json!({ "Name": name, "Type": "client", "Policies": [name] });
        secret(&self.send(&self.root, "PUT", "/v1/acl/token", token).await)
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
async fn tokens_see_only_permitted_namespaces() {
    let fixture = AclFixture::new().await;
    let team = fixture.send(&fixture.root, "PUT", "/v1/namespace", json!({ "Name": "team" })).await;
    assert_eq!(team.status, 200, "{}", team.text);
    for (id, namespace) in [("web", "default"), ("db", "team")] {
        let job = Job { namespace: namespace.into(), ..job(id, JobType::Service, 0, 1) };
        fixture.harness.register(job).await;
    }
    let reader = fixture.token("reader", r#"namespace "team" { policy = "read" }"#).await;
    let listed = async |token: &str, path: &str| names(&fixture.get(token, path).await.1);
    assert_eq!(listed(&fixture.root, "/v1/jobs?namespace=*").await, ["web", "db"]);
    assert_eq!(listed(&reader, "/v1/jobs?namespace=*").await, ["db"]);
    assert_eq!(listed(&reader, "/v1/jobs?namespace=team").await, ["db"]);
    assert_eq!(listed(&reader, "/v1/jobs/health?namespace=*").await, ["db"]);
    assert!(listed(&reader, "/v1/jobs/health?namespace=*&id=web").await.is_empty());
    let denied = (403, "Permission denied".to_owned());
    assert_eq!(fixture.get(&reader, "/v1/jobs/health?id=web").await, denied);
    assert_eq!(fixture.get(&reader, "/v1/jobs").await, denied);
    assert_eq!(fixture.get("", "/v1/jobs").await, denied);
    assert_eq!(fixture.get("not a token", "/v1/regions").await, denied);
    assert_eq!(fixture.get("", "/v1/regions").await.0, 200);
    let both = json!({ "Jobs": [
        { "ID": "web", "Namespace": "default" }, { "ID": "db", "Namespace": "team" },
    ] });
    let path = "/v1/jobs/statuses?namespace=team";
    let statuses = fixture.send(&reader, "POST", path, both).await;
    assert_eq!(names(&statuses.text), ["db"]);
    let path = "/v1/jobs/statuses?namespace=*";
    let everywhere = fixture.send(&reader, "POST", path, json!({})).await;
    assert_eq!(names(&everywhere.text), ["db"]);

    let reply = fixture.send(&reader, "DELETE", "/v1/job/db?namespace=team", Value::Null).await;
    assert_eq!(reply.status, 403);
    let reason = reply.headers["x-stead-reason"].to_str().unwrap();
    assert!(reason.contains("`submit-job`") && reason.contains("`team`"), "{reason}");
    let own = fixture.get(&reader, "/v1/acl/token/self").await;
    assert!(own.0 == 200 && own.1.contains(&reader));
    assert_eq!(fixture.get(&reader, "/v1/acl/tokens").await, denied);
    let list = fixture.get(&fixture.root, "/v1/acl/tokens").await.1;
    assert!(
        list.contains("\"reader\"") && !list.contains(&reader) && !list.contains(&fixture.root)
    );
    fixture.harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn event_stream_closes_when_its_token_is_deleted() {
    let fixture = AclFixture::new().await;
    let reader = fixture.token("reader", r#"namespace "default" { policy = "read" }"#).await;
    let follow = async |topic: &str| {
        let request = Request::builder()
            .uri(format!("/v1/event/stream?topic={topic}"))
            .header("authorization", format!("Bearer {reader}"));
        let request = request.body(Body::empty()).unwrap();
        let response = router(fixture.cx.clone()).oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body().into_data_stream()
    };
    assert!(follow("Node").await.next().await.is_none());
    assert!(follow("*").await.next().await.is_none());
    let mut stream = follow("Job").await;
    assert_eq!(stream.next().await.unwrap().unwrap(), "{}\n");
    fixture.harness.register(job("one", JobType::Service, 0, 1)).await;
    let line = stream.next().await.unwrap().unwrap();
    assert!(String::from_utf8_lossy(&line).contains("JobRegistered"));
    let own: Value =
        serde_json::from_str(&fixture.get(&reader, "/v1/acl/token/self").await.1).unwrap();
    let path = format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap());
    assert_eq!(fixture.send(&fixture.root, "DELETE", &path, Value::Null).await.status, 200);
    fixture.harness.register(job("two", JobType::Service, 0, 1)).await;
    assert!(stream.next().await.is_none());
    fixture.harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_requires_root() {
    let fixture = AclFixture::new().await;
    let bootstrap = async |token| fixture.send(token, "PUT", "/v1/acl/bootstrap", json!({})).await;
    let reply = bootstrap("").await;
    assert_eq!(reply.status.as_u16(), 403);
    assert!(
        reply.text.starts_with("Permission denied") && reply.text.contains("as root on a server")
    );
    let created = secret(&bootstrap(&fixture.root).await);
    assert_eq!(fixture.get(&created, "/v1/acl/tokens").await.0, 200);
    let again = bootstrap(&fixture.root).await;
    assert!(again.status == 400 && again.text.contains("already done"), "{}", again.text);
    fixture.harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_does_not_see_the_literal_values_of_a_project() {
    let fixture = AclFixture::new().await;
    for value in ["hunter1", "hunter2"] {
        let config = json!({ "image": "app", "args": [value], "labels": [{ "key": value }] });
        let task =
            json!({ "Name": "web", "Driver": "docker", "Config": config, "Env": { "KEY": value } });
        let groups = json!([{ "Name": "web", "Tasks": [task] }]);
        let job =
            json!({ "ID": "shop", "Meta": { "stead_project": "shop" }, "TaskGroups": groups });
        let body = json!({ "Job": job, "Submission": { "Source": value, "Format": "hcl2" } });
        let reply = fixture.send(&fixture.root, "PUT", "/v1/jobs", body).await;
        assert_eq!(reply.status, 200, "{}", reply.text);
    }
    let reader = fixture.token("reader", r#"namespace "default" { policy = "read" }"#).await;
    let writer = fixture.token("writer", r#"namespace "default" { policy = "write" }"#).await;
    for suffix in ["", "/versions?diffs=true", "/submission?version=0"] {
        let path = format!("/v1/job/shop{suffix}");
        assert!(!fixture.get(&reader, &path).await.1.contains("hunter"), "{path}");
        assert!(fixture.get(&writer, &path).await.1.contains("hunter"), "{path}");
    }
    assert!(fixture.get(&reader, "/v1/job/shop").await.1.contains("KEY"));
}
