//! Pulls from registries that are overloaded, drop connections, redirect or have odd certificates.

use std::fs;
use std::sync::Arc;

use stead_image::{Auth, Image, ImageError, Progress, PullPolicy, RegistryConfig, Request, Store};
use stead_sys::clock;
use stead_sys::error::{ErrorKind, chain};
use stead_sys::http_client::HttpClientConfig;

use super::fake::{FakeRegistry, Response, blob_path};
use super::fixture::{TestDir, TestImage, digest, ensure};
use super::pull::{image, test};

pub(super) const MANIFEST: &str = "/v2/app/manifests/1";

pub(super) async fn pull(store: &Store, host: &str, auth: Auth) -> Result<Image, ImageError> {
    let request = Request::new(format!("{host}/app:1").parse().unwrap());
    store.ensure(&request.auth(auth).policy(PullPolicy::Always), &Progress::none()).await
}

pub(super) fn password() -> Auth {
    Auth::Basic { username: "user".into(), password: "pass".into() }
}

fn refusal(status: u16, retry_after: &str, body: &str) -> Response {
    let headers = vec![("Retry-After", retry_after.to_owned())];
    Response { status, headers, body: body.into(), ..Response::default() }
}

#[test]
fn overload_and_resets_are_retried_after_the_requested_delay() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        fake.serve_image("app", "1", &image);
        fake.respond_once(MANIFEST, refusal(429, "0", ""));
        fake.respond_once(blob_path("app", &image.id()), Response::reset());
        let layer = blob_path("app", &image.layers[0].digest());
        fake.respond_once(layer.clone(), refusal(503, "1", ""));
        let started = clock::monotonic();
        pull(&test_dir.store_for(&fake.host), &fake.host, Auth::Anonymous).await.unwrap();
        assert!((clock::monotonic() - started).as_secs() >= 1);
        assert_eq!((fake.recorded(MANIFEST).len(), fake.recorded(&layer).len()), (2, 2));
    });
}

#[test]
fn a_long_rate_limit_fails_at_once_with_the_registry_message() {
    test(async || {
        let (fake, test_dir) = (FakeRegistry::start().await, TestDir::new());
        let body = r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"log in for more pulls"}]}"#;
        fake.response(MANIFEST, refusal(429, "21600", body));
        let store = test_dir.store_for(&fake.host);
        let error = pull(&store, &fake.host, Auth::Anonymous).await.unwrap_err();
        let message = chain(&error);
        assert!(message.ends_with("429: log in for more pulls: retry after 21600 s"), "{message}");
        assert_eq!((error.kind(), fake.recorded(MANIFEST).len()), (ErrorKind::Busy, 1));
    });
}

#[test]
fn a_download_resumes_for_as_long_as_it_progresses() {
    test(async || {
        let (fake, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        fake.serve_image("app", "1", &image);
        let path = blob_path("app", &image.layers[0].digest());
        let whole = Response::ok(image.layers[0].bytes.clone());
        for _ in 0..14 {
            fake.respond_once(
                path.clone(),
                Response { break_after: Some(20_000), ..whole.clone() },
            );
        }
        pull(&test_dir.store_for(&fake.host), &fake.host, Auth::Anonymous).await.unwrap();
        assert_eq!(fake.recorded(&path).len(), 15);
    });
}

#[test]
fn an_unchanged_tag_costs_one_head_request_even_after_a_restart() {
    test(async || {
        let (fake, test_dir) = (FakeRegistry::start().await, TestDir::new());
        let push = |image: &TestImage, note: &str| {
            fake.serve_image("app", "1", image);
            let entry = serde_json::json!({"digest": digest(&image.manifest)});
            let index = serde_json::json!({"manifests": [entry], "note": note}).to_string();
            let headers = vec![("Docker-Content-Digest", digest(index.as_bytes()))];
            fake.response(MANIFEST, Response { headers, ..Response::ok(index) });
        };
        let check = async |image: &TestImage| {
            let (store, before) = (test_dir.store_for(&fake.host), fake.recorded(MANIFEST).len());
            let pulled = pull(&store, &fake.host, Auth::Anonymous).await.unwrap();
            assert_eq!(pulled.id.to_string(), image.id());
            let requests = fake.recorded(MANIFEST).into_iter().skip(before);
            requests.map(|request| request.method).collect::<Vec<_>>().join(" ")
        };
        let (first, second) = (image(1, 1), image(2, 1));
        push(&first, "");
        assert_eq!((&*check(&first).await, &*check(&first).await), ("GET", "HEAD"));
        push(&first, "another platform has changed");
        assert_eq!((&*check(&first).await, &*check(&first).await), ("HEAD GET", "HEAD"));
        push(&second, "");
        assert_eq!(check(&second).await, "HEAD GET");
        fake.respond_once(MANIFEST, Response { status: 405, ..Response::default() });
        assert_eq!(check(&second).await, "HEAD GET");
    });
}

#[test]
fn a_redirect_target_gets_an_anonymous_token_and_no_credentials() {
    test(async || {
        let (front, real) = (FakeRegistry::start().await, FakeRegistry::start().await);
        let (test_dir, image) = (TestDir::new(), image(1, 1));
        real.serve_image("team/app", "1", &image);
        let blobs = [image.id(), image.layers[0].digest()].map(|it| blob_path("app", &it));
        for path in blobs.iter().map(String::as_str).chain([MANIFEST]) {
            let to = format!("http://{}{}", real.host, path.replace("/app/", "/team/app/"));
            let headers = vec![("Location", to)];
            front.response(path, Response { status: 307, headers, ..Response::default() });
        }
        front.guard("Basic dXNlcjpwYXNz", "Basic realm=\"front\"");
        real.response("/token", Response::ok(r#"{"token":"","access_token":"t"}"#));
        let realm = format!(r#"Bearer realm="http://{}/token",scope="moved""#, real.host);
        real.guard("Bearer t", &realm);
        let insecure = vec![front.host.clone(), real.host.clone()];
        let store = test_dir.store_with(&RegistryConfig { insecure, ..RegistryConfig::default() });
        pull(&store, &front.host, password()).await.unwrap();
        assert_eq!(real.recorded("/token?scope=moved").len(), 1);
        assert_eq!(real.authorizations(), ["Bearer t"]);
        assert_eq!(front.authorizations(), ["Basic dXNlcjpwYXNz"]);
    });
}

/// Starts a registry whose certificate is its own CA, as `openssl req -x509` creates it. Returns the
/// certificate too.
async fn self_signed(name: &str, expiry_year: i32) -> (FakeRegistry, String) {
    let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = params.self_signed(&key).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![cert.der().clone()], key).unwrap();
    let fake = FakeRegistry::start_tls(config).await;
    fake.serve_image("app", "1", &image(1, 1));
    (fake, cert.pem())
}

#[test]
fn a_self_signed_certificate_is_trusted_only_if_listed_valid_and_for_that_name() {
    test(async || {
        let pull_trusting = async |fake: &FakeRegistry, pem: &str| {
            let test_dir = TestDir::new();
            fs::write(test_dir.path("ca.pem"), pem).unwrap();
            let ca_certificates = vec![test_dir.path("ca.pem")];
            let way = HttpClientConfig { ca_certificates, ..HttpClientConfig::default() };
            let store = test_dir.store_with(&RegistryConfig { way, ..RegistryConfig::default() });
            pull(&store, &fake.host, Auth::Anonymous).await.map(drop).map_err(|it| chain(&it))
        };
        let (good, good_pem) = self_signed("localhost", 4000).await;
        let (misnamed, misnamed_pem) = self_signed("other.example", 4000).await;
        let (expired, expired_pem) = self_signed("localhost", 2001).await;
        pull_trusting(&good, &good_pem).await.unwrap();
        for (fake, pem) in
            [(&good, &expired_pem), (&misnamed, &misnamed_pem), (&expired, &expired_pem)]
        {
            let message = pull_trusting(fake, pem).await.unwrap_err();
            assert!(message.contains("is not trusted"), "{message}");
        }
    });
}

#[test]
fn an_insecure_registry_may_use_https_with_any_certificate() {
    test(async || {
        let ((fake, _), test_dir) = (self_signed("other.example", 2001).await, TestDir::new());
        fake.guard("Basic dXNlcjpwYXNz", "Basic realm=\"r\"");
        let store = test_dir.store_for(&fake.host);
        pull(&store, &fake.host, password()).await.unwrap();
        let denied = ensure(&store, &format!("{}/app:2", fake.host), PullPolicy::Always).await;
        assert_eq!(denied.unwrap_err().kind(), ErrorKind::Denied);
    });
}

#[test]
fn an_identity_token_is_exchanged_with_a_post() {
    test(async || {
        let (fake, test_dir) = (FakeRegistry::start().await, TestDir::new());
        fake.serve_image("app", "1", &image(1, 1));
        fake.response("/token", Response::ok(r#"{"access_token":"t"}"#));
        fake.guard("Bearer t", &format!(r#"Bearer realm="http://{}/token""#, fake.host));
        let auth = Auth::Basic { username: "<token>".into(), password: "a&b".into() };
        pull(&test_dir.store_for(&fake.host), &fake.host, auth).await.unwrap();
        let request = &fake.recorded("/token")[0];
        assert_eq!((request.method.as_str(), &request.authorization), ("POST", &None));
        assert!(request.body.ends_with("&refresh_token=a%26b"), "{}", request.body);
    });
}
