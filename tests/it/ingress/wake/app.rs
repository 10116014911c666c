//! A real nginx in a job that sleeps, and plain requests to it.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;

use stead_testkit::lab::{Agent, WAIT_TIMEOUT, eventually, id, job, task};

use crate::e2e::examples::layout;
use crate::ingress::harness::{Client, local_dir};

const CONFIG: &str = "daemon off; master_process off; user root; pid /local/pid; \
    events { worker_connections 1024; } http { access_log off; client_body_temp_path /local/tmp; \
    client_max_body_size 0; server { listen 8080; root /local; dav_methods PUT; } }";

/// Returns a job that sleeps after `after`, and ignores `/health`.
pub(super) fn sleeping_job(name: &str, after: &str, group: &str) -> String {
    let meta = format!("stead_sleep_after = {after:?}\nstead_sleep_ignore_paths = \"/health\"");
    let group = format!("update {{\nmin_healthy_time = \"0s\"\n}}\n{group}");
    job(name, "service", &group).replacen('\n', &format!("\nmeta {{\n{meta}\n}}\n"), 1)
}

/// Returns the body of a group that serves its `local` directory at `http://NAME.internal`.
///
/// Each start adds a line to `starts`, waits while `hold` exists, and fails if `broken` does.
pub(super) fn nginx(name: &str, tags: &[&str]) -> String {
    let script = format!(
        "cd /local; echo >>starts; while [ -e hold ]; do sleep 0.05; done; [ -e broken ] && exit 1; \
         echo here >index.html; echo ok >health; echo '{CONFIG}' >nginx.conf; \
         exec nginx -e stderr -c /local/nginx.conf"
    );
    let image = format!("image = \"oci:{}:all\"", layout("examples-image").display());
    let own = format!("ingress={name}.internal entrypoints=web");
    let tags = [&[own.as_str()][..], tags].concat();
    format!(
        "network {{\nmode = \"bridge\"\nport \"http\" {{\nto = 8080\n}}\n}}\n\
         service {{\nname = {name:?}\nprovider = \"nomad\"\nport = \"http\"\ntags = {tags:?}\n}}\n{}",
        task("t", "docker", &image, "", &script)
    )
}

/// An [`nginx`], as a client of one proxy sees it.
#[derive(Clone)]
pub(super) struct App {
    pub(super) name: &'static str,
    pub(super) client: Client,
    pub(super) local: PathBuf,
}

impl App {
    /// Submits `text` to `server`, and waits until the app has fallen asleep on `node`.
    pub(super) fn start(
        name: &'static str,
        text: &str,
        server: &Agent,
        node: &Agent,
        client: Client,
    ) -> Self {
        let output = server.as_root(&["job", "run", "-detach", &server.job("app.hcl", text)]);
        assert!(output.status.success(), "{output:?}");
        let alloc = eventually("the job has an allocation", || {
            server.try_api_as_root(&format!("/v1/job/{name}/allocations"))?.get(0).map(id)
        });
        let app = Self { name, client, local: local_dir(&node.dir().join("data"), &alloc) };
        app.await_sleep();
        app
    }

    /// Polls like a monitor, which must not keep the app awake.
    pub(super) fn await_sleep(&self) {
        self.client.await_page(&format!("http://{}.internal/health", self.name), "sleeping");
    }

    pub(super) fn starts(&self) -> usize {
        fs::read_to_string(self.local.join("starts")).unwrap().lines().count()
    }

    pub(super) fn set(&self, file: &str) {
        fs::write(self.local.join(file), "").unwrap();
    }

    pub(super) fn unset(&self, file: &str) {
        fs::remove_file(self.local.join(file)).unwrap();
    }

    pub(super) fn connect(&self, port: u16) -> TcpStream {
        let address = (self.client.address, port);
        let stream = self.client.from.run(move || TcpStream::connect(address)).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream
    }

    /// Returns a request. `line` is the method and the path.
    pub(super) fn request(&self, line: &str, headers: &str, body: &str) -> String {
        format!(
            "{line} HTTP/1.1\r\nHost: {}.internal\r\nConnection: close\r\n{headers}\
             Content-Length: {}\r\n\r\n{body}",
            self.name,
            body.len()
        )
    }

    /// Sends a [request](Self::request) without waiting for the response.
    pub(super) fn send(&self, line: &str, headers: &str, body: &str) -> TcpStream {
        let mut stream = self.connect(80);
        stream.write_all(self.request(line, headers, body).as_bytes()).unwrap();
        stream
    }

    /// Sends a request that the proxy cannot repeat, and checks that all of it arrived.
    #[track_caller]
    pub(super) fn upload(&self, file: &str, body: &str) {
        expect(self.send(&format!("PUT /{file}"), "", body), 201, "");
        assert!(fs::read_to_string(self.local.join(file)).unwrap() == body, "{file} differs");
    }
}

/// Reads a response, and asserts its status and a part of its text.
#[track_caller]
pub(super) fn expect(mut stream: TcpStream, status: u16, text: &str) {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let has_status = response.starts_with(&format!("HTTP/1.1 {status} "));
    assert!(has_status && response.contains(text), "expected {status} {text:?}: {response}");
}
