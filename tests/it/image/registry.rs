//! Tests against a real registry, populated with skopeo.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Child;

use stead_image::{Auth, Progress, PullPolicy, Reference, RegistryConfig, Request};
use stead_sys::command::command;
use stead_sys::error::{ErrorKind, chain};
use stead_testkit::lab::isolate;
use stead_testkit::require_root;

use super::fixture::{
    Compression, Layer, TestDir, TestImage, busybox, digest, ensure, runtime, skopeo, wait_until,
};

/// A `docker-registry` process on its own port, killed on drop.
pub(crate) struct Registry {
    pub(crate) host: String,
    child: Child,
    _dir: tempfile::TempDir,
}

impl Drop for Registry {
    fn drop(&mut self) {
        // These fail only if the process has already exited.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

impl Registry {
    /// Starts a registry, or returns `None` if it is not installed or the test is not run as root.
    pub(crate) fn start(users: Option<&str>) -> Option<Self> {
        Self::start_on("127.0.0.1", users)
    }

    /// Like [`Self::start`], on another address of the thread's host.
    pub(crate) fn start_on(ip: &str, users: Option<&str>) -> Option<Self> {
        if !require_root() {
            return None;
        }
        isolate();
        let dir = tempfile::tempdir().unwrap();
        let port = TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap().port();
        let mut config = format!(
            "version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: {ip}:{port}\n",
            dir.path().join("data").display()
        );
        if let Some(users) = users {
            let path = dir.path().join("htpasswd");
            fs::write(&path, users).unwrap();
            let auth =
                format!("auth:\n  htpasswd:\n    realm: test\n    path: {}\n", path.display());
            config.push_str(&auth);
        }
        let path = dir.path().join("config.yml");
        fs::write(&path, config).unwrap();
        let log = fs::File::create(dir.path().join("log")).unwrap();
        let started = command("docker-registry")
            .arg("serve")
            .arg(&path)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        let Ok(child) = started else {
            stead_testkit::skip("needs the program `docker-registry`");
            return None;
        };
        let registry = Self { host: format!("{ip}:{port}"), child, _dir: dir };
        wait_until("the registry listens", || TcpStream::connect((ip, port)).is_ok());
        Some(registry)
    }
}

#[test]
fn an_image_is_pulled_by_tag_and_by_digest() {
    let Some(registry) = Registry::start(None) else { return };
    let (test_dir, image) = (TestDir::new(), busybox());
    image.write_layout(&test_dir.path("layout"), "v1");
    let source = format!("oci:{}:v1", test_dir.path("layout").display());
    let name = format!("{}/team/busybox:1", registry.host);
    skopeo(&["copy", "--dest-tls-verify=false", &source, &format!("docker://{name}")]);
    runtime().block_on(async {
        let store = test_dir.store_for(&registry.host);
        let pulled = ensure(&store, &name, PullPolicy::IfNotPresent).await.unwrap();
        assert_eq!(pulled.id.to_string(), image.id());
        assert_eq!(pulled.layers.len(), 2);
        assert_eq!(pulled.config.cmd, ["/bin/sh"]);
        assert_eq!(pulled.config.env, ["PATH=/bin"]);
        assert_eq!(
            fs::read(pulled.layers[0].join("bin/cat")).unwrap(),
            fs::read("/bin/busybox").unwrap()
        );
        assert_eq!(fs::read_to_string(pulled.layers[1].join("etc/motd")).unwrap(), "upper\n");
        let by_digest = format!("{}/team/busybox@{}", registry.host, digest(&image.manifest));
        let same = ensure(&store, &by_digest, PullPolicy::IfNotPresent).await.unwrap();
        assert_eq!((same.id, &same.layers), (pulled.id, &pulled.layers));
        let missing = ensure(
            &store,
            &format!("{}/team/busybox:none", registry.host),
            PullPolicy::IfNotPresent,
        )
        .await
        .unwrap_err();
        assert_eq!(missing.kind(), ErrorKind::NotFound);
        assert!(chain(&missing).contains("team/busybox:none"), "{}", chain(&missing));
    });
    // A Docker schema 2 manifest, as Docker's own tools push.
    let docker_dir = TestDir::new();
    let layer = Layer::new().file("docker", "docker", 0o644).end(Compression::Gzip);
    TestImage::new(vec![layer]).write_layout(&docker_dir.path("layout"), "v1");
    let source = format!("oci:{}:v1", docker_dir.path("layout").display());
    let docker = format!("{}/team/docker:1", registry.host);
    skopeo(&[
        "copy",
        "--dest-tls-verify=false",
        "--format=v2s2",
        "--dest-compress-format=gzip",
        &source,
        &format!("docker://{docker}"),
    ]);
    runtime().block_on(async {
        let pulled =
            ensure(&docker_dir.store_for(&registry.host), &docker, PullPolicy::IfNotPresent)
                .await
                .unwrap();
        assert_eq!(fs::read_to_string(pulled.layers[0].join("docker")).unwrap(), "docker");
    });
}

#[test]
fn private_registry_accepts_a_password() {
    let htpasswd = command("htpasswd").args(["-Bbn", "user", "pass"]).output();
    let Ok(users) = htpasswd else {
        stead_testkit::skip("needs the program `htpasswd`");
        return;
    };
    let Some(registry) = Registry::start(Some(&String::from_utf8(users.stdout).unwrap())) else {
        return;
    };
    let (test_dir, image) = (TestDir::new(), busybox());
    image.write_layout(&test_dir.path("layout"), "v1");
    let name = format!("{}/private:1", registry.host);
    let source = format!("oci:{}:v1", test_dir.path("layout").display());
    skopeo(&[
        "copy",
        "--dest-tls-verify=false",
        "--dest-creds=user:pass",
        &source,
        &format!("docker://{name}"),
    ]);
    fs::write(
        test_dir.path("config.json"),
        format!(r#"{{"auths":{{"{}":{{"auth":"dXNlcjpwYXNz"}}}}}}"#, registry.host),
    )
    .unwrap();
    runtime().block_on(async {
        let reference: Reference = name.parse().unwrap();
        let basic =
            |password: &str| Auth::Basic { username: "user".into(), password: password.into() };
        let store = test_dir.store_for(&registry.host);
        for auth in [Auth::Configured, basic("wrong")] {
            let error = store
                .ensure(&Request::new(reference.clone()).auth(auth), &Progress::none())
                .await
                .unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Denied, "{}", chain(&error));
            assert!(!chain(&error).contains("wrong,"), "{}", chain(&error));
        }
        // The correct password works after a wrong one was used with the same registry.
        store
            .ensure(&Request::new(reference.clone()).auth(basic("pass")), &Progress::none())
            .await
            .unwrap();
        drop(store);
        let other = TestDir::new();
        let store = other.store_with(&RegistryConfig {
            insecure: vec![registry.host.clone()],
            docker_config: Some(test_dir.path("config.json")),
            ..RegistryConfig::default()
        });
        store.ensure(&Request::new(reference.clone()), &Progress::none()).await.unwrap();
    });
}
