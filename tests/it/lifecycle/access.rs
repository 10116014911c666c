//! The protected apps, and the invariant that only an authorized client gets their content.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::apps::App;
use super::containers::{Mode, Modes};
use super::world::{World, items, text, until};
use super::writers::Writers;

/// The address of the authorized client. The stranger has 10.0.0.1.
pub(super) const FRIEND: &str = "10.0.0.9";
/// Each protected service with a host name. The second name comes from `-domain`.
const SITES: [(&str, &str); 3] =
    [("editor", "notes.internal"), ("editor", "pages.internal"), ("library", "photos.internal")];
const HOST_ADDRESSES: [&str; 2] = ["10.0.0.2", "10.0.0.3"];
/// A closed port drops the packets. The kernel accepts a connection to an open one at once.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);

/// Edits a Compose file. `notes` gets a password, and `photos` an allow-list.
pub(super) fn protect(app: App, file: &mut Value) {
    let (service, restriction) = match app {
        "notes" => ("editor", "basicauth.users=a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=".to_owned()),
        "photos" => ("library", format!("ipallowlist.sourcerange={FRIEND}")),
        _ => return,
    };
    let service = &mut file["services"][service];
    service["environment"]["HAS_ROUTE"] = "true".into();
    service["labels"] = json!([
        "traefik.enable=true",
        format!("traefik.http.routers.{app}.rule=Host(`{app}.internal`)"),
        format!("traefik.http.routers.{app}.middlewares={app}"),
        format!("traefik.http.middlewares.{app}.{restriction}"),
        format!("traefik.http.services.{app}.loadbalancer.server.port=80"),
    ]);
}

/// Returns the further flags of `compose up`.
pub(super) fn flags(app: App) -> &'static str {
    if app == "notes" { "-domain editor=pages.internal" } else { "" }
}

/// Requests the app's script through the ingress at `address`. Fails with any other response.
fn fetch(address: &str, sites: &str, options: &[&str]) -> Result<(), String> {
    let mut curl = Command::new("curl");
    curl.args(["-sSik", "--noproxy", "*", "-m", "10", "--connect-to", &format!("::{address}:")]);
    let output = curl.args(options).arg(format!("{sites}/app.sh")).output().unwrap();
    let is_served = String::from_utf8_lossy(&output.stdout).contains(include_str!("app.sh"));
    if is_served { Ok(()) } else { Err(format!("{sites} is not served at {address}: {output:?}")) }
}

/// On both hosts, the friend gets each running app, and a stranger gets none, by name or by port.
pub(super) fn check(world: &World, writers: &Writers, modes: &Modes) {
    let all = format!("{{http,https}}://{{{}}}", SITES.map(|it| it.1).join(","));
    for address in HOST_ADDRESSES {
        for (service, name) in SITES {
            // A sleeping app has no process, and the friend's request would wake it.
            let runs = writers.count(service) > 0 && modes.get(service) == Some(&Mode::Running);
            if runs && !world.has_fault() {
                let options = ["--interface", FRIEND, "-u", "a:test"];
                until(|| fetch(address, &format!("https://{name}"), &options));
            }
        }
        assert!(fetch(address, &all, &[]).is_err(), "a stranger gets content: at {address}");
    }
    for alloc in items(&world.get("allocations?resources=true")) {
        let ports = items(&alloc["AllocatedResources"]["Shared"]["Ports"]);
        for port in ports.filter(|_| alloc["ClientStatus"] == "running") {
            let at: SocketAddr =
                format!("{}:{}", text(&port["HostIP"]), port["Value"]).parse().unwrap();
            let is_open = TcpStream::connect_timeout(&at, CONNECT_TIMEOUT).is_ok();
            assert!(!is_open, "a stranger reaches an app's port: {} at {at}", alloc["Name"]);
        }
    }
}
