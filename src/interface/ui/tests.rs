//! Pages and actions, with a fake API.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use serde_json::{Value, json};
use stead_model::acl::Acl;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::mpsc;
use tower::ServiceExt as _;

use crate::{Settings, mount};

const PROJECT: &str = "/ui/projects/shop@default";

struct Site {
    router: Router,
    /// The path and the body of each write. A write waits while the channel is full.
    writes: mpsc::Receiver<(String, String)>,
    _directory: tempfile::TempDir,
}

async fn text(body: Body) -> String {
    String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().to_vec()).unwrap()
}

/// Returns the rest of the attribute value that follows `start`.
fn after<'a>(html: &'a str, start: &str) -> &'a str {
    html.split_once(start).expect(html).1.split('"').next().unwrap()
}

impl Site {
    /// `responses` has the API's response for each path after `/v1/`.
    fn new(mut responses: Value) -> Self {
        responses["project/shop"] = json!({
            "Summary": { "Namespace": "default", "Name": "shop", "Version": { "Number": 2 } },
        });
        responses["regions"] = json!(Acl::Everything);
        let (sender, writes) = mpsc::channel(1);
        let api = Router::new().fallback(move |request: Request<Body>| async move {
            let path = request.uri().path().trim_start_matches("/v1/").to_owned();
            let response = responses.get(&path).map(Value::to_string);
            if request.method() != "GET" && path != "changes/plan" {
                sender.send((path, text(request.into_body()).await)).await.unwrap();
            }
            response.ok_or(StatusCode::NOT_FOUND)
        });
        let (directory, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
        let settings =
            Settings::new(directory.path().join("sessions"), TaskSet::new("ui", &stop), stop);
        Self { router: mount(api, settings), writes, _directory: directory }
    }

    /// Returns the session's cookie and the page.
    async fn get(&self, path: &str) -> (String, String) {
        let Ok(page) =
            self.router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await;
        let cookie =
            page.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap().to_owned();
        (cookie, text(page.into_body()).await)
    }

    async fn post(&self, path: &str, form: &str) -> Value {
        let (cookie, page) = self.get("/ui/missing").await;
        let token = after(&page, "name=\"csrf-token\" content=\"");
        let request = Request::post(path).header("cookie", cookie).header("x-stead-csrf", token);
        let Ok(response) =
            self.router.clone().oneshot(request.body(Body::from(form.to_owned())).unwrap()).await;
        serde_json::from_str(&text(response.into_body()).await).unwrap()
    }
}

#[tokio::test]
async fn an_action_outlives_its_connection() {
    let mut site = Site::new(json!({}));
    site.post("/ui/backups/restore", "backup=first").await;
    let blocked = site.post("/ui/backups/restore", "backup=second");
    tokio::time::timeout(Duration::from_millis(200), blocked).await.unwrap_err();
    site.writes.recv().await.unwrap();
    let second = tokio::time::timeout(Duration::from_secs(10), site.writes.recv()).await;
    assert!(second.unwrap().unwrap().1.contains("second"));
}

#[tokio::test]
async fn a_restart_during_an_operation_needs_a_confirmation() {
    let mut site = Site::new(json!({ "operations": [{ "ID": "1a", "Kind": "restore" }] }));
    let refusal = site.post("/ui/nodes/listen", "").await;
    assert!(refusal["error"].as_str().unwrap().contains("restore 1a") && site.writes.is_empty());
    site.post("/ui/nodes/listen", "interrupts=restore+1a").await;
    assert_eq!(site.writes.try_recv().unwrap().0, "operator/listener");
}

#[tokio::test]
async fn a_held_change_shows_its_risks_again() {
    let risk = json!({ "Kind": "opens", "Subject": "web", "Message": "no login", "Hint": "" });
    let mut site = Site::new(json!({
        "changes/plan": { "Risks": [risk] }, "changes": { "Progress": { "Status": "held" } },
    }));
    for action in ["deploy", "undo"] {
        let plan = site.post(&format!("{PROJECT}/{action}"), "").await;
        let planned = after(plan["html"].as_str().unwrap(), "name=\"planned\" value=\"");
        let form = format!("planned={planned}&risk=Opens:db");
        let again = site.post(&format!("{PROJECT}/{action}/apply"), &form).await;
        assert!(site.writes.try_recv().unwrap().1.contains(r#"{"given":["Opens:db"]}"#));
        let html = again["html"].as_str().unwrap();
        assert!(html.contains("\"Opens:web\" required") && !html.contains("Opens:db"), "{html}");
    }
}

fn alloc(id: &str, status: &str, desired: &str) -> Value {
    let events = json!([{ "Type": "Driver Failure", "DisplayMessage": "the task has no image" }]);
    json!({
        "ID": id, "Name": "shop.web[0]", "TaskGroup": "web", "ClientStatus": status,
        "DesiredStatus": desired, "TaskStates": { "web": { "State": "dead", "Events": events } },
    })
}

#[tokio::test]
async fn a_failed_app_is_described_in_its_own_terms() {
    let failed = alloc("new", "failed", "run");
    let site = Site::new(json!({
        "job/shop/allocations": [failed],
        "jobs/health": [{
            "ID": "shop", "Namespace": "default", "Type": "service", "Desired": 1,
            "Suspects": [{ "Current": true, "Alloc": failed }],
        }],
    }));
    for tab in ["", "/events", "/shell", "/settings", "/domains", "/environment"] {
        let (_, page) = site.get(&format!("{PROJECT}{tab}")).await;
        let main = page.split_once("<main").unwrap().1.split_once("</main").unwrap().0;
        let text: String = main.split('<').filter_map(|it| it.split('>').nth(1)).collect();
        assert!(text.contains("Image error"), "{tab}: {text}");
        for term in ["job", "task", "alloc", "project", "[0]"] {
            assert!(!text.to_lowercase().contains(term), "{term} in {tab}: {text}");
        }
        assert!(!main.contains("href=\"/ui/allocations"), "{tab}");
        assert_eq!(main.contains("delete-project"), tab == "/settings");
    }
}

#[tokio::test]
async fn a_domain_has_its_protection_and_opens_the_app() {
    let route = json!({
        "Name": "r", "Namespace": "default", "JobID": "shop", "Status": "ready",
        "Hosts": ["a.test"], "URLs": ["https://a.test"],
    });
    let address = json!({
        "Address": "https://a.test", "Audience": "login", "Detail": "only clients with a password",
    });
    let status = json!({ "Routes": [route], "Access": [address] });
    let site = Site::new(json!({ "ingress/status": status }));
    let (_, page) = site.get(&format!("{PROJECT}/domains")).await;
    assert!(page.contains("open-app") && page.contains("Only clients with a password"), "{page}");
}

#[tokio::test]
async fn the_logs_include_a_replaced_container() {
    let allocs = [alloc("old", "complete", "stop"), alloc("new", "running", "run")];
    let site = Site::new(json!({ "job/shop/allocations": allocs, "client/fs/logs/new": {} }));
    let (_, page) = site.get(&format!("{PROJECT}/logs")).await;
    assert!(page.contains("web (previous)") && !page.contains("web[0]"), "{page}");
}

#[tokio::test]
async fn the_catalog_is_filtered_by_category() {
    let apps = json!([{ "Name": "Player", "Tags": ["x", "Music"] }, { "Name": "Untagged" }]);
    let site = Site::new(json!({ "apps": { "Apps": apps } }));
    let (_, page) = site.get("/ui/catalog?category=Media").await;
    assert!(page.contains("Player") && !page.contains("Untagged"), "{page}");
    assert!(page.contains("category=Other") && !page.contains("category=Files"));
}

#[tokio::test]
async fn an_undo_to_a_backup_leads_to_its_restore() {
    let site = Site::new(json!({ "changes/plan": { "Target": { "Backup": "b1" } } }));
    let outcome = site.post(&format!("{PROJECT}/undo"), "to=b1").await;
    assert!(outcome["location"].as_str().unwrap().ends_with("&backup=b1"));
}

#[tokio::test]
async fn a_service_has_the_image_that_runs() {
    let site = Site::new(json!({
        "job/shop": { "TaskGroups": [{ "Tasks": [{ "Name": "web", "Config": { "image": "app:2" } }] }] },
        "job/shop/allocations": [{ "ID": "a", "ClientStatus": "running", "TaskStates": { "web": { "State": "running" } } }],
        "job/shop/containers": [{ "AllocID": "a", "Service": "web", "Image": "app:1" }],
    }));
    let (_, page) = site.get(PROJECT).await;
    assert!(page.contains("app:1") && !page.contains("app:2"), "{page}");
}

#[tokio::test]
async fn a_held_update_keeps_its_tag_and_the_minor_update_comes_first() {
    let site = Site::new(json!({ "updates": {
        "Images": [{ "Image": "db:16.1", "NewestTag": "17.0" }],
        "History": [{ "Status": "held", "Changes": [{ "From": "db:16.1", "To": "db:17.0" }] }],
        "MinorTags": { "db:16.1": "16.2" },
    } }));
    let (_, page) = site.get("/ui/updates").await;
    let (held, offers) = page.split_once("Update anyway").unwrap();
    assert_eq!([held, offers].map(|it| after(it, "name=\"tag\" value=\"")), ["17.0", "16.2"]);
}
