//! A web app behind a route, and clients for it. Names under `.internal` get their certificates
//! from the local CA.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;
use stead_testkit::lab::{Namespace, eventually, task};

/// Returns the body of a group that serves `text` from the image `web:1`. `port` is added to its
/// `port` block.
///
/// Its check fails while the task's `local/health` is missing. `/cgi-bin/slow` creates
/// `local/started`, and responds once `local/release` exists.
pub(crate) fn app(text: &str, tags: &[&str], port: &str) -> String {
    let slow = format!(
        "echo '#!/bin/busybox sh'; echo 'touch ../started'; \
         echo 'until [ -e ../release ]; do sleep 0.05; done'; \
         echo 'echo Content-Type: text/plain; echo; echo {text}'"
    );
    let script = format!(
        "cd $NOMAD_TASK_DIR; echo {text} >index.html; touch health; mkdir -p cgi-bin; \
         ({slow}) >cgi-bin/slow; chmod +x cgi-bin/slow; exec /bin/busybox httpd -f -p 8080"
    );
    format!(
        "update {{\nmin_healthy_time = \"0s\"\n}}\n\
         network {{\nmode = \"bridge\"\nport \"http\" {{\nto = 8080\n{port}\n}}\n}}\n\
         service {{\nname = \"app\"\nprovider = \"nomad\"\nport = \"http\"\ntags = {tags:?}\n\
         check {{\ntype = \"http\"\npath = \"/health\"\ninterval = \"1s\"\ntimeout = \"5s\"\n}}\n}}\n{}",
        task("t", "docker", "", "", &script)
    )
}

/// Returns the `local` directory of an [`app`]'s allocation.
pub(crate) fn local_dir(data_dir: &Path, alloc: &str) -> PathBuf {
    data_dir.join("alloc").join(alloc).join("t/local")
}

/// Returns the route for `host` in the JSON of `ingress status`, or null.
pub(crate) fn route_of(status: &Value, host: &str) -> Value {
    let mut routes = status["Routes"].as_array().into_iter().flatten();
    routes.find(|route| route["Hosts"][0] == host).cloned().unwrap_or_default()
}

/// A client that sends all requests to one IPv4 address.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) from: Namespace,
    pub(crate) address: &'static str,
}

impl Client {
    /// Runs curl, and returns its output. It does not verify certificates.
    pub(crate) fn curl(&self, arguments: &str) -> String {
        let line =
            format!("curl -sk --noproxy '*' -m 60 --connect-to ::{}: {arguments}", self.address);
        self.from.sh(&format!("{line} || true")).trim().to_owned()
    }

    /// Returns the status code, which is `000` without a response.
    pub(crate) fn status(&self, url: &str) -> String {
        self.curl(&format!("-o /dev/null -w '%{{http_code}}' {url}"))
    }

    pub(crate) fn await_status(&self, url: &str, status: &str) {
        eventually(&format!("{url} returns {status}"), || {
            (self.status(url) == status).then_some(())
        });
    }

    pub(crate) fn await_page(&self, url: &str, text: &str) {
        eventually(&format!("{url} serves {text}"), || (self.curl(url) == text).then_some(()));
    }

    /// Starts a request to the slow page of the [`app`] with the directory `local`.
    pub(crate) fn start_slow(&self, url: &str, local: PathBuf) -> SlowRequest {
        let (client, url) = (self.clone(), format!("{url}/cgi-bin/slow"));
        let response = std::thread::spawn(move || client.curl(&url));
        eventually("the request has started", || std::fs::remove_file(local.join("started")).ok());
        SlowRequest { local, response }
    }

    /// Sends plain requests for `host` until the load is finished.
    pub(crate) fn start_load(&self, host: &'static str) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let (from, stopped) = (self.from.clone(), Arc::clone(&stop));
        let address = SocketAddr::new(self.address.parse().unwrap(), 80);
        let send = move || {
            let mut lines = Vec::new();
            while lines.is_empty() || !stopped.load(Ordering::Relaxed) {
                lines.push(status_line(address, host).unwrap_or_else(|error| error.to_string()));
                std::thread::park_timeout(Duration::from_millis(5));
            }
            lines
        };
        Load { stop, lines: Some(std::thread::spawn(move || from.run(send))) }
    }
}

fn status_line(address: SocketAddr, host: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(30))?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.lines().next().unwrap_or_default().to_owned())
}

/// A request that the app has received and not yet answered.
pub(crate) struct SlowRequest {
    local: PathBuf,
    response: JoinHandle<String>,
}

impl SlowRequest {
    /// Lets the app respond, and returns the body.
    pub(crate) fn finish(self) -> String {
        let release = self.local.join("release");
        std::fs::write(&release, "").unwrap();
        let body = self.response.join().unwrap();
        std::fs::remove_file(release).unwrap();
        body
    }
}

/// A stream of requests, which stops on drop.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    lines: Option<JoinHandle<Vec<String>>>,
}

impl Load {
    /// Stops the load, and asserts that every request succeeded.
    pub(crate) fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let lines = self.lines.take().unwrap().join().unwrap();
        let failed: Vec<&String> = lines.iter().filter(|line| *line != "HTTP/1.1 200 OK").collect();
        assert!(failed.is_empty(), "{} requests, failed: {failed:?}", lines.len());
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
