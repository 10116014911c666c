//! Follows the migration guide to keep a real Vault for PKI and `PostgreSQL`, with KV in stead.

use std::fs;

use serde_json::{Value, json};
use stead_testkit::lab::{Machines, eventually};

use super::external::{Postgres, leases, set_up};
use super::jobs::{job, template};
use super::server::{ADDRESS, ROOT_TOKEN, Vault};
use crate::STEAD;

const HOST: &str = "server1";
const ALLOC: &str = "/var/lib/stead/alloc/*";
const PSQL: &str = "psql -h 127.0.0.1 -d postgres -At";

/// Returns the KV secret, the user and the password of the running process.
fn environment(lab: &Machines) -> [String; 3] {
    eventually("the task has started", || {
        let text = lab.sh(HOST, &format!("cat {ALLOC}/alloc/data/env || true"));
        text.split_whitespace().map(str::to_owned).collect::<Vec<_>>().try_into().ok()
    })
}

fn certificate(lab: &Machines, name: &str, options: &str) -> String {
    lab.wait_for(HOST, &format!("ls {ALLOC}/*/local/{name}.pem"));
    lab.sh(HOST, &format!("openssl x509 -noout {options} -in {ALLOC}/*/local/{name}.pem"))
}

fn login([_, user, password]: &[String; 3]) -> String {
    format!("PGPASSWORD='{password}' {PSQL} -U '{user}' -c 'select 1'")
}

fn prepare(lab: &Machines, vault: &Vault) {
    let (program, home) = (stead_testkit::conda_program("vault").unwrap(), lab.home());
    let copy = home.join(".cargo/bin/vault");
    fs::hard_link(&program, &copy).or_else(|_| fs::copy(&program, &copy).map(drop)).unwrap();
    let env = format!("export VAULT_ADDR={ADDRESS} VAULT_TOKEN={ROOT_TOKEN}\n");
    fs::write(home.join("old.env"), env).unwrap();
    fs::create_dir(home.join("jobs")).unwrap();
    fs::write(home.join("jobs/shop.nomad.hcl"), include_str!("shop.nomad.hcl")).unwrap();
    lab.follow("start/installation", "Install the service");
    lab.wait_for(HOST, "stead node status | grep ready");
    set_up(vault, "http://127.0.0.1:4646");
    vault.role("nomad-workloads", &["kv", "dynamic"], "1h");
    vault.put("secret/data/shop", &json!({ "data": { "key": "imported" } }));
    vault.put("database/roles/app", &json!({ "default_ttl": "30s" }));
    let role =
        json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h", "generate_lease": true });
    vault.put("pki/roles/web", &role);
}

#[test]
fn one_template_reads_kv_from_stead_and_credentials_from_vault() {
    if !stead_testkit::require_root() {
        return;
    }
    let lab = Machines::new(STEAD, &[(HOST, 1)]);
    let Some(_postgres) = lab.network(HOST).run(Postgres::start) else { return };
    let Some(vault) = Vault::start(&lab.network(HOST)) else { return };
    prepare(&lab, &vault);
    let report = lab.sh(HOST, "stead job check jobs");
    assert!(report.contains(r#"paths   = ["database", "pki"]"#), "{report}");
    lab.follow("guides/migration", "Keep Vault for PKI and databases");
    let first = environment(&lab);
    assert_eq!(first[0], "imported");
    lab.sh(HOST, &login(&first));
    let report = lab.sh(HOST, "stead job check jobs");
    assert!(report.contains("shop.nomad.hcl): not verified"), "{report}");
    let (long, short) = (certificate(&lab, "long", "-text"), certificate(&lab, "short", "-serial"));
    assert!(long.contains("DNS:b.test") && long.contains("DNS:long.test"), "{long}");

    // The next agent renews the same lease, and a change of KV restarts the task with it.
    lab.sh(HOST, "systemctl restart stead");
    let lease = leases(&vault);
    let id = json!({ "lease_id": format!("database/creds/app/{}", lease[0].as_str().unwrap()) });
    let renewed_at = || vault.put("sys/leases/lookup", &id)["data"]["last_renewal"].take();
    let before = renewed_at();
    eventually("the lease is renewed", || (renewed_at() != before).then_some(()));
    lab.wait_for(HOST, "stead vault kv put secret/shop key=own");
    let second = eventually("KV changes", || Some(environment(&lab)).filter(|it| it[0] == "own"));
    assert_eq!((&second[1..], leases(&vault).len()), (&first[1..], 1));

    eventually("the certificate rotates", || {
        (certificate(&lab, "short", "-serial") != short).then_some(())
    });
    vault.put("database/roles/app", &json!({ "max_ttl": "30s" }));
    let third =
        eventually("the user rotates", || Some(environment(&lab)).filter(|it| it[1] != first[1]));
    lab.sh(HOST, &login(&third));
    assert_eq!(certificate(&lab, "long", "-text"), long);
    a_stop_revokes_the_credentials(&lab, &vault);
    kv_needs_no_vault(&lab, &vault);
}

fn a_stop_revokes_the_credentials(lab: &Machines, vault: &Vault) {
    // Only a revocation can end these leases in time.
    vault.put("database/roles/app", &json!({ "default_ttl": "1h", "max_ttl": "2h" }));
    for lease in leases(vault) {
        let path = format!("sys/leases/renew/database/creds/app/{}", lease.as_str().unwrap());
        vault.request("PUT", &path, &Value::Null);
    }
    let serial = certificate(lab, "long", "-serial").trim().replace("serial=", "");
    lab.sh(HOST, "stead job stop -detach shop");
    let users = "select count(*) from pg_roles where rolname like 'v-%'";
    lab.wait_for(HOST, &format!("[ $({PSQL} -U postgres -c \"{users}\") = 0 ]"));
    let list = format!("curl -fsS {ADDRESS}/v1/pki/crl/pem | openssl crl -noout -text");
    lab.wait_for(HOST, &format!("{list} | grep {serial}"));
}

fn kv_needs_no_vault(lab: &Machines, vault: &Vault) {
    vault.seal();
    let read = template("kv", r#"{{ (secret "secret/data/shop").Data.data.key }}"#);
    let text =
        job("kv", "vault {}", &read).replace("raw_exec", "exec").replace("$VAULT_TOKEN", "started");
    fs::write(lab.home().join("kv.hcl"), text).unwrap();
    let report = lab.sh(HOST, "stead job check kv.hcl");
    assert!(report.contains("permission denied"), "{report}");
    lab.sh(HOST, "stead vault allow -job kv nomad-workloads secret/shop");
    lab.sh(HOST, "stead job check kv.hcl | grep 'runs as it is'; stead job run -detach kv.hcl");
    lab.wait_for(HOST, &format!("grep own {ALLOC}/t/local/kv; [ -s {ALLOC}/t/local/token ]"));
}
