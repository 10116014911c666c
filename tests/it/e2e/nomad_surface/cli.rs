//! Commands and flags of stead's CLI.

use serde_json::Value;

use super::{Fixture, SECRET, text};

pub(super) fn check(f: &Fixture<'_>) {
    actions_run_with_the_permissions_of_exec(f);
    lists_are_filtered_and_paged(f);
    dumps_have_no_secrets(f);
    snapshots_are_redacted_and_filtered(f);

    assert_eq!(f.run("check"), (0, String::new()));
    assert_eq!(f.run("check -min-peers 2").0, 2);
    assert_eq!(f.ok("namespace status -t {{.Name}} team"), "team\n");
    assert!(f.ok("job plan -t {{.Diff.Type}} cache.hcl").starts_with("None\n"));
    f.fails("node identity get", "authenticate with certificates");
    f.fails("operator gossip keyring list", "do not gossip");
    f.fails(&format!("alloc signal -s SIGNOPE {}", f.alloc), "invalid signal");

    f.ok("job init -short");
    let job: Value =
        serde_json::from_str(&f.ok("job run -output -namespace team example.nomad.hcl")).unwrap();
    assert_eq!(job["Job"]["Namespace"], Value::Null);

    for (line, page) in [
        ("job status -namespace team -ui cach".to_owned(), "/ui/jobs/cache@team".to_owned()),
        (format!("alloc status -ui {}", &f.alloc[..8]), format!("/ui/allocations/{}", f.alloc)),
        (
            "var get -namespace team -ui cache/login".to_owned(),
            "/ui/variables/var/cache%2Flogin@team".to_owned(),
        ),
        ("server members -ui".to_owned(), "/ui/servers".to_owned()),
    ] {
        let output = f.ok(&line);
        assert!(output.contains(&format!("{page}\n")), "{line}: {output}");
    }
}

fn actions_run_with_the_permissions_of_exec(f: &Fixture<'_>) {
    let args = ["job", "action", "-namespace", "team", "-job", "cache", "greet"];
    let output = f.agent.as_root(&args);
    assert_eq!(output.status.code(), Some(4), "{}", text(&output));
    assert_eq!(
        (&output.stdout[..], &output.stderr[..]),
        (&b"hello from keeper\n"[..], &b"aside\n"[..])
    );
    let in_alloc = format!("action -namespace team -job cache -alloc {}", &f.alloc[..8]);
    assert_eq!(f.run(&format!("{in_alloc} greet")).0, 4);
    f.fails(&format!("{in_alloc} other"), "-group store -task keeper greet");

    for (name, capabilities, code) in [
        ("no-exec", r#""alloc-node-exec""#, 1),
        ("isolated-exec", r#""alloc-exec""#, 1),
        ("any-exec", r#""alloc-exec", "alloc-node-exec""#, 4),
    ] {
        let rules = format!(
            r#"namespace "team" {{ capabilities = ["read-job", "list-jobs", {capabilities}] }}"#
        );
        let token = f.token(name, &rules);
        let output = f.agent.cli(&[&args[..2], &["-token", token.as_str()], &args[2..]].concat());
        assert_eq!(output.status.code(), Some(code), "{name}: {}", text(&output));
    }
}

fn lists_are_filtered_and_paged(f: &Fixture<'_>) {
    for (format, apply) in [("hcl", "apply"), ("json", "apply -json")] {
        f.ok(&format!("node pool init -out {format}"));
        f.ok(&format!("node pool {apply} pool.nomad.{format}"));
    }
    f.fails("node pool init", "already exists");
    assert_eq!(f.ok("node pool info -t {{.Meta.location}} example"), "basement\n");
    let first = f.ok("node pool list -per-page 1");
    assert!(first.contains("\nall ") && first.ends_with("-page-token brief\n"), "{first}");
    assert!(f.ok("node pool list -per-page 1 -page-token brief").contains("\nbrief"));
    assert_eq!(f.ok("node pool nodes -filter Name==\"none\" all"), "No nodes\n");
    assert_eq!(f.ok("node pool jobs -namespace team -t {{range.}}{{.ID}}{{end}} all"), "cache\n");
}

/// Asserts that `dump` describes the job, but has neither its secrets nor those of tokens.
#[track_caller]
fn assert_redacted(f: &Fixture<'_>, dump: &str) {
    assert!(dump.contains("keeper") && dump.contains("redacted"), "{dump}");
    for secret in [SECRET, &f.root, "22222222-2222-4222-8222-222222222222"] {
        assert!(!dump.contains(secret), "{secret} is in {dump}");
    }
    let node_secret = std::fs::read_to_string(f.agent.dir().join("data/client/secret-id")).unwrap();
    assert!(!dump.contains(node_secret.trim()));
}

fn dumps_have_no_secrets(f: &Fixture<'_>) {
    let logs = f.ok("operator raft logs data");
    assert_redacted(f, &logs);
    let registration = logs.lines().find(|line| line.contains("RegisterJob")).unwrap();
    let index = serde_json::from_str::<Value>(registration).unwrap()["Index"].as_u64().unwrap();
    let state = |flags: &str| f.ok(&format!("operator raft state {flags}data"));
    assert_redacted(f, &state(""));
    assert!(state(&format!("-last-index {index} ")).contains("keeper"));
    assert!(!state(&format!("-last-index {} ", index - 1)).contains("keeper"));
    assert!(state("-last-index -1 ").contains("keeper"));
    f.fails("operator raft state -last-index 999999 data", "expected an index from");
    f.fails("operator raft logs .", "has no server/raft.db");

    let client = f.ok("operator client-state data");
    assert_redacted(f, &client);
    let client: Value = serde_json::from_str(&client).unwrap();
    assert_eq!(client["Allocations"][&f.alloc]["tasks"]["keeper"]["state"]["State"], "running");
}

fn snapshots_are_redacted_and_filtered(f: &Fixture<'_>) {
    f.ok("operator snapshot save full.snap");
    let filtered = f.ok("operator snapshot state -filter ID==\"cache\" full.snap");
    let filtered: Value = serde_json::from_str(&filtered).unwrap();
    assert_eq!(filtered["Jobs"][0]["ID"], "cache");
    assert_eq!(filtered["Allocs"], serde_json::json!([]));
    f.fails("operator snapshot state -filter ( full.snap", "invalid filter");

    f.ok("operator snapshot redact full.snap");
    f.ok("operator snapshot save -redact saved.snap");
    for file in ["full.snap", "saved.snap"] {
        let dump = f.ok(&format!("operator snapshot state {file}"));
        assert_redacted(f, &dump);
        let state: Value = serde_json::from_str(&dump).unwrap();
        assert_eq!(state["RootKeys"][0]["Sealed"]["Data"], "redacted");
        assert_eq!(state["Variables"][0]["Data"], "redacted");
        f.fails(&format!("operator snapshot restore {file}"), "is redacted");
    }
}
