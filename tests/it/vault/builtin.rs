//! The built-in store: its response shapes, and the grants that protect it.

use serde_json::{Value, json};
use stead_testkit::lab::Agent;

use super::jobs::{self, APP, Task, api, job, outcome, run, template};
use crate::STEAD;

const READ_BANK: &str = r#"{{ with secret "kv/data/bank" }}{{ .Data.data.pin }}{{ end }}"#;

/// An agent with ACLs, and a token that can only submit jobs.
struct Cluster {
    agent: Agent,
    token: String,
}

impl Cluster {
    fn start() -> Self {
        let agent = Agent::with(
            STEAD,
            "acl {\nenabled = true\n}\nclient {\ntemplate {\nvault_retry {\nmax_backoff = \"250ms\"\n}\n}\n}",
        );
        let rules = "namespace \"*\" {\ncapabilities = [\"submit-job\", \"list-jobs\", \"read-job\", \"dispatch-job\"]\n}";
        run(&agent, &["acl", "policy", "apply", "submit", &agent.job("submit.hcl", rules)]);
        let created = agent.as_root(&["acl", "token", "create", "-policy", "submit", "-json"]);
        let created: Value = serde_json::from_slice(&created.stdout).unwrap();
        Self { token: created["SecretID"].as_str().unwrap().to_owned(), agent }
    }

    fn as_submitter(&self, args: &[&str]) -> (bool, String) {
        outcome(self.agent.cli(&[&["-token", self.token.as_str()], args].concat()))
    }

    /// Submits a job with the submitter's token, and returns the output.
    fn submit(&self, text: &str) -> String {
        let file = self.agent.job("job.hcl", text);
        let (is_ok, output) = self.as_submitter(&["job", "run", "-detach", &file]);
        assert!(is_ok, "{output}");
        output
    }

    /// Runs a command as the operator.
    fn operate(&self, line: &str) -> String {
        run(&self.agent, &line.split(' ').collect::<Vec<_>>())
    }

    /// Asserts that the task is denied, and neither starts nor gets a file.
    fn assert_denied(&self, prefix: &str, event: &str) -> Task {
        let task = Task::of(&self.agent, prefix);
        task.await_event(&self.agent, event);
        assert_eq!(task.file(&self.agent, "local/out"), None, "{prefix}");
        assert_ne!(task.state(&self.agent)["State"], "running", "{prefix}");
        task
    }
}

fn put_secrets(agent: &Agent, password: &str) {
    for (mount, path, data) in jobs::secrets(password) {
        let file = format!("@{}", agent.job("secret.json", &data.to_string()));
        run(agent, &["vault", "kv", "put", "-mount", mount, path, &file]);
    }
}

#[test]
fn without_acls_a_job_reads_secrets_in_vaults_shapes() {
    if !stead_testkit::require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    put_secrets(&agent, "first");
    run(&agent, &["vault", "mount", "-version", "2", "secret"]);
    assert_eq!(agent.ok(&["vault", "kv", "get", "-field", "port", "secret/app/db"]), "5432");
    assert_eq!(agent.ok(&["vault", "kv", "list", "secret/app"]), "db\nmore/\n");
    assert!(run(&agent, &["vault", "allow", "a", "kv/a"]).contains("ACLs are disabled"));
    let submit =
        |text: &str| outcome(agent.cli(&["job", "run", "-detach", &agent.job("job.hcl", text)]));
    let (is_ok, output) = submit(&job("app", "", APP));
    assert!(is_ok && !output.contains("stead vault") && !output.contains("no effect"), "{output}");
    let task = Task::of(&agent, "default/app");
    task.await_file(&agent, "local/out", &jobs::rendered("first", 1));
    put_secrets(&agent, "first");
    put_secrets(&agent, "second");
    task.await_file(&agent, "local/out", &jobs::rendered("second", 2));
    task.await_file(&agent, "local/token", "stead-builtin-store-has-no-token\n");
    agent.ok(&["vault", "kv", "delete", "old/app"]);
    agent.fails(&["vault", "kv", "get", "old/app"], "old/app");
    for call in [
        r#"secret "database/creds/app""#,
        r#"secret (printf "aws/sts/%s" (env "A"))"#,
        r#"secret "transit/encrypt/a" "plaintext=a""#,
        r#"secret "secret/data/a" "b=c""#,
        r#"pkiCert "pki/issue/web" "common_name=a""#,
    ] {
        let body = template("out", &format!("{{{{ {call} }}}}"));
        let (is_ok, output) = submit(&job("dynamic", "vault {}", &body));
        assert!(!is_ok && output.contains("needs a real Vault"), "{call}: {output}");
    }
}

#[test]
fn a_task_reads_only_through_policies_granted_to_its_job() {
    if !stead_testkit::require_root() {
        return;
    }
    let cluster = Cluster::start();
    for line in [
        "vault kv put kv/bank pin=1234",
        "vault kv put kv/open a=b",
        "vault allow bank_ro kv/bank",
        "vault allow open kv/open",
        "vault grant bank_ro -job owner",
        "vault grant bank_ro -job batch",
        "vault grant open -all-jobs",
        "namespace apply team",
    ] {
        cluster.operate(line);
    }
    // A task reports a denial after some seconds, so all of them are submitted first.
    submit_without_a_deny_rule(&cluster);
    let warning = cluster.submit(&job("new", "vault {}", &template("out", READ_BANK)));
    submitters_are_denied(&cluster);
    cluster.assert_denied("default/limited", "another policy of the job denies it");
    grants_take_effect_at_once(&cluster, &warning);
}

fn submitters_are_denied(cluster: &Cluster) {
    let (bank, names_bank) = (template("out", READ_BANK), "vault {\npolicies = [\"bank_ro\"]\n}");
    let names_open = "vault {\npolicies = [\"open\"]\n}";
    let in_team = format!("namespace = \"team\"\n{names_bank}");
    let listing = template("out", r#"{{ secrets "kv/metadata/" }}"#);
    let variable =
        template("out", r#"{{ with nomadVar "nomad/vault/kv/bank" }}{{ .pin }}{{ end }}"#);
    let dots = template("out", r#"{{ secret (printf "%s/../bank" "kv/data/open") }}"#);
    let block = "secret \"s\" {\nprovider = \"vault\"\npath = \"kv/bank\"\n}";
    let cases = [
        ("default/thief", names_bank, bank.as_str(), "is not granted to the job"),
        ("team/owner", &in_team, &bank, "-namespace team -job owner"),
        (
            "default/other-policy",
            names_open,
            &bank,
            "stead vault allow -job other-policy open kv/bank",
        ),
        ("default/no-block", "", &bank, "no `vault` block"),
        ("default/lister", names_bank, &listing, "vault.list(kv/metadata): permission denied"),
        ("default/variable", names_bank, &variable, "not authorized to read variable"),
        ("default/dots", names_open, &dots, "invalid secret path"),
        ("default/block", names_bank, block, "is not granted to the job"),
    ];
    for (name, of_job, of_task, _) in cases {
        cluster.submit(&job(name.split_once('/').unwrap().1, of_job, of_task));
    }
    // The parent ID that a job claims is not stored.
    let file = cluster.agent.job("job.hcl", &job("batch/dispatch-1-x", names_bank, &bank));
    let forged = cluster.agent.as_root(&["job", "run", "-output", &file]).stdout;
    let mut forged: Value = serde_json::from_slice(&forged).unwrap();
    cluster.submit(&job(
        "batch",
        &format!("type = \"batch\"\nparameterized {{}}\n{names_bank}"),
        &bank,
    ));
    forged["Job"]["ParentID"] = json!("batch");
    let file = cluster.agent.job("job.json", &forged.to_string());
    let (is_ok, output) = cluster.as_submitter(&["job", "run", "-detach", "-json", &file]);
    assert!(is_ok, "{output}");
    for (name, _, _, event) in cases {
        cluster.assert_denied(name, event);
    }
    cluster.assert_denied("default/batch/dispatch-1-x", "is not granted to the job");
    for line in [
        "vault grant bank_ro -job thief",
        "vault allow bank_ro kv/bank -job thief",
        "vault kv get kv/bank",
        "vault kv put kv/bank pin=1",
        "vault kv delete kv/bank",
        "vault mount kv",
    ] {
        let (is_ok, output) = cluster.as_submitter(&line.split(' ').collect::<Vec<_>>());
        assert!(!is_ok && output.contains("Permission denied"), "{line}: {output}");
    }
    assert!(cluster.as_submitter(&["vault", "kv", "list", "kv"]).1.contains("No secrets"));
}

/// Submits a job whose block leaves out an attached policy that denies the secret.
fn submit_without_a_deny_rule(cluster: &Cluster) {
    let rules = "namespace \"default\" {\nvariables {\npath \"nomad/vault/kv/bank\" {\n\
                 capabilities = [\"deny\"]\n}\n}\n}";
    let file = cluster.agent.job("deny.hcl", rules);
    cluster.operate(&format!("acl policy apply -job limited no-bank {file}"));
    cluster.operate("vault allow -job limited all kv/*");
    cluster.submit(&job("limited", "vault {\nrole = \"all\"\n}", &template("out", READ_BANK)));
}

/// `warning` is the output of submitting the job `new`.
fn grants_take_effect_at_once(cluster: &Cluster, warning: &str) {
    let (agent, bank) = (&cluster.agent, template("out", READ_BANK));
    // A child uses the grant of its parent.
    let (_, output) = cluster.as_submitter(&["job", "dispatch", "-detach", "batch"]);
    let child = output.split_whitespace().find(|word| word.starts_with("batch/")).expect(&output);
    Task::of(agent, &format!("default/{child}")).await_file(agent, "local/out", "1234");

    // The command in the warning starts the waiting task.
    let hint = warning.split_once("can run `stead ").expect(warning).1.split_once('`').unwrap().0;
    assert_eq!(hint, "vault allow -job new nomad-workloads kv/bank");
    let task = cluster.assert_denied("default/new", hint);
    cluster.operate(hint);
    task.await_file(agent, "local/out", "1234");

    // An unused block is no obstacle, and a policy that is granted later triggers its `change_mode`.
    let block = "vault {\npolicies = [\"bank_ro\", \"unknown\"]\nchange_mode = \"signal\"\n}";
    assert!(!cluster.submit(&job("unused", block, "")).contains("stead vault"));
    let unused = Task::of(agent, "default/unused");
    // The shell writes this once it has a handler for the signal.
    stead_testkit::lab::eventually("the task has started", || unused.file(agent, "local/token"));
    let stored = api(agent, "/v1/job/unused");
    assert_eq!(
        stored["TaskGroups"][0]["Tasks"][0]["Vault"]["Policies"],
        json!(["bank_ro", "unknown"])
    );
    cluster.operate("vault grant bank_ro -job unused");
    unused.await_file(agent, "local/hup", "hup\n");

    // A revocation ends the blocking query of a running task.
    assert!(
        !cluster
            .submit(&job("owner", "vault {\nrole = \"bank_ro\"\n}", &bank))
            .contains("stead vault")
    );
    let owner = Task::of(agent, "default/owner");
    owner.await_running(agent, 0);
    cluster.operate("vault revoke bank_ro -job owner");
    owner.await_event(agent, "is not granted to the job");
    cluster.operate("vault kv put kv/bank pin=9876");
    task.await_file(agent, "local/out", "9876");
    assert_eq!(owner.file(agent, "local/out").unwrap(), "1234");
    owner.await_running(agent, 0);
    assert!(!cluster.operate("vault grants").contains("owner"));
}
