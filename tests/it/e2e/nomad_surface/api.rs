//! Routes, and their permissions.

use serde_json::{Value, json};

use super::Fixture;

const NONE: Value = Value::Null;

pub(super) fn check(f: &Fixture<'_>) {
    fuzzy_search_shows_only_what_the_token_may_see(f);
    snapshot_has_the_disk_without_secrets(f);
    routes_without_meaning_give_the_reason(f);
    tokens_are_uploaded_and_keep_their_ttl(f);
    settings_are_stored(f);

    let policies = |prefix: &str| {
        f.json(&format!("GET scaling/policies?namespace=team&prefix={prefix}"), &NONE)
    };
    let id = policies("")[0]["ID"].as_str().unwrap().to_owned();
    assert_eq!(policies(&id[..8])[0]["ID"], id.as_str());
    assert_eq!(policies("zz"), json!([]));

    let errors =
        &f.json("PUT validate/job", &json!({ "Job": { "Name": "x" } }))["ValidationErrors"];
    assert!(errors.as_array().unwrap().contains(&json!("Missing job ID")), "{errors}");

    let workers = &f.json("GET agent/schedulers", &NONE)["schedulers"];
    let count = &f.json("GET agent/schedulers/config", &NONE)["num_schedulers"];
    assert_eq!(*count, workers.as_array().unwrap().len());

    let logs = format!(
        "GET client/fs/logs/{}?task=keeper&type=stdout&plain=true&origin=end&offset=0",
        f.alloc
    );
    assert_eq!(f.request(&f.root, &logs, &NONE).1, "started\n");
    assert_eq!(f.request(&f.root, &format!("{logs}&exact"), &NONE).1, "");
    assert!(f.json(&format!("GET allocation/{}", f.alloc), &NONE)["NetworkStatus"].is_object());
}

fn fuzzy_search_shows_only_what_the_token_may_see(f: &Fixture<'_>) {
    let search = |token: &str, text: &str, context: &str| {
        let body = json!({ "Text": text, "Context": context });
        let (status, body) = f.request(token, "POST search/fuzzy?namespace=*", &body);
        (status, serde_json::from_str::<Value>(&body).unwrap_or_default())
    };
    let found = &search(&f.root, "ACH", "all").1["Matches"];
    assert_eq!(found["jobs"], json!([{ "ID": "cache", "Scope": ["team", "cache"] }]));
    assert_eq!(found["vars"], json!([{ "ID": "cache/login", "Scope": ["team", "cache/login"] }]));
    assert_eq!(found["allocs"][0]["Scope"], json!(["team", f.alloc]));
    let found = &search(&f.root, "bin/sh", "jobs").1["Matches"];
    assert_eq!(found["commands"][0]["Scope"], json!(["team", "cache", "store", "keeper"]));

    let reader = f.token("reader", r#"namespace "team" { capabilities = ["read-job"] }"#);
    let found = &search(&reader, "ach", "all").1["Matches"];
    assert!(found["jobs"].is_array() && found["vars"].is_null(), "{found}");
    let outsider = f.token("outsider", r#"namespace "default" { policy = "write" }"#);
    for token in [outsider.as_str(), ""] {
        for text in ["ach", "team", "keeper", "test-"] {
            let (status, response) = search(token, text, "all");
            let mut lists = response["Matches"].as_object().unwrap().values();
            assert!(status == 200 && lists.all(|list| *list == json!([])), "{response}");
        }
        assert_eq!(search(token, "test-", "nodes").0, 403);
    }

    for number in 0..21 {
        f.json("PUT node/pools", &json!({ "Name": format!("pool-{number:02}") }));
    }
    let response = search(&f.root, "pool", "node_pools").1;
    assert_eq!(response["Truncations"]["node_pools"], true);
    // The built-in pools count as searched.
    assert_eq!(response["Matches"]["node_pools"].as_array().unwrap().len(), 18);
}

fn snapshot_has_the_disk_without_secrets(f: &Fixture<'_>) {
    let line = format!("GET client/allocation/{}/snapshot", f.alloc);
    let files = f.token("files", r#"namespace "team" { capabilities = ["read-fs"] }"#);
    let (status, archive) = f.request(&files, &line, &NONE);
    assert_eq!(status, 200, "{archive}");
    assert!(archive.contains("alloc/data/file\0") && archive.contains("kept\n"));
    assert!(archive.contains("keeper/local") && !archive.contains("hidden"));
    let logs = f.token("logs", r#"namespace "team" { capabilities = ["read-logs"] }"#);
    assert_eq!(f.request(&logs, &line, &NONE).0, 403);
}

fn routes_without_meaning_give_the_reason(f: &Fixture<'_>) {
    for (line, reason) in [
        ("GET agent/pprof/goroutine", "not written in Go"),
        ("GET agent/keyring/list", "do not gossip"),
        ("PUT agent/schedulers/config", "server.num_schedulers"),
        ("GET client/identity", "certificates"),
        ("PUT client/identity/renew", "certificates"),
        ("PUT acl/identity/client-introduction-token", "join-token"),
        ("GET operator/upgrade-check/vault-workload-identity", "nothing to upgrade"),
    ] {
        let (status, body) = f.request(&f.root, line, &NONE);
        assert!(status == 501 && body.contains(reason), "{line}: {status} {body}");
        assert_eq!(f.request("", line, &NONE).0, 403, "{line}");
    }
}

fn tokens_are_uploaded_and_keep_their_ttl(f: &Fixture<'_>) {
    let accessor = "11111111-1111-4111-8111-111111111111";
    let secret = "22222222-2222-4222-8222-222222222222";
    let put = |secret: &str, ttl: &str| {
        let token = json!({
            "AccessorID": accessor, "SecretID": secret, "ExpirationTTL": ttl,
            "Type": "client", "Policies": ["reader"],
        });
        f.request(&f.root, &format!("PUT acl/token/{accessor}"), &token)
    };
    for (secret, reason) in
        [("short", "must be UUIDs"), (accessor, "must differ"), ("", "cannot find token")]
    {
        let (status, body) = put(secret, "");
        assert!(status == 400 && body.contains(reason), "{status} {body}");
    }
    let create = format!(
        "acl token create -policy reader -ttl 1h -accessor {accessor} {}",
        f.agent.job("secret", secret)
    );
    f.ok(&create);
    f.fails(&create, "already exists");
    assert!(f.request(secret, "GET acl/token/self", &NONE).1.contains(accessor));
    assert!(put("", "2h").1.contains("cannot update expiration TTL"));
    assert_eq!((put("", "60m").0, put("", "").0), (200, 200));
}

fn settings_are_stored(f: &Fixture<'_>) {
    let autopilot = |index: &Value| {
        f.json(
            &format!("PUT operator/autopilot/configuration?cas={index}"),
            &json!({ "MinQuorum": 1 }),
        )
    };
    let index = &f.json("GET operator/autopilot/configuration", &NONE)["ModifyIndex"];
    assert_eq!((autopilot(index), autopilot(index)), (json!(true), json!(false)));

    f.json("PUT node/pools", &json!({ "Name": "brief", "NodeIdentityTTL": "2h" }));
    assert!(f.ok("node pool info brief").contains("2h0m0s"));
    let invalid = json!({ "Name": "brief", "NodeIdentityTTL": "soon" });
    assert_eq!(f.request(&f.root, "PUT node/pools", &invalid).0, 400);

    f.ok("operator scheduler set-config -node-limit-for-feasibility-checks 7");
    let config = f.json("GET operator/scheduler/configuration", &NONE);
    assert_eq!(config["SchedulerConfig"]["NodeLimitForFeasibilityChecks"], 7);
}

pub(super) fn stop_records_reschedule(f: &Fixture<'_>) {
    f.json(&format!("PUT allocation/{}/stop?reschedule=true", f.alloc), &NONE);
    let alloc = f.json(&format!("GET allocation/{}", f.alloc), &NONE);
    assert_eq!(alloc["DesiredTransition"]["Reschedule"], true);
}
