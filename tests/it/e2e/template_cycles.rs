//! Health and restarts never restart a task through its templates.

use stead_testkit::lab::{Agent, eventually, id, job, task};

use crate::STEAD;

/// Each provider, with its functions that list instances and names.
const PROVIDERS: [[&str; 3]; 2] =
    [["nomad", "nomadService", "nomadServices"], ["consul", "service", "services"]];

/// Returns a service whose check fails while its task serves no `index.html`.
fn service(provider: &str, name: &str) -> String {
    format!(
        "service {{\nname = {name:?}\nprovider = {provider:?}\nport = {name:?}\ncheck {{\n\
         type = \"http\"\npath = \"/\"\ninterval = \"1s\"\ntimeout = \"9s\"\n}}\n}}\n"
    )
}

/// Returns a task that appends the output of `text` to `local/starts` at each start. `local/live`
/// has the output for the live catalog.
fn member(name: &str, body: &str, text: &str) -> String {
    let data = format!("SEEN={text}");
    let body = format!(
        "{body}template {{\ndestination = \"local/env\"\nenv = true\nsplay = \"0s\"\ndata = {data:?}\n}}\n\
         template {{\ndestination = \"local/live\"\nchange_mode = \"noop\"\ndata = {text:?}\n}}"
    );
    let script = format!(
        "cd local; echo $SEEN >>starts; echo >index.html; exec /bin/busybox httpd -f -p $NOMAD_PORT_{name}"
    );
    task(name, "raw_exec", "", &body, &script)
}

fn submit(agent: &Agent, name: &str, group: &str) {
    let group = format!("network {{\nport \"a\" {{}}\nport \"b\" {{}}\n}}\n{group}");
    agent.ok(&["job", "run", "-detach", &agent.job("job.hcl", &job(name, "service", &group))]);
}

/// The `local` directory of a [`member`].
struct Member(std::path::PathBuf);

impl Member {
    fn of(agent: &Agent, job: &str, index: usize, task: &str) -> Self {
        let name = format!("{job}.g[{index}]");
        let alloc =
            eventually(&name, || agent.allocs(job).into_iter().find(|it| it["Name"] == name));
        Self(agent.dir().join(format!("data/alloc/{}/{task}/local", id(&alloc))))
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.0.join(file)).unwrap_or_default()
    }

    fn await_line(&self, file: &str, expected: &str) {
        eventually(&format!("{file} ends with {expected}"), || {
            (self.read(file).lines().last() == Some(expected)).then_some(())
        });
    }

    /// Fails the check of `other` until this task has seen it, and asserts that it has not restarted.
    fn outlasts_failure_of(&self, agent: &Agent, other: &Self, [healthy, failed]: [&str; 2]) {
        // A service that has never been healthy stays listed. A result may predate a restart.
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let alloc = other.0.iter().nth_back(2).unwrap().display();
        eventually("the checks pass", || {
            let checks = agent.try_api(&format!("/v1/client/allocation/{alloc}/checks"))?;
            let task = other.0.iter().nth_back(1)?.to_str()?;
            checks
                .as_object()?
                .values()
                .filter(|it| it["Timestamp"].as_u64() > Some(now))
                .any(|it| it["Service"] == task && it["Status"] == "success")
                .then_some(())
        });
        self.await_line("live", healthy);
        let before = [self.read("starts"), format!("SEEN={healthy}")];
        eventually("the failure is listed", || {
            drop(std::fs::remove_file(other.0.join("index.html")));
            (self.read("live") == failed && !other.0.join("index.html").exists()).then_some(())
        });
        std::fs::write(other.0.join("index.html"), "").unwrap();
        self.await_line("live", healthy);
        assert_eq!([self.read("starts"), self.read("env")], before);
    }
}

#[test]
fn a_task_is_not_restarted_by_its_own_service() {
    for [provider, instances, names] in PROVIDERS {
        for is_of_group in [true, false] {
            let (agent, own) = (Agent::start(STEAD), service(provider, "a"));
            let text = format!(
                r#"n{{{{ range {names} }}}}{{{{ if eq .Name "a" }}}}{{{{ range {instances} .Name }}}}+{{{{ end }}}}{{{{ end }}}}{{{{ end }}}}{{{{ keyOrDefault "k" "" }}}}"#
            );
            let group =
                if is_of_group { own + &member("a", "", &text) } else { member("a", &own, &text) };
            submit(&agent, "j", &group);
            let task = Member::of(&agent, "j", 0, "a");
            task.outlasts_failure_of(&agent, &task, ["n+", "n"]);
            agent.ok(&["consul", "kv", "put", "k", "new"]);
            task.await_line("starts", "n+new");
            task.outlasts_failure_of(&agent, &task, ["n+new", "nnew"]);
            assert_eq!(task.read("starts"), "n+\nn+new\n");
        }
    }
}

#[test]
fn replicas_restart_only_when_one_is_added_or_removed() {
    for [provider, instances, _] in PROVIDERS {
        let agent = Agent::start(STEAD);
        let text = format!(r#"{{{{ len ({instances} "a") }}}}"#);
        submit(
            &agent,
            "j",
            &format!(
                "update {{ max_parallel = 0 }}\n{}{}",
                service(provider, "a"),
                member("a", "", &text)
            ),
        );
        let first = Member::of(&agent, "j", 0, "a");
        first.await_line("live", "1");
        agent.ok(&["job", "scale", "-detach", "j", "2"]);
        first.await_line("starts", "2");
        first.outlasts_failure_of(&agent, &Member::of(&agent, "j", 1, "a"), ["2", "1"]);
        agent.ok(&["job", "scale", "-detach", "j", "1"]);
        first.await_line("starts", "1");
        assert_eq!(first.read("starts").lines().count(), 3);
    }
}

#[test]
fn health_restarts_no_task() {
    for [provider, instances, _] in PROVIDERS {
        let listing = |own: &str, other: &str| {
            member(own, &service(provider, own), &format!("{{{{ len ({instances} {other:?}) }}}}"))
        };
        for (job_of_b, listed_by_b) in [("j", "a"), ("k", "a"), ("k", "none")] {
            let agent = Agent::start(STEAD);
            if job_of_b == "j" {
                submit(&agent, "j", &(listing("a", "b") + &listing("b", listed_by_b)));
            } else {
                submit(&agent, "j", &listing("a", "b"));
                submit(&agent, "k", &listing("b", listed_by_b));
            }
            let (a, b) = (Member::of(&agent, "j", 0, "a"), Member::of(&agent, job_of_b, 0, "b"));
            a.await_line("starts", "1");
            b.await_line("starts", if listed_by_b == "a" { "1" } else { "0" });
            a.outlasts_failure_of(&agent, &b, ["1", "0"]);
        }
    }
}

#[test]
fn a_client_never_starts_without_a_database_that_is_meant_to_run() {
    for [provider, instances, _] in PROVIDERS {
        let agent = Agent::start(STEAD);
        let database = |script: &str| {
            let task = task("b", "raw_exec", "", &service(provider, "b"), script);
            submit(&agent, "db", &format!("update {{ max_parallel = 0 }}\n{task}"));
        };
        // Its check never passes.
        database("exec sleep 998");
        let first = id(&agent.await_alloc("db", "running"));
        let text = format!(r#"at{{{{ range {instances} "b" }}}}{{{{ .ID }}}}{{{{ end }}}}"#);
        submit(&agent, "app", &member("a", "", &text));
        let (app, line) = (Member::of(&agent, "app", 0, "a"), |alloc: &str| {
            format!("at_nomad-task-{alloc}-b-b-b")
        });
        app.await_line("starts", &line(&first));
        assert_eq!(app.read("live"), line(&first));

        agent.ok(&["alloc", "restart", &first]);
        database("exec sleep 999");
        let second = eventually("a replacement", || {
            agent.allocs("db").iter().map(id).find(|it| *it != first)
        });
        app.await_line("starts", &line(&second));
        assert_eq!(app.read("starts").lines().count(), 2);
        agent.ok(&["job", "stop", "-detach", "db"]);
        app.await_line("starts", "at");
    }
}
