//! Follows the migration guide on a simulated host with real Nomad, Consul and Vault servers.
//!
//! Nomad reaches Consul through `source/proxy.py`, which changes only the version that it reports.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use stead_testkit::docs::root;
use stead_testkit::lab::{Machines, succeed};
use stead_testkit::{conda_program, require_root};

use crate::STEAD;

const HOST: &str = "server1";
/// The secrets in `source/start.sh`, by their API paths.
const SECRETS: [&str; 6] = [
    "kv/data/default/backup",
    "kv/data/default/web/db",
    "kv/data/shared/tmdb/deep/public",
    "kv/data/shared/tmdb/public",
    "old/apps/admin",
    "old/apps/films",
];
/// The namespace, ID and `vault` block of the service jobs.
const JOBS: [(&str, &str, &str); 2] =
    [("default", "web", ""), ("media", "films", "role = \"media\"")];

/// Removes the cgroups that Nomad's client creates, unless this host had them before.
struct NomadCgroups(Vec<PathBuf>);

impl NomadCgroups {
    fn new() -> Self {
        let names = ["nomad.slice", "cpu/nomad", "cpuset/nomad", "freezer/nomad", "memory/nomad"];
        let paths = names.into_iter().map(|name| PathBuf::from("/sys/fs/cgroup").join(name));
        Self(paths.filter(|path| !path.exists()).collect())
    }
}

impl Drop for NomadCgroups {
    fn drop(&mut self) {
        for path in self.0.iter().filter(|path| path.exists()) {
            drop(Command::new("find").arg(path).args(["-depth", "-type", "d", "-delete"]).status());
        }
    }
}

/// Runs a script with the addresses and tokens of the old servers.
fn old(lab: &Machines, script: &str) -> String {
    lab.sh(HOST, &format!(". ./old.env\n{script}"))
}

/// Runs a command like [`old`], checks its exit code, and returns all its output.
fn exits_with(lab: &Machines, code: u8, command: &str) -> String {
    old(lab, &format!("code=0; {command} >out 2>&1 || code=$?; cat out; [ $code = {code} ]"))
}

/// Runs an import, and returns the actions other than `unchanged` by kind and name.
fn import(lab: &Machines, code: u8, arguments: &str) -> BTreeMap<String, String> {
    let report = exits_with(lab, code, &format!("stead import {arguments} -json -yes"));
    let report: Value = serde_json::from_str(&report).unwrap();
    let changes = report["Changes"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let changes = changes.filter(|change| change["Action"] != "unchanged");
    changes.map(|it| (text(&it["Kind"]) + " " + &text(&it["Name"]), text(&it["Action"]))).collect()
}

#[track_caller]
fn assert_actions(found: &BTreeMap<String, String>, expected: &[(&str, &str)]) {
    let found: Vec<_> =
        found.iter().map(|(name, action)| (name.as_str(), action.as_str())).collect();
    assert_eq!(found, expected);
}

/// Waits until the tasks have copied their rendered files to `/srv`, and removes the copies.
fn take_rendered_files(lab: &Machines) -> String {
    lab.wait_for(HOST, "for job in backup films web; do [ -s /srv/$job ]; done");
    lab.sh(HOST, "head /srv/{backup,films,web}; rm /srv/{backup,films,web}")
}

/// Returns the secrets that Vault serves to the token of a running task.
fn readable_in_vault(lab: &Machines, task: &str) -> Vec<&'static str> {
    let token = lab.sh(HOST, &format!("cat state/nomad-client/alloc/*/{task}/secrets/vault_token"));
    let curl = format!("curl -s -o /dev/null -w '%{{http_code}}' -H 'X-Vault-Token: {token}'");
    let reads = |path: &&str| lab.sh(HOST, &format!("{curl} 127.0.0.1:8200/v1/{path}")) == "200";
    SECRETS.into_iter().filter(reads).collect()
}

/// Writes `probe.hcl`, a job that reads all secrets.
fn write_probe(lab: &Machines, (namespace, id, vault): (&str, &str, &str)) {
    let reads = SECRETS.map(|path| format!("{{{{ secret {path:?} }}}}")).concat();
    let job = format!(
        "job {id:?} {{\nnamespace = {namespace:?}\ngroup {id:?} {{\ncount = 0\ntask {id:?} {{\n\
         driver = \"exec\"\nconfig {{ command = \"/bin/true\" }}\nvault {{ {vault} }}\n\
         template {{\ndestination = \"local/a\"\ndata = {reads:?}\n}}\n}}\n}}\n}}\n"
    );
    fs::write(lab.home().join("probe.hcl"), job).unwrap();
}

/// Returns the secrets that stead's servers would serve to a job.
fn readable_in_stead(lab: &Machines, job: (&str, &str, &str)) -> Vec<&'static str> {
    write_probe(lab, job);
    let warnings = lab.sh(HOST, "stead job validate probe.hcl");
    let is_allowed =
        |path: &&str| !warnings.contains(&format!("vault.read({path}): permission denied"));
    SECRETS.into_iter().filter(is_allowed).collect()
}

fn start_sources() -> Option<Machines> {
    let programs = [conda_program("consul")?, conda_program("nomad")?, conda_program("vault")?];
    let lab = Machines::new(STEAD, &[(HOST, 1)]);
    for program in programs {
        // The host hides some directories, so a symlink may not resolve.
        let copy = lab.home().join(".cargo/bin").join(program.file_name().unwrap());
        fs::hard_link(&program, &copy).or_else(|_| fs::copy(&program, &copy).map(drop)).unwrap();
    }
    succeed(
        Command::new("cp").arg("-r").arg(root().join("tests/it/migrate/source")).arg(lab.home()),
    );
    lab.sh(HOST, "source/start.sh");
    Some(lab)
}

#[test]
fn unchanged_jobs_render_the_same_files_after_the_move() {
    let _cgroups = NomadCgroups::new();
    let Some(lab) = require_root().then(start_sources).flatten() else { return };
    let before = take_rendered_files(&lab);
    for expected in [
        "attic-box storage up",
        "hello blue default",
        "YQD/Cg==",
        "10.0.0.50:445",
        "value-db",
        "[admin films]",
    ] {
        assert!(before.contains(expected), "{before}");
    }
    let offline = lab.sh(HOST, "stead job check source/jobs");
    assert!(offline.contains("0 ready, 3 with setup needed, 0 blocked"), "{offline}");

    let report = lab.follow("guides/migration", "Copy the state");
    check_report(&report);
    check_copies(&lab);
    check_sides_stay_apart(&lab);
    check_only_reads(&lab);
    check_grants(&lab);
    check_repetition(&lab);

    lab.follow("guides/migration", "Switch over");
    lab.sh(
        HOST,
        "[ -z \"$(pgrep -x 'nomad|consul|vault')\" ]; stead job periodic force -detach backup",
    );
    assert_eq!(take_rendered_files(&lab), before);
    let checked = lab.sh(HOST, "stead job check -var greeting=hello source/jobs");
    assert!(checked.contains("3 ready, 0 with setup needed"), "{checked}");
    let plan = lab.sh(HOST, "stead job plan -var greeting=hello source/jobs/web.nomad.hcl");
    assert!(plan.contains("(1 ignore)"), "{plan}");

    lab.follow("guides/migration", "Go back");
    let status = old(&lab, "nomad operator api /v1/job/web | jq -c '[.Stop, .Version]'");
    assert_eq!(status, "[false,0]\n");
    // The lab uninstalls stead, which needs its port.
    lab.sh(HOST, "systemctl disable --now nomad");
}

fn check_report(report: &str) {
    for expected in [
        "Job default/web: needs setup",
        "it lacks secrets or grants; hint: run `stead import vault`",
        "setting  client.meta.rack = \"a\"",
        "Create grant vault-media-apps-",
        "key prefixes (1): \"vault/\"",
        "versions of secrets (2): \"kv/default/web/db\", \"kv/default/web/deleted\"",
        "data of other engines (1): \"pki\"",
        "launches of jobs (1)",
        "the pki engine at \"pki\" cannot be copied",
        "ACL tokens (2)",
    ] {
        assert!(report.contains(expected), "{expected} is not in:\n{report}");
    }
    for unexpected in [
        "value-",
        "\u{1b}",
        "job default/backup/periodic-",
        "key vault/",
        "secret kv/default/web/deleted",
        " 0 left out",
        "number unknown",
        "is ignored",
    ] {
        assert!(!report.contains(unexpected), "{unexpected:?} is in:\n{report}");
    }
}

fn check_copies(lab: &Machines) {
    let api = |path: &str, filter: &str| {
        lab.sh(HOST, &format!("stead operator api '/v1/{path}' | jq -c '{filter}'"))
            .trim()
            .to_owned()
    };
    assert_eq!(api("jobs?namespace=*", "map(.Stop)"), "[true,true,true]");
    assert_eq!(api("allocations?namespace=*", "length"), "0");
    assert_eq!(api("job/web", ".VersionTag.Name"), "\"imported\"");
    let submission = "[.VariableFlags.greeting, (.Source | contains(\"${var.greeting}\"))]";
    assert_eq!(api("job/web/submission?version=0", submission), "[\"hello\",true]");
    assert_eq!(api("vars?namespace=media", "length"), "120");
    assert_eq!(api("namespace/media", ".Meta.owner"), "\"family\"");
    assert_eq!(api("node/pool/gpu", ".Description"), "\"With a GPU\"");
    assert_eq!(api("acl/role/name/family", ".Policies[0].Name"), "\"viewer\"");
    assert_eq!(api("consul/kv/app/config/size", ".Flags"), "42");
    let keys =
        r#"["app/binary","app/config/color","app/config/size","app/folder/","app/odd name?%"]"#;
    assert_eq!(api("consul/tree/app", "map(.Key)"), keys);
    assert_eq!(api("consul/external", "map(.Services[].Service)"), r#"["smb","vault"]"#);
    // The job's wildcard policy must not reach the secrets, which are variables now.
    assert_eq!(api("acl/policy/no-vault-shared", ".JobACL.JobID"), "\"web\"");
    let config = lab.sh(HOST, "cat /etc/stead/jobs.hcl");
    assert!(config.contains("path = \"/root/volume\"") && config.contains("\"home\""), "{config}");
    assert!(
        config.contains("memory = 64") && config.contains("No job uses client.host_volume"),
        "{config}"
    );
}

fn check_sides_stay_apart(lab: &Machines) {
    let own =
        "STEAD_ADDR=http://127.0.0.1:5646 STEAD_TOKEN=$(</var/lib/stead/server/management.token)";
    for (command, expected) in [
        ("stead import nomad -yes -from http://127.0.0.1:5646", "is stead itself"),
        ("STEAD_TOKEN=own-token stead import vault -address $NOMAD_ADDR", "is not stead"),
        ("stead import consul -from $NOMAD_ADDR", "is not Consul"),
        ("stead import nomad -from $VAULT_ADDR", "so it is not sent to"),
        ("stead import nomad -address http://127.0.0.1:5646", "needs a management token"),
    ] {
        let output = exits_with(lab, 1, command);
        assert!(output.contains(expected), "{command}: {output}");
    }
    for source in ["nomad", "consul", "vault"] {
        let output = exits_with(lab, 0, &format!("{own} stead import {source}"));
        assert!(output.contains("Objects: 0 written"), "{output}");
    }
}

/// Checks that each server has received only GET requests, and no token but its own.
fn check_only_reads(lab: &Machines) {
    for (source, token) in [("nomad", "NOMAD"), ("consul", "CONSUL_HTTP"), ("vault", "VAULT")] {
        let token = old(lab, &format!("printf %s ${token}_TOKEN"));
        let log = fs::read_to_string(lab.home().join(format!("{source}.requests"))).unwrap();
        assert!(log.lines().count() > 20, "{log}");
        for line in log.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            assert!(words[0] == "GET" && words[2..].iter().all(|it| *it == token), "{line}");
        }
    }
}

fn check_grants(lab: &Machines) {
    for job in JOBS {
        let expected = readable_in_vault(lab, job.1);
        assert!((1..SECRETS.len()).contains(&expected.len()), "{expected:?}");
        assert_eq!(readable_in_stead(lab, job), expected, "{job:?}");
    }
    // A token that sees the policies and no secrets must not narrow what has been granted.
    let auditor = r#"post() { curl -fsS -H "X-Vault-Token: $VAULT_TOKEN" "$VAULT_ADDR/v1/$1" -d "$2"; }
        rule() { printf 'path \\"%s*\\" { capabilities = [\\"read\\", \\"list\\"] } ' "$@"; }
        post sys/policies/acl/auditor "{\"policy\": \"$(rule sys/ auth/)\"}"
        post auth/token/create '{"policies": ["auditor"]}' | jq -r .auth.client_token >auditor"#;
    old(lab, auditor);
    let partial = import(lab, 2, "vault -from-token-file auditor -overwrite");
    assert_eq!(partial["secret kv/metadata/*"], "fail");
    assert!(partial.values().all(|action| action == "fail" || action == "keep"), "{partial:?}");

    // Vault's role would admit this job, but it does not come from Nomad.
    let later = ("media", "film-thief", "role = \"media\"");
    write_probe(lab, later);
    lab.sh(HOST, "stead job run -detach probe.hcl");
    assert_actions(&import(lab, 0, "vault"), &[]);
    assert_eq!(readable_in_stead(lab, later), [""; 0]);
    import(lab, 0, "vault -all-jobs");
    assert_eq!(readable_in_stead(lab, later), readable_in_stead(lab, JOBS[1]));

    let bind = r#"curl -fsS -H "X-Vault-Token: $VAULT_TOKEN" $VAULT_ADDR/v1/auth/jwt-nomad/role/media \
        -d '{"role_type": "jwt", "bound_claims": {"nomad_job_id": "films"}}'"#;
    old(lab, bind);
    let actions: Vec<_> = import(lab, 0, "vault -all-jobs").into_values().collect();
    assert_eq!(actions, ["revoke"]);
    assert_eq!(readable_in_stead(lab, later), [""; 0]);
    lab.sh(HOST, "stead job stop -purge -detach -namespace media film-thief");
}

fn check_repetition(lab: &Machines) {
    let put = r#"put() { curl -fsS -X PUT -H "X-Nomad-Token: $NOMAD_TOKEN" "$NOMAD_ADDR/v1/$1" -d "$2"; }"#;
    let idle = |priority: u8| {
        let task = r#"{"Name": "t", "Driver": "exec", "Config": {"command": "/bin/true"}}"#;
        let groups = format!(r#"[{{"Name": "g", "Count": 0, "Tasks": [{task}]}}]"#);
        let job = format!(r#"{{"ID": "idle", "Priority": {priority}, "TaskGroups": {groups}}}"#);
        old(lab, &format!("{put}; put jobs '{{\"Job\": {job}}}'"));
    };
    idle(10);
    old(lab, &format!(r#"{put}; put 'var/page/1?namespace=media' '{{"Items": {{"n": "new"}}}}'"#));
    lab.sh(
        HOST,
        "export STEAD_NAMESPACE=media; stead var put -force page/2 n=own; stead var purge page/3",
    );
    assert!(exits_with(lab, 1, "stead import nomad").contains("pass -yes"));
    let kept = [("variable media/page/2", "keep"), ("variable media/page/3", "keep")];
    let copied = [("job default/idle", "create"), ("variable media/page/1", "update")];
    assert_actions(&import(lab, 2, "nomad"), &[copied, kept].concat());
    let get = |path: &str| lab.sh(HOST, &format!("stead var get -namespace media -item n {path}"));
    assert_eq!([get("page/1"), get("page/2")], ["new", "own"]);

    lab.sh(HOST, "stead job start -detach idle");
    idle(20);
    let replaced = [("variable media/page/2", "update"), ("variable media/page/3", "create")];
    let expected = [&[("job default/idle", "keep")], &replaced[..]].concat();
    assert_actions(&import(lab, 2, "nomad -overwrite"), &expected);
    lab.sh(HOST, "stead job stop -detach idle");
    assert_actions(&import(lab, 0, "nomad -overwrite"), &[("job default/idle", "update")]);
    let started = "stead job start -detach idle >&2; stead job inspect idle | jq -c '.Job | [.Stop, .Priority]'";
    assert_eq!(lab.sh(HOST, started), "[false,20]\n");

    let partial = import(lab, 2, "nomad -from-token-file <(echo $VIEWER_TOKEN)");
    assert_actions(&partial, &[("hidden object *", "fail"), ("node *", "fail")]);
    let viewer = "stead import nomad -from-token-file <(echo $VIEWER_TOKEN)";
    assert!(exits_with(lab, 2, &format!("{viewer} -yes")).contains("an unknown number left out"));
    assert!(exits_with(lab, 2, &format!("{viewer} -agent-config")).contains("may be incomplete"));
}
