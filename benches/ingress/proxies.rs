//! Starts the backend and the compared proxies, each with one route to it.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use stead_sys::command::command;

use crate::agent::{self, Agent, eventually};
use crate::proc;

/// The routes' host name, which needs no DNS server.
pub(crate) const HOST: &str = "localhost";
const BACKEND_PORT: u16 = 9000;
const BODY_BYTES: usize = 1000;

/// A program that is stopped on drop.
pub(crate) struct Server(Child);

impl Server {
    fn start(command: &mut Command, dir: &Path) -> Self {
        let log = File::options().create(true).append(true).open(dir.join("peers.log")).unwrap();
        command.current_dir(dir).env("HOME", dir).stdout(log.try_clone().unwrap()).stderr(log);
        Self(command.spawn().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(i32::try_from(self.0.id()).unwrap()), Signal::SIGTERM);
        drop(self.0.wait());
    }
}

enum Owner {
    Agent(#[expect(dead_code, reason = "it is stopped on drop")] Agent),
    Peer(Server),
}

pub(crate) struct Proxy {
    pub(crate) name: &'static str,
    pub(crate) http: u16,
    pub(crate) https: u16,
    owner: Owner,
}

impl Proxy {
    /// Starts an agent, and a job whose service has the backend's address.
    pub(crate) fn stead(dir: &Path) -> Self {
        let ingress = json!({ "traefik_tags": true, "access_log": false });
        let agent = Agent::start_with(&agent::binary(), dir, &[("ingress", ingress)]);
        let tags = [
            "traefik.enable=true".to_owned(),
            format!("traefik.http.routers.plain.rule=Host(`{HOST}`)"),
            "traefik.http.routers.plain.entrypoints=web".to_owned(),
            format!("traefik.http.routers.secure.rule=Host(`{HOST}`)"),
            "traefik.http.routers.secure.entrypoints=websecure".to_owned(),
            "traefik.http.routers.secure.tls.certresolver=default".to_owned(),
        ];
        let port = BACKEND_PORT.to_string();
        let group = json!({
            "Name": "app",
            "Services": [{ "Name": "app", "Address": "127.0.0.1", "PortLabel": port, "Tags": tags }],
            "Tasks": [{
                "Name": "main",
                "Driver": "raw_exec",
                "Config": { "command": "/bin/sleep", "args": ["100000"] },
            }],
        });
        let job = json!({ "Job": { "ID": "app", "Type": "service", "TaskGroups": [group] } });
        agent.wire().send("PUT", "/v1/jobs", &job.to_string()).json();
        Self { name: "stead", http: 80, https: 443, owner: Owner::Agent(agent) }.ready()
    }

    pub(crate) fn caddy(program: &Path, dir: &Path) -> Self {
        let proxy = format!(
            "reverse_proxy 127.0.0.1:{BACKEND_PORT} {{\n transport http {{\n keepalive_idle_conns_per_host 200\n }}\n }}"
        );
        let config = format!(
            "{{\n admin off\n auto_https off\n }}\n\
             http://{HOST}:8180 {{\n {proxy}\n }}\n\
             https://{HOST}:8143 {{\n tls cert.pem key.pem\n {proxy}\n }}\n"
        );
        std::fs::write(dir.join("Caddyfile"), config).unwrap();
        let server = Server::start(command(program).arg("run"), dir);
        Self { name: "Caddy", http: 8180, https: 8143, owner: Owner::Peer(server) }.ready()
    }

    pub(crate) fn traefik(program: &Path, dir: &Path) -> Self {
        let rule = format!("Host(`{HOST}`)");
        let servers = json!([{ "url": format!("http://127.0.0.1:{BACKEND_PORT}") }]);
        let routes = json!({
            "http": {
                "routers": {
                    "plain": { "rule": rule, "service": "app", "entryPoints": ["web"] },
                    "secure": { "rule": rule, "service": "app", "entryPoints": ["tls"], "tls": {} },
                },
                "services": { "app": { "loadBalancer": { "servers": servers } } },
            },
            "tls": { "certificates": [{ "certFile": "cert.pem", "keyFile": "key.pem" }] },
        });
        std::fs::write(dir.join("routes.yml"), routes.to_string()).unwrap();
        let arguments = [
            "--global.checknewversion=false",
            "--entrypoints.web.address=:8280",
            "--entrypoints.tls.address=:8243",
            "--providers.file.filename=routes.yml",
        ];
        let server = Server::start(command(program).args(arguments), dir);
        Self { name: "Traefik", http: 8280, https: 8243, owner: Owner::Peer(server) }.ready()
    }

    pub(crate) fn nginx(dir: &Path) -> Self {
        let http = format!(
            "upstream app {{ server 127.0.0.1:{BACKEND_PORT}; keepalive 200; keepalive_requests 10000000; }}
            server {{
              listen 8380 reuseport; listen 8343 ssl http2 reuseport; server_name {HOST};
              ssl_protocols TLSv1.3; ssl_certificate cert.pem; ssl_certificate_key key.pem;
              location / {{
                proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection \"\";
                proxy_set_header Host $host; proxy_set_header X-Forwarded-Host $host;
                proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
              }}
            }}"
        );
        let server = start_nginx(dir, "proxy", "auto", &http);
        Self { name: "nginx", http: 8380, https: 8343, owner: Owner::Peer(server) }.ready()
    }

    pub(crate) fn haproxy(dir: &Path) -> Self {
        let config = format!(
            "global
              maxconn 400
            listen app
              mode http
              bind :8480
              bind :8443 ssl crt cert.pem ssl-min-ver TLSv1.3 alpn h2,http/1.1
              timeout connect 5s
              timeout client 1m
              timeout server 1m
              option forwardfor
              http-request set-header X-Forwarded-Host %[req.hdr(host)]
              http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
              http-reuse always
              server app 127.0.0.1:{BACKEND_PORT}\n"
        );
        std::fs::write(dir.join("haproxy.cfg"), config).unwrap();
        std::fs::copy(dir.join("key.pem"), dir.join("cert.pem.key")).unwrap();
        let server = Server::start(command("haproxy").args(["-db", "-f", "haproxy.cfg"]), dir);
        Self { name: "HAProxy", http: 8480, https: 8443, owner: Owner::Peer(server) }.ready()
    }

    /// Waits until both ports return the backend's response.
    fn ready(self) -> Self {
        for (scheme, port) in [("http", self.http), ("https", self.https)] {
            let url = format!("{scheme}://{HOST}:{port}/");
            eventually(&format!("{} serves {url}", self.name), || {
                let output = command("curl").args(["-fsk", "--noproxy", "*", &url]).output();
                (output.unwrap().stdout.len() == BODY_BYTES).then_some(())
            });
        }
        self
    }

    /// Returns the processes that forward requests. The agent is not one of them.
    fn processes(&self) -> Vec<u32> {
        let mut pids = proc::sharing_network(std::process::id());
        pids.retain(|pid| match &self.owner {
            Owner::Agent(_) => read(*pid, "cmdline").starts_with("stead-ingress\0"),
            Owner::Peer(Server(child)) => *pid == child.id() || stat(*pid, 4) == Some(child.id()),
        });
        assert!(!pids.is_empty(), "{} is not running", self.name);
        pids
    }

    /// Returns the sum of a `field` of `smaps_rollup` in megabytes.
    pub(crate) fn memory(&self, field: &str) -> f64 {
        let kibibytes = |pid| -> Option<f64> {
            let text = read(pid, "smaps_rollup");
            text.split_once(&format!("\n{field}"))?.1.split_whitespace().next()?.parse().ok()
        };
        self.processes().into_iter().filter_map(kibibytes).sum::<f64>() * 1024.0 / 1e6
    }

    pub(crate) fn cpu_seconds(&self) -> f64 {
        let ticks = |pid| Some(f64::from(stat(pid, 14)? + stat(pid, 15)?));
        self.processes().into_iter().filter_map(ticks).sum::<f64>() / 100.0
    }
}

fn read(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// Returns a field of `proc_pid_stat(5)`, by its number there.
fn stat(pid: u32, field: usize) -> Option<u32> {
    read(pid, "stat").rsplit(") ").next()?.split(' ').nth(field - 3)?.parse().ok()
}

/// Writes the peers' `cert.pem` and `key.pem`.
pub(crate) fn write_certificate(dir: &Path) {
    let pair = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    std::fs::write(dir.join("cert.pem"), pair.cert.pem()).unwrap();
    std::fs::write(dir.join("key.pem"), pair.signing_key.serialize_pem()).unwrap();
}

pub(crate) fn backend(dir: &Path) -> Server {
    let body = "x".repeat(BODY_BYTES);
    let http = format!("server {{ listen 127.0.0.1:{BACKEND_PORT}; return 200 {body}; }}");
    start_nginx(dir, "backend", "1", &http)
}

fn start_nginx(dir: &Path, name: &str, workers: &str, http: &str) -> Server {
    let config = format!(
        "daemon off; worker_processes {workers}; pid {name}.pid; events {{ worker_connections 2048; }}
        http {{ access_log off; keepalive_requests 10000000; {http} }}"
    );
    let file = dir.join(format!("{name}.conf"));
    std::fs::write(&file, config).unwrap();
    Server::start(command("nginx").args(["-e", "stderr", "-p"]).arg(dir).arg("-c").arg(file), dir)
}
