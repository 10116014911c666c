//! The checks for newer images, against a stand-in for hosted registries: long and throttled tag
//! lists, mirrors that list only their cache, and indexes that grow by one platform at a time.

use serde_json::{Value, json};
use stead_image::Platform;
use stead_testkit::lab::{Agent, eventually, isolate, task};
use stead_testkit::require_root;
use tokio::runtime::Runtime;

use super::fake::{FakeRegistry, Response};
use super::fixture::{TestImage, busybox, digest};
use crate::STEAD;
use crate::alerts::receiver::Receiver;

const PERIODIC: &str = "type = \"batch\"\nperiodic {\ncrons = [\"0 0 29 2 *\"]\n}";
const NOTIFY: &str = "stead_auto_update_notify_only = true";

struct Site {
    agent: Agent,
    origin: FakeRegistry,
    mirror: FakeRegistry,
    _runtime: Runtime,
}

/// Returns an image without layers that was built on `day`.
fn built(day: &str, architecture: &str) -> TestImage {
    let config = json!({
        "architecture": architecture, "os": "linux", "created": format!("{day}T00:00:00Z"),
    });
    let config = config.to_string().into_bytes();
    let manifest = json!({ "config": { "digest": digest(&config), "size": config.len() } });
    TestImage { layers: Vec::new(), config, manifest: manifest.to_string().into_bytes() }
}

fn native(day: &str) -> TestImage {
    built(day, &Platform::host().architecture)
}

fn page_path(repository: &str, page: usize) -> String {
    let last = if page == 0 { String::new() } else { format!("&last={page}") };
    format!("/v2/{repository}/tags/list?n=1000{last}")
}

fn throttled(seconds: &str) -> Response {
    Response { status: 429, headers: vec![("Retry-After", seconds.into())], ..Response::default() }
}

impl Site {
    fn start() -> Option<Self> {
        require_root().then(isolate)?;
        let runtime = Runtime::new().unwrap();
        let [origin, mirror] = [(); 2].map(|()| runtime.block_on(FakeRegistry::start()));
        let config = format!(
            "client {{\ninsecure_registries = [\"http://{0}\"]\n\
             registry_mirrors = [\"{0}=http://{1}\"]\n}}",
            origin.host, mirror.host
        );
        Some(Self { agent: Agent::with(STEAD, &config), origin, mirror, _runtime: runtime })
    }

    /// Publishes an index as `repository:tag`, and returns that name with its digest.
    fn push(&self, name: &str, images: &[&TestImage]) -> String {
        let (repository, tag) = name.split_once(':').unwrap();
        let entry = |image: &&TestImage| {
            self.origin.serve_image(repository, "unlisted", image);
            let config: Value = serde_json::from_slice(&image.config).unwrap();
            let platform = json!({ "os": "linux", "architecture": config["architecture"] });
            json!({ "digest": digest(&image.manifest), "platform": platform })
        };
        let index = json!({ "manifests": images.iter().map(entry).collect::<Value>() }).to_string();
        let digest = digest(index.as_bytes());
        let headers = vec![("Docker-Content-Digest", digest.clone())];
        let response = Response { headers, ..Response::ok(index) };
        for reference in [tag, &digest] {
            self.origin
                .response(format!("/v2/{repository}/manifests/{reference}"), response.clone());
        }
        format!("{name}@{digest}")
    }

    /// Serves `pages` pages of tags for commits, and then one with `tags`.
    fn list(&self, repository: &str, pages: usize, tags: &[&str]) {
        for page in 0..pages {
            let commits: Value =
                (0..100).map(|it| format!("commit-{page:020x}{it:020x}")).collect();
            let link = format!("<{}>; rel=\"next\"", page_path(repository, page + 1));
            let body = Response::ok(json!({ "tags": commits }).to_string());
            let response = Response { headers: vec![("Link", link)], ..body };
            self.origin.response(page_path(repository, page), response);
        }
        let last = Response::ok(json!({ "tags": tags }).to_string());
        self.origin.response(page_path(repository, pages), last);
    }

    fn listings(&self, repository: &str) -> usize {
        self.origin.recorded(&page_path(repository, 0)).len()
    }

    /// Submits the job `app` with a task for each image, and returns its first scheduled check.
    fn submit(&self, settings: &str, follow: &str, meta: &str, images: &[&str]) -> Value {
        let tasks = images.iter().enumerate().map(|(number, image)| {
            let config =
                format!("image = \"{}/{image}\"\nnetwork_mode = \"none\"", self.origin.host);
            task(&format!("t{number}"), "docker", &config, "", "exec /bin/busybox sleep 999")
        });
        let job = format!(
            "job \"app\" {{\n{settings}\nmeta {{\nstead_auto_update = {follow:?}\n{meta}\n}}\n\
             group \"g\" {{\n{}}}\n}}",
            tasks.collect::<String>()
        );
        self.agent.run_job("app.hcl", &job);
        eventually("the images are checked", || {
            let mut images = self.agent.api("/v1/updates")["Images"].take();
            let is_done = images.as_array()?.iter().all(|it| it["Status"] != "unchecked");
            is_done.then(|| images[0].take())
        })
    }

    fn check(&self) -> Value {
        let listed = self.agent.ok(&["job", "outdated", "-json"]);
        serde_json::from_str::<Value>(&listed).unwrap()["Images"][0].take()
    }
}

#[track_caller]
fn assert_offers(status: &Value, expected: &str) {
    let [image, digest] = ["Available", "AvailableDigest"].map(|it| status[it].as_str().unwrap());
    assert!(format!("{image}@{digest}").ends_with(expected), "{expected}: {status}");
}

#[test]
fn a_long_tag_list_is_continued_after_throttling_and_then_reused() {
    let Some(site) = Site::start() else { return };
    let old = site.push("ml:v1.1.0", &[&native("2026-01-01")]);
    let new = site.push("ml:v1.2.0", &[&native("2026-02-01")]);
    site.list("ml", 202, &["v1.1.0", "v1.2.0"]);
    site.origin.respond_once(page_path("ml", 50), throttled("0"));
    site.origin.respond_once(page_path("ml", 150), throttled("600"));
    assert_eq!(site.submit(PERIODIC, "minor", NOTIFY, &[&old])["Status"], "error");
    assert_offers(&site.check(), &new);
    assert_offers(&site.submit(PERIODIC, "major", NOTIFY, &[&old]), &new);
    assert_eq!(site.listings("ml"), 1);
}

#[test]
fn only_an_operator_lists_the_tags_of_a_task_that_follows_its_digest() {
    let Some(site) = Site::start() else { return };
    let old = site.push("db:16", &[&native("2026-01-02")]);
    site.push("db:17", &[&native("2026-01-01")]);
    site.list("db", 0, &["16", "17"]);
    assert_eq!(site.submit(PERIODIC, "digest", "", &[&old])["Status"], "current");
    assert_eq!(site.listings("db"), 0);
    assert_eq!(site.check()["NewestTag"], "17");
}

#[test]
fn an_update_within_the_major_version_comes_first() {
    let Some(site) = Site::start() else { return };
    let old = site.push("db:16.1", &[&native("2026-01-01")]);
    site.push("db:16.2", &[&native("2026-02-01")]);
    site.push("db:17.0", &[&native("2026-02-02")]);
    site.list("db", 0, &["16.1", "16.2", "17.0"]);
    site.submit(PERIODIC, "digest", "", &[&old]);
    assert_eq!(site.check()["NewestTag"], "17.0");
    assert!(site.agent.ok(&["job", "outdated"]).contains("16.2, then 17.0"));
}

#[test]
fn a_mirror_hides_no_version() {
    let Some(site) = Site::start() else { return };
    let old = site.push("db:1.0", &[&native("2026-01-01")]);
    let new = site.push("db:1.1", &[&native("2026-02-01")]);
    site.list("db", 0, &["1.0", "1.1"]);
    site.mirror.response("/v2/db/tags/list", Response::ok(r#"{"tags": ["1.0"]}"#));
    assert_offers(&site.submit(PERIODIC, "minor", NOTIFY, &[&old]), &new);
    site.origin.response(page_path("db", 0), throttled("600"));
    assert_eq!(site.check()["Status"], "error");
    site.mirror.response("/v2/db/tags/list", Response::ok(r#"{"tags": ["1.0", "1.1"]}"#));
    assert_offers(&site.check(), &new);
}

#[test]
fn high_tags_of_old_builds_are_ignored() {
    let Some(site) = Site::start() else { return };
    let old = site.push("qb:5.1.2", &[&native("2025-07-01")]);
    let new = site.push("qb:5.1.4", &[&native("2025-11-01")]);
    for name in ["qb:5.14.0", "qb:14.3.9", "qb:20.04.1"] {
        site.push(name, &[&native("2021-11-29")]);
    }
    site.list("qb", 0, &["14.3.9", "20.04.1", "5.1.2", "5.1.4", "5.14.0"]);
    let status = site.submit(PERIODIC, "major", NOTIFY, &[&old]);
    assert_offers(&status, &new);
    assert_eq!(status["NewestTag"], "");
    let reproducible = site.push("qb:5.14.0", &[&native("1970-01-01")]);
    assert_offers(&site.check(), &reproducible);
}

#[test]
fn a_build_for_another_cpu_is_no_update() {
    let Some(mut site) = Site::start() else { return };
    let (own, other) = (busybox(), built("2026-01-01", "s390x"));
    let narrow = built("2026-01-01", if cfg!(target_arch = "aarch64") { "arm" } else { "386" });
    site.push("web:1.0", &[&own]);
    site.list("web", 0, &["1.0"]);
    let meta = "stead_auto_update_min_age = \"1d\"";
    site.submit("update {\nmax_parallel = 0\n}", "minor", meta, &["web:1.0"]);
    site.push("web:1.0", &[&own, &other]);
    assert_eq!(site.check()["Status"], "current");
    site.list("web", 0, &["1.0", "1.1"]);
    for early in [&other, &narrow] {
        site.push("web:1.1", &[early]);
        assert_eq!(site.check()["Status"], "current");
    }

    // The age of the image outlasts both a new index and the leader.
    let new = site.push("web:1.1", &[&narrow, &native("2026-02-01")]);
    let first = site.submit("update {\nmax_parallel = 0\n}", "major", meta, &["web:1.0"]);
    assert_offers(&first, &new);
    site.agent.ok(&["var", "put", "barrier", "k=v"]);
    site.agent.kill();
    site.push("web:1.1", &[&narrow, &native("2026-02-01"), &other]);
    site.agent.launch();
    let later =
        eventually("the check works", || Some(site.check()).filter(|it| it["Status"] != "error"));
    assert_offers(&later, &new);
    assert_eq!(later["ApplyAfter"], first["ApplyAfter"]);
}

#[test]
fn an_image_that_is_rebuilt_at_each_check_is_still_updated() {
    let Some(site) = Site::start() else { return };
    let old = site.push("web:nightly", &[&native("2026-01-01")]);
    site.submit(PERIODIC, "digest", "stead_auto_update_min_age = \"2s\"", &[&old]);
    let mut builds = Vec::new();
    let update = eventually("an update starts", || {
        builds
            .push(site.push("web:nightly", &[&native(&format!("{}-01-01", 2027 + builds.len()))]));
        site.check();
        let updates = site.agent.api("/v1/updates");
        updates["History"][0]["Changes"][0]["To"].as_str().map(str::to_owned)
    });
    assert!(builds.iter().any(|build| update.ends_with(build)), "{update}");
}

#[test]
fn a_failing_check_holds_back_its_companion_and_raises_an_alert() {
    let Some(site) = Site::start() else { return };
    let (agent, receiver) = (&site.agent, Receiver::start());
    agent.ok(&["alert", "add", "webhook", &receiver.url()]);
    let [server, worker] = ["app/server", "app/worker"].map(|repository| {
        site.list(repository, 0, &["1.0", "1.1"]);
        site.push(&format!("{repository}:1.1"), &[&native("2026-02-01")]);
        site.push(&format!("{repository}:1.0"), &[&native("2026-01-01")])
    });
    site.origin.response(page_path("app/worker", 0), throttled("600"));
    site.submit(PERIODIC, "minor", "", &[&server, &worker]);
    assert_eq!(site.check()["Explanation"], "waiting for a successful check of task t1");
    agent.fails(&["job", "upgrade", "app"], "could leave task \"t1\" behind");
    site.check();
    assert_eq!(receiver.wait_for("update-failed", "firing")["Subject"], "images of job app");
    assert_eq!(agent.api("/v1/updates")["History"], json!([]));

    site.list("app/worker", 0, &["1.0", "1.1"]);
    site.check();
    receiver.wait_for("update-failed", "resolved");
    let changes = eventually("the update starts", || {
        agent.api("/v1/updates")["History"][0]["Changes"].as_array().map(Vec::len)
    });
    assert_eq!(changes, 2);
}

#[test]
fn a_range_that_has_ended_raises_an_alert_until_it_gets_an_image() {
    let Some(site) = Site::start() else { return };
    let receiver = Receiver::start();
    site.agent.ok(&["alert", "add", "webhook", &receiver.url()]);
    let old = site.push("db:16.4", &[&native("2024-01-01")]);
    site.push("db:17.0", &[&native("2024-01-02")]);
    site.list("db", 0, &["16.4", "17.0"]);
    assert_eq!(site.submit(PERIODIC, "minor", "", &[&old])["Status"], "current");

    site.push("db:17.1", &[&native("2024-06-01")]);
    site.list("db", 0, &["16.4", "17.0", "17.1"]);
    assert_eq!(site.submit(PERIODIC, "patch", "", &[&old])["Status"], "range-ended");
    assert_eq!(receiver.wait_for("update-available", "firing")["Subject"], "images of job app");
    site.submit(PERIODIC, "digest", "", &[&old]);
    assert_eq!(site.check()["Status"], "range-ended");

    site.push("db:16.4", &[&native("2024-06-02")]);
    site.check();
    receiver.wait_for("update-available", "resolved");
}

#[test]
fn an_app_is_installed_at_the_end_of_its_ranges() {
    let Some(site) = Site::start() else { return };
    let (agent, host, image) = (&site.agent, &site.origin.host, busybox());
    for (repository, tags) in [
        ("app/web", &["1.0", "1.1", "1.2", "2.0"][..]),
        ("app/worker", &["1.0", "1.1"]),
        ("base/db", &["16", "17"]),
    ] {
        site.list(repository, 0, tags);
        for tag in tags {
            site.push(&format!("{repository}:{tag}"), &[&image]);
        }
    }
    let entry = format!(
        "x-stead-app: {{name: Shop, update: {{web: minor, worker: minor}}}}\nservices:\n  \
         web: {{image: '{host}/app/web:1.0', network_mode: none}}\n  \
         worker: {{image: '{host}/app/worker:1.0', network_mode: none}}\n  \
         db: {{image: '{host}/base/db:16', network_mode: none}}\n"
    );
    site.origin.response("/index.json", Response::ok(r#"[{"id": "shop"}]"#));
    site.origin.response("/apps/shop.yaml", Response::ok(entry));
    agent.ok(&["app", "index", "add", "own", &format!("http://{host}")]);
    let plan =
        || agent.ok(&["operator", "api", "-X", "PUT", "/v1/app/plan", r#"{"App": "own/shop"}"#]);
    let assert_has = |text: &str, parts: [&str; 3]| {
        assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
    };

    site.origin.response(page_path("app/worker", 0), throttled("600"));
    assert_has(&plan(), ["web:1.0\"", "worker:1.0\"", "may start with an outdated one"]);
    site.list("app/worker", 0, &["1.0", "1.1"]);
    let review: Value = serde_json::from_str(&plan()).unwrap();
    agent.ok(&[
        "app",
        "install",
        "-detach",
        "-accept",
        review["Digest"].as_str().unwrap(),
        "own/shop",
    ]);
    for text in [review, agent.api("/v1/job/shop"), agent.api("/v1/project/shop")] {
        assert_has(&text.to_string(), ["web:1.1", "worker:1.1", "db:16"]);
    }
}
