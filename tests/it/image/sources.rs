//! Pulls through mirrors and proxies, and with credential helpers.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use stead_image::{Auth, RegistryConfig, RegistrySources, Store, StoreConfig};
use stead_sys::command::command;
use stead_sys::error::{ErrorKind, chain};

use super::fake::{FakeRegistry, Response, blob_path};
use super::fixture::{CHILD, TestDir};
use super::pull::{image, test};
use super::resilience::{MANIFEST, password, pull};

fn open(test_dir: &TestDir, registry: RegistryConfig, sources: RegistrySources) -> Store {
    let config = StoreConfig { registry, ..StoreConfig::default() };
    Store::open_with(&test_dir.path("store"), config, sources).unwrap()
}

/// Runs the test `name` of this module in a child process with more environment variables.
async fn rerun(name: &str, env: &[(&str, &str)]) {
    let mut child = command(std::env::current_exe().unwrap());
    child
        .args([&format!("image::sources::{name}"), "--exact"])
        .env(CHILD, "1")
        .envs(env.iter().copied());
    let output = tokio::process::Command::from(child).output().await.unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
}

#[test]
fn mirrors_come_first_get_no_credentials_and_fall_back() {
    test(async || {
        let (origin, broken) = (FakeRegistry::start().await, FakeRegistry::start().await);
        let (mirror, test_dir, image) = (FakeRegistry::start().await, TestDir::new(), image(1, 1));
        origin.serve_image("app", "1", &image);
        origin.guard("Basic dXNlcjpwYXNz", "Basic realm=\"r\"");
        broken.guard("Basic dXNlcjpwYXNz", "Basic realm=\"r\"");
        mirror.serve_image("cache/app", "1", &image);
        let layer = image.layers[0].digest();
        let missing = Response { status: 404, ..Response::default() };
        mirror.response(blob_path("cache/app", &layer), missing);
        let mut sources = RegistrySources::default();
        let urls = [format!("http://{}", broken.host), format!("http://{}/cache", mirror.host)];
        sources.mirrors = urls.map(|url| format!("{}={url}", origin.host).parse().unwrap()).into();
        let registry =
            RegistryConfig { insecure: vec![origin.host.clone()], ..RegistryConfig::default() };
        let pulled = pull(&open(&test_dir, registry, sources), &origin.host, password()).await;
        assert_eq!(pulled.unwrap().id.to_string(), image.id());
        assert!(origin.recorded(MANIFEST).is_empty());
        assert!(!origin.recorded(&blob_path("app", &layer)).is_empty());
        assert!(broken.authorizations().is_empty() && mirror.authorizations().is_empty());
    });
}

#[test]
fn the_proxy_of_the_environment_is_used() {
    test(async || {
        let host = "registry.invalid:5000";
        if std::env::var_os(CHILD).is_some() {
            let test_dir = TestDir::new();
            pull(&test_dir.store_for(host), host, Auth::Anonymous).await.unwrap();
            // The fake proxy rejects the tunnel.
            pull(&TestDir::new().store(), "secure.invalid", Auth::Anonymous).await.unwrap_err();
            return;
        }
        let (plain, tunnel) = (FakeRegistry::start().await, FakeRegistry::start().await);
        plain.serve_image("app", "1", &image(1, 1));
        let urls = [&plain, &tunnel].map(|proxy| format!("http://{}", proxy.host));
        let env = [("http_proxy", urls[0].as_str()), ("HTTPS_PROXY", urls[1].as_str())];
        rerun("the_proxy_of_the_environment_is_used", &env).await;
        assert_eq!(plain.recorded(&format!("http://{host}{MANIFEST}")).len(), 1);
        assert_eq!(tunnel.recorded("secure.invalid:443")[0].method, "CONNECT");
    });
}

fn write_helper(dir: &Path, name: &str, script: &str) {
    let path = dir.join(format!("docker-credential-{name}"));
    fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn credential_helpers_supply_the_password_and_report_failures() {
    test(async || {
        if std::env::var_os("HELPER_SECRET").is_none() {
            let bin = TestDir::new();
            let print = r#"printf '{"Username":"user","Secret":"%s"}' "$HELPER_SECRET""#;
            let script = format!("read -r a; case $1$a in get127.0.0.1:*) {print};; esac");
            write_helper(bin.dir.path(), "good", &script);
            write_helper(bin.dir.path(), "locked", "echo the keyring is locked; exit 1");
            let env = [("HELPER_SECRET", "pass"), ("PATH", bin.dir.path().to_str().unwrap())];
            return rerun("credential_helpers_supply_the_password_and_report_failures", &env).await;
        }
        let fake = FakeRegistry::start().await;
        fake.serve_image("app", "1", &image(1, 1));
        let pull_with = async |config: &str, helper: Option<&str>| {
            let test_dir = TestDir::new();
            fs::write(test_dir.path("config.json"), config).unwrap();
            let registry = RegistryConfig {
                insecure: vec![fake.host.clone()],
                docker_config: Some(test_dir.path("config.json")),
                ..RegistryConfig::default()
            };
            let mut sources = RegistrySources::default();
            sources.credential_helper = helper.map(str::to_owned);
            pull(&open(&test_dir, registry, sources), &fake.host, Auth::Configured).await.map(drop)
        };
        // A public image needs no working helper.
        pull_with(r#"{"credsStore":"missing"}"#, None).await.unwrap();
        fake.guard("Basic dXNlcjpwYXNz", "Basic realm=\"r\"");
        let by_host =
            format!(r#"{{"credsStore":"locked","credHelpers":{{"{}":"good"}}}}"#, fake.host);
        pull_with(&by_host, None).await.unwrap();
        pull_with("\u{feff}{}", Some("good")).await.unwrap();
        let error = pull_with(r#"{"credsStore":"locked"}"#, None).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied);
        assert!(chain(&error).contains("-locked` failed: the keyring is locked"), "{error:?}");
    });
}
