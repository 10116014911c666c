//! Tests of pulls from the fake registry.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use stead_image::{
    Auth, Digest, Event, ImageError, LayerError, Progress, PullPolicy, Reference, RegistryConfig,
    RegistryError, Request,
};
use stead_sys::command::command;
use stead_sys::error::{ErrorKind, chain};
use stead_sys::http_client::HttpClientConfig;
use stead_testkit::lab::WAIT_TIMEOUT;
use stead_testkit::require_root;
use tokio::sync::Notify;

use super::fake::{FakeRegistry, Response, blob_path};
use super::fixture::{
    Compression, Layer, TestDir, TestImage, busybox, digest, ensure, runtime, wait_until,
};

/// Returns an image with incompressible layers, large enough to interrupt halfway.
pub(super) fn image(seed: u8, layers: usize) -> TestImage {
    let data = |layer: usize| -> Vec<u8> {
        let mut state = (u64::from(seed) << 32) + layer as u64 + 1;
        let mut byte = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        };
        (0..300_000).map(|_| byte()).collect()
    };
    let layer = |n| Layer::new().file(&format!("file-{n}"), data(n), 0o644).end(Compression::Gzip);
    TestImage::new((0..layers).map(layer).collect())
}

pub(super) fn test(body: impl AsyncFnOnce()) {
    if require_root() {
        runtime().block_on(body());
    }
}

#[test]
fn layer_with_a_wrong_digest_is_rejected_and_leaves_nothing() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 2));
        fake.serve_image("app", "1", &image);
        let wrong_layer = Layer::new().file("evil", "evil", 0o644).end(Compression::Gzip);
        fake.response(blob_path("app", &image.layers[1].digest()), Response::ok(wrong_layer.bytes));
        let store = test_dir.store_for(&fake.host);
        let name = format!("{}/app:1", fake.host);
        let error = ensure(&store, &name, PullPolicy::IfNotPresent).await.unwrap_err();
        let message = chain(&error);
        assert!(
            message.contains(&name)
                && message.contains(&image.layers[1].diff_id)
                && message.contains("blob has digest"),
            "{message}"
        );
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert_eq!(store.list(), []);
        wait_until("the temporary directory is removed", || test_dir.leftovers() == 0);
        // A retry succeeds with the correct blob, without unpacking the other layer again.
        fake.serve_image("app", "1", &image);
        let pulled = ensure(&store, &name, PullPolicy::IfNotPresent).await.unwrap();
        assert_eq!(pulled.id.to_string(), image.id());
        assert!(fake.recorded(&blob_path("app", &image.layers[0].digest())).len() <= 2);
    });
}

#[test]
fn a_manifest_or_configuration_of_another_digest_is_refused() {
    test(async || {
        let (fake, test_dir, good, evil) =
            (FakeRegistry::start().await, TestDir::new(), image(1, 1), image(2, 1));
        fake.serve_image("app", "1", &good);
        fake.serve_image("app", "evil", &evil);
        let expected = digest(&good.manifest);
        fake.response(format!("/v2/app/manifests/{expected}"), Response::ok(evil.manifest.clone()));
        let store = test_dir.store_for(&fake.host);
        let error =
            ensure(&store, &format!("{}/app@{expected}", fake.host), PullPolicy::IfNotPresent)
                .await
                .unwrap_err();
        assert!(
            matches!(&error, ImageError::Registry { source: RegistryError::Digest { .. }, .. }),
            "{}",
            chain(&error)
        );
        fake.response(blob_path("app", &good.id()), Response::ok(evil.config));
        let error = ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent)
            .await
            .unwrap_err();
        assert!(
            matches!(&error, ImageError::Registry { source: RegistryError::Digest { .. }, .. }),
            "{}",
            chain(&error)
        );
        assert_eq!(store.list(), []);
    });
}

#[test]
fn invalid_manifests_give_specific_errors() {
    test(async || {
        let (fake, test_dir) = (FakeRegistry::start().await, TestDir::new());
        let store = test_dir.store_for(&fake.host);
        let image = image(1, 1);
        fake.serve_image("app", "1", &image);
        let index = serde_json::json!({"schemaVersion": 2, "manifests": [
            {"digest": digest(b"x"), "size": 1, "platform": {"os": "linux", "architecture": "s390x"}}]});
        let windows = TestImage {
            config: String::from_utf8(image.config.clone())
                .unwrap()
                .replace("linux", "windows")
                .into_bytes(),
            ..image.clone()
        };
        let windows_manifest = String::from_utf8(image.manifest.clone())
            .unwrap()
            .replace(&image.id(), &windows.id())
            .into_bytes();
        fake.response(blob_path("app", &windows.id()), Response::ok(windows.config.clone()));
        let short = String::from_utf8(image.manifest.clone()).unwrap();
        let short = short.replace(&short[short.find("\"layers\":[").unwrap()..], "\"layers\":[]}");
        for (body, message) in [
            (r#"{"schemaVersion":1,"name":"app","fsLayers":[]}"#.into(), "schema 1"),
            (r#"{"schemaVersion":2,"mediaType":"text/plain"}"#.into(), "`text/plain`"),
            (b"<html>".to_vec(), "invalid manifest JSON"),
            (index.to_string().into_bytes(), "available: linux/s390x"),
            (windows_manifest, "for `windows`"),
            (short.into_bytes(), "config lists 1 layers, but the manifest lists 0"),
        ] {
            fake.response("/v2/app/manifests/bad", Response::ok(body));
            let error = ensure(&store, &format!("{}/app:bad", fake.host), PullPolicy::Always)
                .await
                .unwrap_err();
            assert!(chain(&error).contains(message), "{message}: {}", chain(&error));
            assert_eq!(error.kind(), ErrorKind::Invalid, "{message}");
        }
    });
}

#[test]
fn the_platform_of_this_machine_is_taken_from_an_index() {
    test(async || {
        let (fake, test_dir, ours) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        let theirs = TestImage::for_architecture(image(2, 1).layers, "s390x");
        fake.serve_image("app", "ours", &ours);
        fake.serve_image("app", "theirs", &theirs);
        let entry = |built: &TestImage, architecture: &str| {
            serde_json::json!({"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": digest(&built.manifest),
                "size": built.manifest.len(), "platform": {"os": "linux", "architecture": architecture}})
        };
        let here = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let index = serde_json::json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json",
            "manifests": [entry(&theirs, "s390x"), entry(&ours, here)]});
        fake.response("/v2/app/manifests/multi", Response::ok(index.to_string()));
        let store = test_dir.store_for(&fake.host);
        let pulled = ensure(&store, &format!("{}/app:multi", fake.host), PullPolicy::IfNotPresent)
            .await
            .unwrap();
        assert_eq!(pulled.id.to_string(), ours.id());
        // Another platform can be requested, and does not replace the host's image under that name.
        let reference: Reference = format!("{}/app:multi", fake.host).parse().unwrap();
        let platform = Some("linux/s390x".parse().unwrap());
        let request = Request { platform, ..Request::new(reference.clone()) };
        let other = store.ensure(&request, &Progress::none()).await.unwrap();
        assert_eq!(other.id.to_string(), theirs.id());
        assert_eq!(store.get(&reference).unwrap().id, pulled.id);
    });
}

#[test]
fn interrupted_download_resumes() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        fake.serve_image("app", "1", &image);
        let path = blob_path("app", &image.layers[0].digest());
        fake.response(
            path.clone(),
            Response { break_after: Some(100_000), ..Response::ok(image.layers[0].bytes.clone()) },
        );
        let store = test_dir.store_for(&fake.host);
        ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent).await.unwrap();
        let recorded = fake.recorded(&path);
        assert_eq!(recorded.len(), 2, "{recorded:?}");
        // The download resumes after the last complete chunk, so at most at the break.
        let from: usize = recorded[1].range.as_ref().unwrap()["bytes=".len()..]
            .trim_end_matches('-')
            .parse()
            .unwrap();
        assert!(from > 0 && from <= 100_000, "{from}");
    });
}

#[test]
fn concurrent_pulls_fetch_each_layer_once() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 3));
        fake.serve_image("app", "1", &image);
        fake.serve_image("app", "2", &image);
        fake.serve_image("other", "1", &image);
        let store = test_dir.store_for(&fake.host);
        let names: Vec<String> =
            ["app:1", "app:1", "app:2", "other:1"].map(|n| format!("{}/{n}", fake.host)).into();
        // Use a separate tokio task for each pull, as task runners do.
        let mut pulls = tokio::task::JoinSet::new();
        for name in names {
            let store = store.clone();
            pulls.spawn(
                async move { ensure(&store, &name, PullPolicy::IfNotPresent).await.map(drop) },
            );
        }
        while let Some(pulled) = pulls.join_next().await {
            pulled.unwrap().unwrap();
        }
        for layer in &image.layers {
            let recorded = ["app", "other"]
                .map(|repository| fake.recorded(&blob_path(repository, &layer.digest())).len());
            assert_eq!(recorded.iter().sum::<usize>(), 1);
        }
        let list = store.list();
        assert_eq!((list.len(), list[0].references.len(), test_dir.layers()), (1, 3, 3));
    });
}

#[test]
fn an_image_of_known_layers_costs_two_requests_and_an_unchanged_one_less() {
    test(async || {
        let (fake, test_dir, first) = (FakeRegistry::start().await, TestDir::new(), image(1, 2));
        let mut layers = first.layers.clone();
        layers.push(Layer::new().file("more", "more", 0o644).end(Compression::Plain));
        let second = TestImage::new(layers);
        fake.serve_image("app", "1", &first);
        let store = test_dir.store_for(&fake.host);
        let name = format!("{}/app:1", fake.host);
        let one = ensure(&store, &name, PullPolicy::Always).await.unwrap();
        let again = ensure(&store, &name, PullPolicy::Always).await.unwrap();
        assert_eq!((one.id, fake.recorded(&blob_path("app", &first.id())).len()), (again.id, 1));
        assert_eq!(fake.recorded("/v2/app/manifests/1").len(), 2);
        ensure(&store, &name, PullPolicy::IfNotPresent).await.unwrap();
        assert_eq!(fake.recorded("/v2/app/manifests/1").len(), 2);
        // After the tag moves, the new image is pulled but shared layers are not.
        fake.serve_image("app", "1", &second);
        let moved = ensure(&store, &name, PullPolicy::Always).await.unwrap();
        assert_eq!(moved.id.to_string(), second.id());
        assert_eq!(moved.layers[..2], one.layers[..]);
        assert_eq!(fake.recorded(&blob_path("app", &first.layers[0].digest())).len(), 1);
        // The old image has lost its name but stays while it is in use.
        assert!(
            store
                .list()
                .iter()
                .any(|image| image.id == one.id && image.references.is_empty() && image.in_use)
        );
    });
}

#[test]
fn pull_reports_progress() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 2));
        fake.serve_image("app", "1", &image);
        let store = test_dir.store_for(&fake.host);
        let events = Arc::new(Mutex::new(Vec::new()));
        let message = Arc::clone(&events);
        let progress = Progress::new(move |event| message.lock().unwrap().push(event));
        let reference: Reference = format!("{}/app:1", fake.host).parse().unwrap();
        store.ensure(&Request::new(reference.clone()), &progress).await.unwrap();
        let events = std::mem::take(&mut *events.lock().unwrap());
        assert_eq!(events[0], Event::Layers(2));
        for blob in &image.layers {
            let layer: Digest = blob.diff_id.parse().unwrap();
            let length = blob.bytes.len() as u64;
            assert!(events.contains(&Event::Started { layer, bytes: Some(length) }));
            let read = |event: &Event| match event {
                Event::Read { layer: of, bytes } if *of == layer => *bytes,
                _ => 0,
            };
            assert_eq!(events.iter().map(read).sum::<u64>(), length);
            assert!(events.contains(&Event::Done(layer)));
        }
    });
}

#[test]
fn cancelled_pull_leaves_only_complete_layers() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 2));
        fake.serve_image("app", "1", &image);
        let gate = Arc::new(Notify::new());
        let path = blob_path("app", &image.layers[1].digest());
        fake.response(
            path.clone(),
            Response {
                gate: Some(Arc::clone(&gate)),
                ..Response::ok(image.layers[1].bytes.clone())
            },
        );
        let name = format!("{}/app:1", fake.host);
        let store = test_dir.store_for(&fake.host);
        let cancelled = tokio::time::timeout(WAIT_TIMEOUT, async {
            tokio::select! {
                biased;
                result = ensure(&store, &name, PullPolicy::IfNotPresent) => panic!("{result:?}"),
                () = until(|| test_dir.layers() == 1 && test_dir.leftovers() > 0) => {}
            }
        });
        cancelled.await.unwrap();
        until(|| test_dir.leftovers() == 0).await;
        drop(store);
        // The unpacking thread may hold the store a little longer.
        let mut store = None;
        until(|| {
            store = test_dir.try_store_for(&fake.host).ok();
            store.is_some()
        })
        .await;
        let store = store.unwrap();
        assert_eq!((store.list().len(), test_dir.layers()), (0, 1));
        fake.response(path, Response::ok(image.layers[1].bytes.clone()));
        ensure(&store, &name, PullPolicy::IfNotPresent).await.unwrap();
        assert_eq!(fake.recorded(&blob_path("app", &image.layers[0].digest())).len(), 1);
    });
}

async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The child process of the next test.
#[test]
#[ignore = "another test runs it as a child process"]
fn a_pull_for_the_parent_to_kill() {
    let (Some(host), Some(dir)) =
        (std::env::var_os("STEAD_TEST_HOST"), std::env::var_os("STEAD_TEST_DIR"))
    else {
        return;
    };
    let host = host.to_str().unwrap();
    runtime().block_on(async {
        let registry =
            RegistryConfig { insecure: vec![host.to_owned()], ..RegistryConfig::default() };
        let config = stead_image::StoreConfig { registry, ..stead_image::StoreConfig::default() };
        let store = stead_image::Store::open(Path::new(&dir), config).unwrap();
        drop(ensure(&store, &format!("{host}/app:1"), PullPolicy::IfNotPresent).await);
    });
}

#[test]
fn a_pull_killed_in_the_middle_leaves_a_store_that_works() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 2));
        fake.serve_image("app", "1", &image);
        let gate = Arc::new(Notify::new());
        let path = blob_path("app", &image.layers[1].digest());
        fake.response(
            path.clone(),
            Response { gate: Some(gate), ..Response::ok(image.layers[1].bytes.clone()) },
        );
        let mut child = command(std::env::current_exe().unwrap())
            .args(["image::pull::a_pull_for_the_parent_to_kill", "--exact", "--ignored"])
            .env(super::fixture::CHILD, "1")
            .env("STEAD_TEST_HOST", &fake.host)
            .env("STEAD_TEST_DIR", test_dir.path("store"))
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let halfway = until(|| {
            fs::exists(test_dir.path("store/tmp")).unwrap_or(false)
                && test_dir.layers() == 1
                && test_dir.leftovers() > 0
        });
        let reached = tokio::time::timeout(WAIT_TIMEOUT, halfway).await;
        child.kill().unwrap();
        child.wait().unwrap();
        reached.unwrap();
        assert!(test_dir.leftovers() > 0);
        let store = test_dir.store_for(&fake.host);
        until(|| test_dir.leftovers() == 0).await;
        assert_eq!((store.list().len(), test_dir.layers()), (0, 1));
        fake.response(path, Response::ok(image.layers[1].bytes.clone()));
        let pulled = ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent)
            .await
            .unwrap();
        assert!(pulled.layers.iter().all(|layer| layer.is_dir()));
        assert_eq!(fake.recorded(&blob_path("app", &image.layers[0].digest())).len(), 1);
    });
}

#[test]
fn malicious_layer_error_names_image_layer_and_entry() {
    test(async || {
        let (fake, test_dir) = (FakeRegistry::start().await, TestDir::new());
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..11].copy_from_slice(b"../../evil\0");
        header.set_size(4);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_cksum();
        let mut bytes = header.as_bytes().to_vec();
        bytes.extend_from_slice(b"evil");
        bytes.resize(2048, 0);
        let layer = super::fixture::Blob {
            diff_id: digest(&bytes),
            bytes,
            media_type: "application/vnd.oci.image.layer.v1.tar",
        };
        let image = TestImage::new(vec![layer]);
        fake.serve_image("app", "1", &image);
        let store = test_dir.store_for(&fake.host);
        let error = ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent)
            .await
            .unwrap_err();
        let ImageError::Layer { source, .. } = &error else { panic!("{error:?}") };
        assert!(matches!(**source, LayerError::Entry { .. }));
        let expected = format!(
            "image `{}/app:1`: layer `{}`: entry `../../evil`: refused: path escapes the \
             image with `..`",
            fake.host, image.layers[0].diff_id
        );
        assert_eq!(chain(&error), expected);
        assert_eq!((test_dir.layers(), test_dir.leftovers()), (0, 0));
        assert!(!test_dir.path("store/evil").exists() && !test_dir.path("evil").exists());
    });
}

#[test]
fn token_is_fetched_from_the_realm_with_the_password() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        fake.serve_image("app", "1", &image);
        fake.response("/token", Response::ok(r#"{"token":"secret-token"}"#));
        fake.guard(
            "Bearer secret-token",
            &format!(r#"Bearer realm="http://{}/token",service="fake""#, fake.host),
        );
        let store = test_dir.store_for(&fake.host);
        let reference: Reference = format!("{}/app:1", fake.host).parse().unwrap();
        let auth = Auth::Basic { username: "user".into(), password: "pass".into() };
        store.ensure(&Request::new(reference.clone()).auth(auth), &Progress::none()).await.unwrap();
        let recorded = fake.recorded("/token?scope=repository%3Aapp%3Apull&service=fake");
        assert_eq!(recorded[0].authorization.as_deref(), Some("Basic dXNlcjpwYXNz"));
        // An explicit bearer token is sent unchanged.
        let test_dir = TestDir::new();
        let store = test_dir.store_for(&fake.host);
        let auth = Auth::Bearer("secret-token".into());
        store.ensure(&Request::new(reference.clone()).auth(auth), &Progress::none()).await.unwrap();
        let wrong = Auth::Bearer("wrong".into());
        let error = store
            .ensure(
                &Request::new(reference.clone()).auth(wrong).policy(PullPolicy::Always),
                &Progress::none(),
            )
            .await
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{}", chain(&error));
    });
}

#[test]
fn password_is_sent_only_on_challenge_and_tokens_are_cached() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        fake.serve_image("app", "1", &image);
        let store = test_dir.store_for(&fake.host);
        let auth = Auth::Basic { username: "user".into(), password: "pass".into() };
        let request = Request::new(format!("{}/app:1", fake.host).parse().unwrap()).auth(auth);
        let request = request.policy(PullPolicy::Always);
        let pull = async || store.ensure(&request, &Progress::none()).await;
        pull().await.unwrap();
        let path = "/v2/app/manifests/1";
        assert_eq!(fake.recorded(path)[0].authorization, None);
        let challenge = format!(r#"Bearer realm="http://{}/token",service="fake""#, fake.host);
        let token = "/token?scope=repository%3Aapp%3Apull&service=fake";
        for (round, name) in ["first", "second"].into_iter().enumerate() {
            fake.response("/token", Response::ok(format!(r#"{{"access_token":"{name}"}}"#)));
            fake.guard(&format!("Bearer {name}"), &challenge);
            pull().await.unwrap();
            pull().await.unwrap();
            assert_eq!(fake.recorded(token).len(), round + 1);
        }
        let password = Some("Basic dXNlcjpwYXNz");
        assert!(
            fake.recorded(path)
                .iter()
                .all(|recorded| recorded.authorization.as_deref() != password)
        );
        // The password is never sent to a token realm that uses neither HTTPS nor permitted HTTP.
        fake.guard("Bearer third", r#"Bearer realm="ftp://127.0.0.1/token""#);
        let error = pull().await.unwrap_err();
        assert!(chain(&error).contains("the token realm does not use TLS"), "{}", chain(&error));
        fake.response("/token", Response::ok("{}"));
        fake.guard("Bearer third", &challenge);
        let error = pull().await.unwrap_err();
        assert!(
            chain(&error).contains("the token response contains no token"),
            "{}",
            chain(&error)
        );
    });
}

#[test]
fn redirect_target_cannot_obtain_the_password() {
    test(async || {
        let (fake, other, test_dir) =
            (FakeRegistry::start().await, FakeRegistry::start().await, TestDir::new());
        let path = "/v2/app/manifests/1";
        let headers = vec![("Location", format!("http://{}{path}", other.host))];
        fake.response(path, Response { status: 307, headers, ..Response::default() });
        other.guard(
            "Bearer any",
            &format!(r#"Bearer realm="http://{}/token",service="other""#, other.host),
        );
        let auth = Auth::Basic { username: "user".into(), password: "pass".into() };
        let request = Request::new(format!("{}/app:1", fake.host).parse().unwrap()).auth(auth);
        let error =
            test_dir.store_for(&fake.host).ensure(&request, &Progress::none()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{}", chain(&error));
        assert_eq!(other.recorded(path).len(), 1);
        assert!(other.recorded("/token?scope=repository%3Aapp%3Apull&service=other").is_empty());
    });
}

#[test]
fn endless_responses_are_size_limited() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        let store = test_dir.store_for(&fake.host);
        let endless = |status| Response { status, endless: true, ..Response::default() };
        let pull = async |tag: &str| {
            let name = format!("{}/app:{tag}", fake.host);
            let pulled = ensure(&store, &name, PullPolicy::Always);
            tokio::time::timeout(WAIT_TIMEOUT, pulled).await.unwrap().unwrap_err()
        };
        let too_long = |error: &ImageError, expected: &str| {
            let ImageError::Registry { source: RegistryError::TooLong { what, .. }, .. } = error
            else {
                panic!("{}", chain(error))
            };
            assert_eq!((*what, error.kind()), (expected, ErrorKind::Invalid));
        };
        fake.response("/v2/app/manifests/endless", endless(200));
        too_long(&pull("endless").await, "manifest");
        // Rejected by its `Content-Length`, before the body is read.
        let gate = Some(Arc::new(Notify::new()));
        let long = Response { gate, ..Response::ok(vec![b' '; (4 << 20) + 1]) };
        fake.response("/v2/app/manifests/long", long);
        too_long(&pull("long").await, "manifest");
        // A manifest exactly at the limit is read and parsed.
        fake.response("/v2/app/manifests/most", Response::ok(vec![b' '; 4 << 20]));
        assert!(chain(&pull("most").await).contains("invalid manifest JSON"));
        fake.response("/v2/app/manifests/error", endless(500));
        assert_eq!(pull("error").await.kind(), ErrorKind::Busy);
        fake.serve_image("app", "config", &image);
        fake.response(blob_path("app", &image.id()), endless(200));
        too_long(&pull("config").await, "configuration");
        fake.response("/token", endless(200));
        fake.guard("Bearer x", &format!(r#"Bearer realm="http://{}/token""#, fake.host));
        too_long(&pull("token").await, "token");
    });
}

#[test]
fn registry_failures_are_classified() {
    test(async || {
        let (fake, test_dir) = (FakeRegistry::start().await, TestDir::new());
        let store = test_dir.store_for(&fake.host);
        let closed = {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.local_addr().unwrap()
        };
        let missing = ensure(&store, &format!("{}/none:1", fake.host), PullPolicy::IfNotPresent)
            .await
            .unwrap_err();
        assert_eq!(missing.kind(), ErrorKind::NotFound, "{}", chain(&missing));
        let unreachable =
            ensure(&store, &format!("{closed}/app:1"), PullPolicy::IfNotPresent).await.unwrap_err();
        assert_eq!(unreachable.kind(), ErrorKind::Unavailable);
        assert!(
            chain(&unreachable).contains("is not reachable: ")
                && chain(&unreachable).contains("refused"),
            "{}",
            chain(&unreachable)
        );
        fake.response("/v2/app/manifests/1", Response { status: 503, ..Response::default() });
        let busy = ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent)
            .await
            .unwrap_err();
        assert_eq!(busy.kind(), ErrorKind::Busy, "{}", chain(&busy));
        // A registry that is not listed as insecure is contacted with TLS, even on loopback.
        let error = ensure(
            &TestDir::new().store(),
            &format!("{}/app:1", fake.host),
            PullPolicy::IfNotPresent,
        )
        .await
        .unwrap_err();
        assert!(
            matches!(&error, ImageError::Registry { source: RegistryError::Tls { .. }, .. }),
            "{}",
            chain(&error)
        );
        let never =
            ensure(&store, &format!("{}/app:2", fake.host), PullPolicy::Never).await.unwrap_err();
        assert!(matches!(never, ImageError::NotPresent { .. }));
        assert_eq!(fake.recorded("/v2/app/manifests/2").len(), 0);
    });
}

#[test]
fn registry_is_trusted_through_a_configured_ca() {
    test(async || {
        let key = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![key.cert.der().clone()],
                rustls::pki_types::PrivateKeyDer::try_from(key.signing_key.serialize_der())
                    .unwrap(),
            )
            .unwrap();
        let (fake, test_dir, image) =
            (FakeRegistry::start_tls(config).await, TestDir::new(), busybox());
        fake.serve_image("app", "1", &image);
        let name = format!("{}/app:1", fake.host);
        let error = ensure(&test_dir.store(), &name, PullPolicy::IfNotPresent).await.unwrap_err();
        assert!(
            matches!(&error, ImageError::Registry { source: RegistryError::Tls { .. }, .. }),
            "{}",
            chain(&error)
        );
        fs::write(test_dir.path("ca.pem"), key.cert.pem()).unwrap();
        let store = test_dir.store_with(&RegistryConfig {
            way: HttpClientConfig {
                ca_certificates: vec![test_dir.path("ca.pem")],
                ..HttpClientConfig::default()
            },
            ..RegistryConfig::default()
        });
        ensure(&store, &name, PullPolicy::IfNotPresent).await.unwrap();
    });
}

/// Re-runs itself in a child process with proxy variables set.
#[test]
fn loopback_bypasses_the_proxy_of_the_environment() {
    if std::env::var_os("http_proxy").is_some() {
        return test(async || {
            let (fake, test_dir, image) =
                (FakeRegistry::start().await, TestDir::new(), image(1, 1));
            fake.serve_image("app", "1", &image);
            let store = test_dir.store_for(&fake.host);
            ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent)
                .await
                .unwrap();
            // A configured proxy is used: this one is unreachable, so the pull fails.
            let test_dir = TestDir::new();
            let store = test_dir.store_with(&RegistryConfig {
                insecure: vec![fake.host.clone()],
                way: HttpClientConfig {
                    proxy: Some("http://127.0.0.1:1".into()),
                    ..HttpClientConfig::default()
                },
                ..RegistryConfig::default()
            });
            let error = ensure(&store, &format!("{}/app:1", fake.host), PullPolicy::IfNotPresent)
                .await
                .unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{}", chain(&error));
        });
    }
    let output = command(std::env::current_exe().unwrap())
        .args(["image::pull::loopback_bypasses_the_proxy_of_the_environment", "--exact"])
        .envs([
            ("http_proxy", "http://127.0.0.1:1"),
            ("https_proxy", "http://127.0.0.1:1"),
            ("all_proxy", "http://127.0.0.1:1"),
        ])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
