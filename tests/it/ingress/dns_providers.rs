//! DNS-01 against Pebble and Knot. Fakes of the APIs of Cloudflare and Hetzner write to Knot too.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::{Json, Router};
use serde_json::{Value, json};
use stead_testkit::lab::{Isolated, eventually, with_agent};

use super::certificates::{await_failure, await_trusted, await_valid, configure, route};
use super::pebble::{EXTERNAL_ACCOUNT, Pebble, Process, await_listener};
use crate::STEAD;

const TSIG_SECRET: &str = "dHNpZy1zZWNyZXQtb2YtdGhpcnR5LXR3by1ieXRlcyE=";
const TOKEN: &str = "s3cret-token";
const API: &str = "127.0.0.1:8100";
/// A record set that another ACME client left at Hetzner.
const LEFTOVER: &str = "_acme-challenge.old";
const ZONES: [&str; 4] = ["example.com", "example.edu", "example.net", "example.org"];

/// Starts Knot on loopback, and writes the script `update.sh`, which changes its TXT records.
fn start_knot(it: &Isolated, dir: &Path) -> Process {
    let path = dir.display();
    let mut config = format!(
        "server:\n  rundir: {path}\n  listen: 127.0.0.1@53\n  udp-workers: 1\n  tcp-workers: 1\n\
         database:\n  storage: {path}\n\
         key:\n  - id: acme\n    algorithm: hmac-sha256\n    secret: {TSIG_SECRET}\n  \
         - id: old\n    algorithm: hmac-sha1\n    secret: {TSIG_SECRET}\n\
         acl:\n  - id: update\n    key: [acme, old]\n    action: update\n\
         template:\n  - id: default\n    storage: {path}\n    acl: update\n    zonefile-sync: -1\n\
         zone:\n"
    );
    for zone in ZONES {
        writeln!(config, "  - domain: {zone}").unwrap();
        let records = "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\n\
                       _acme-challenge.delegated CNAME delegated.acme\n";
        std::fs::write(dir.join(format!("{zone}.zone")), records).unwrap();
    }
    std::fs::write(dir.join("knot.conf"), config).unwrap();
    let script = format!(
        "if [ \"$1\" = present ]; then change=\"add $2 60\"; else change=\"delete $2\"; fi\n\
         zone=$(echo \"$2\" | grep -o 'example.*')\n\
         printf 'server 127.0.0.1\\nzone %s\\nupdate %s TXT \"%s\"\\nsend\\n' \"$zone\" \"$change\" \"$3\" |\n\
         knsupdate -y hmac-sha256:acme:{TSIG_SECRET}\n"
    );
    std::fs::write(dir.join("update.sh"), script).unwrap();
    let mut knot = Command::new("knotd");
    knot.arg("-c").arg(dir.join("knot.conf"));
    let knot = Process::start(&it.host, knot, &dir.join("knot.log"));
    await_listener(&it.host, "127.0.0.1:53".to_owned());
    eventually("Knot has loaded its zones", || {
        ZONES.iter().all(|zone| !dig(it, "SOA", zone).is_empty()).then_some(())
    });
    knot
}

fn dig(it: &Isolated, kind: &str, name: &str) -> String {
    it.host.sh(&format!("kdig @127.0.0.1 +short {kind} {name}")).trim().to_owned()
}

/// A TTL and records.
type RecordSet = (Value, Vec<Value>);

/// The part of both APIs that stead uses.
struct FakeApi {
    script: PathBuf,
    /// Cloudflare's records, by ID.
    records: Mutex<BTreeMap<String, Value>>,
    /// Hetzner's sets, by name.
    sets: Mutex<BTreeMap<String, RecordSet>>,
    /// Hetzner's changes, which take effect when an action is polled.
    actions: Mutex<Vec<(&'static str, String, Value)>>,
}

impl FakeApi {
    fn update(&self, verb: &str, name: &str, quoted: &Value) {
        let value = quoted.as_str().unwrap().strip_prefix('"').unwrap().strip_suffix('"').unwrap();
        let mut script = Command::new("sh");
        script.arg(&self.script).args([verb, &format!("{name}."), value]);
        assert!(script.status().unwrap().success());
    }

    fn respond(&self, request: &str, mut body: Value) -> Option<Value> {
        let success = |result: Value| json!({"success": true, "errors": [], "result": result});
        let mut records = self.records.lock().unwrap();
        if request == "GET /cloudflare/zones?name=example.net" {
            return Some(success(json!([{"id": "z1"}])));
        }
        if request.starts_with("GET /cloudflare/zones?name=") {
            return Some(success(json!([])));
        }
        if let Some(name) =
            request.strip_prefix("GET /cloudflare/zones/z1/dns_records?type=TXT&name=")
        {
            return Some(success(
                records.values().filter(|it| it["name"] == name).cloned().collect(),
            ));
        }
        if request == "POST /cloudflare/zones/z1/dns_records" && body["type"] == "TXT" {
            self.update("present", body["name"].as_str()?, &body["content"]);
            let id = stead_sys::ids::uuid();
            body["id"] = id.clone().into();
            records.insert(id, body.clone());
            return Some(success(body));
        }
        if let Some(id) = request.strip_prefix("DELETE /cloudflare/zones/z1/dns_records/") {
            let record = records.remove(id)?;
            self.update("cleanup", record["name"].as_str()?, &record["content"]);
            return Some(success(json!({"id": id})));
        }
        self.hetzner(request, &body)
    }

    /// Rejects a TTL that differs from that of the set, a duplicate, and the removal of no record.
    fn hetzner(&self, request: &str, body: &Value) -> Option<Value> {
        if request == "GET /hetzner/actions/7" {
            let actions = std::mem::take(&mut *self.actions.lock().unwrap());
            for (verb, name, value) in actions {
                self.update(verb, &name, &value);
            }
            return Some(json!({"action": {"id": 7, "status": "success", "error": null}}));
        }
        if request == "GET /hetzner/zones/example.org" {
            return Some(json!({"zone": {"name": "example.org"}}));
        }
        let mut sets = self.sets.lock().unwrap();
        if let Some(rest) = request.strip_prefix("GET /hetzner/zones/example.org/rrsets/") {
            let (ttl, records) = sets.get(rest.strip_suffix("/TXT")?)?;
            return Some(json!({"rrset": {"type": "TXT", "ttl": ttl, "records": records}}));
        }
        let rest = request.strip_prefix("POST /hetzner/zones/example.org/rrsets/")?;
        let (name, action) = rest.split_once("/TXT/actions/")?;
        let (record, wanted) = (&body["records"][0], &body["ttl"]);
        let (ttl, records) =
            sets.entry(name.to_owned()).or_insert_with(|| (wanted.clone(), Vec::new()));
        let is_valid = ttl.as_u64() >= Some(60) && (wanted.is_null() || *wanted == *ttl);
        let verb = match (action, records.iter().position(|it| it == record)) {
            ("add_records", None) if is_valid => {
                records.push(record.clone());
                "present"
            }
            ("remove_records", Some(at)) => {
                records.remove(at);
                "cleanup"
            }
            _ => return None,
        };
        sets.retain(|_, (_, records)| !records.is_empty());
        let value = record["value"].clone();
        self.actions.lock().unwrap().push((verb, format!("{name}.example.org"), value));
        Some(json!({"action": {"id": 7, "status": "running", "error": null}}))
    }

    /// Serves until the returned runtime is dropped.
    fn start(script: PathBuf) -> tokio::runtime::Runtime {
        let leftover = (json!(300), vec![json!({"value": "\"other\""})]);
        let sets = Mutex::new(BTreeMap::from([(LEFTOVER.to_owned(), leftover)]));
        let api =
            Arc::new(Self { script, sets, records: Mutex::default(), actions: Mutex::default() });
        let handle = |State(api): State<Arc<Self>>,
                      method: Method,
                      uri: Uri,
                      headers: HeaderMap,
                      body: String| {
            let token = headers["authorization"].to_str().unwrap();
            let response = if token == format!("Bearer {TOKEN}") {
                let body = serde_json::from_str(&body).unwrap_or_default();
                let found = api.respond(&format!("{method} {uri}"), body);
                found.map_or((StatusCode::NOT_FOUND, Value::Null), |body| (StatusCode::OK, body))
            } else {
                let errors = json!([{"code": 9109, "message": format!("Invalid {token}")}]);
                (StatusCode::FORBIDDEN, json!({"success": false, "errors": errors}))
            };
            std::future::ready((response.0, Json(response.1)))
        };
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind(API)).unwrap();
        let router = Router::new().fallback(handle).with_state(api);
        drop(runtime.spawn(axum::serve(listener, router).into_future()));
        runtime
    }
}

fn zones_config(dir: &Path) -> String {
    std::fs::write(dir.join("token"), format!("\u{feff}{TOKEN}\r\n")).unwrap();
    let (dir, (key_id, hmac_key)) = (dir.display(), EXTERNAL_ACCOUNT);
    let rfc2136 = "provider = \"rfc2136\"\nserver = \"127.0.0.1\"\ntsig_key = \"acme\"";
    let cloudflare = format!("provider = \"cloudflare\"\nendpoint = \"http://{API}/cloudflare\"");
    format!(
        r#"
ingress {{
  acme {{
    challenges = ["dns-01"]
    email = "admin@example.com"
    profile = "default"
    eab_key_id = "{key_id}"
    eab_hmac_key = "{hmac_key}"
    dns "example.com" {{
      {rfc2136}
      tsig_secret = "{TSIG_SECRET}"
      wildcard = true
    }}
    dns "wrong.example.com" {{
      {rfc2136}
      tsig_secret = "d3Jvbmc="
    }}
    dns "example.net" {{
      {cloudflare}
      token_file = "{dir}/token"
    }}
    dns "wrong.example.net" {{
      {cloudflare}
      token = "wrong-{TOKEN}"
    }}
    dns "example.org" {{
      provider = "hetzner"
      endpoint = "http://{API}/hetzner"
      token = "{TOKEN}"
    }}
    dns "home.example.com" {{
      provider = "rfc2136"
      server = "127.0.0.1"
      tsig_key = "old"
      tsig_algorithm = "hmac-sha1."
      tsig_secret = "{TSIG_SECRET}"
    }}
    dns "home.example.net" {{
      {cloudflare}
      token = "{TOKEN}"
      wildcard = true
    }}
    dns "home.example.org" {{
      provider = "hetzner"
      endpoint = "http://{API}/hetzner"
      token = "{TOKEN}"
    }}
    dns "acme.example.edu" {{
      provider = "script"
      command = ["/bin/sh", "{dir}/update.sh"]
    }}
    dns "lost.example.edu" {{
      provider = "script"
      command = ["/bin/true"]
      propagation_timeout = "1s"
    }}
  }}
}}
"#
    )
}

#[test]
fn each_provider_proves_a_name_and_removes_its_record() {
    if !["knotd", "knsupdate", "kdig"].into_iter().all(stead_testkit::require_program) {
        return;
    }
    with_agent(STEAD, "", |it| {
        let dir = tempfile::tempdir().unwrap();
        let _knot = start_knot(it, dir.path());
        let _api = FakeApi::start(dir.path().join("update.sh"));
        let Some(pebble) = Pebble::with_resolver(&it.host, "127.0.0.1", "127.0.0.1:53") else {
            return;
        };
        configure(it, &(pebble.agent_config() + &zones_config(dir.path())));
        let good = [
            "example.com",
            "*.example.net",
            "a.example.org",
            "old.example.org",
            "a.home.example.com",
            "a.home.example.org",
            "delegated.example.edu",
        ];
        route(it, "good", &[&good[..], &["a.example.com", "b.example.com"]].concat());
        route(it, "home", &["a.home.example.net", "b.home.example.net"]);
        let bad = [
            ("a.wrong.example.com", "rejected the update"),
            ("a.wrong.example.net", "403 Forbidden: Invalid Bearer <redacted>"),
            ("a.lost.example.edu", "do not have the TXT record"),
            ("a.example.edu", "no DNS provider is configured"),
        ];
        route(it, "bad", &bad.map(|(name, _)| name));
        // The apex and its wildcard share a record.
        await_valid(it, "*.example.com");
        for name in good {
            await_valid(it, name);
            let record = format!("_acme-challenge.{}", name.trim_start_matches("*."));
            assert!(!dig(it, "TXT", &record).contains('"'), "{record} was not removed");
        }
        for host in ["a.example.com", "b.example.com", "any.example.net", "b.home.example.net"] {
            await_trusted(it, host, &pebble.root_file());
        }
        for (name, cause) in bad {
            await_failure(it, name, cause);
        }
        assert_eq!(pebble.orders(), 12, "a and b share the wildcards");
        let shown = it.agent.api("/v1/agent/self").to_string()
            + &it.agent.ok(&["ingress", "cert", "list"])
            + &it.agent.log();
        for secret in [TOKEN, TSIG_SECRET, EXTERNAL_ACCOUNT.1] {
            assert!(!shown.contains(secret), "{shown}");
        }
    });
}
