//! The problems of jobs and certificates on one host, across a failing channel and a restart.

use jiff::{Timestamp, ToSpan as _};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use stead_testkit::lab::{Agent, eventually, job, task};
use stead_testkit::require_root;

use super::receiver::Receiver;
use crate::STEAD;

const PROBLEMS: [(&str, &str); 7] = [
    ("certificate-failed", "certificate old.example.com"),
    ("crash-loop", "job crashing"),
    ("crash-loop", "job unhealthy"),
    ("deployment-failed", "job unhealthy"),
    ("oom-kill", "job greedy"),
    ("periodic-failed", "job nightly"),
    ("placement-failed", "job huge"),
];
const NO_DEPLOYMENT: &str = "update {\nmax_parallel = 0\n}";

fn mock(config: &str) -> String {
    format!(
        "task \"t\" {{\ndriver = \"mock_driver\"\nconfig {{\n{config}\n}}\n\
         resources {{\ncpu = 10\nmemory = 10\n}}\n}}"
    )
}

fn submit(agent: &Agent, text: &str) {
    agent.ok(&["job", "run", "-detach", &agent.job("job.hcl", text)]);
}

/// Submits the jobs in a broken or a working version. Their errors contain a secret.
fn submit_jobs(agent: &Agent, is_broken: bool) {
    let pick =
        |broken: &'static str, working: &'static str| if is_broken { broken } else { working };
    let (running, crash) =
        ("run_for = \"1h\"", "run_for = \"1ms\"\nexit_code = 3\nexit_err_msg = \"s3cret\"");
    let huge = mock(running).replace("memory = 10", pick("memory = 9000000", "memory = 10"));
    submit(agent, &job("huge", "service", &format!("{NO_DEPLOYMENT}\n{huge}")));

    let group = format!("{NO_DEPLOYMENT}\n{}", mock(pick(crash, running)));
    let restarts = "attempts = 2\ndelay = \"10ms\"";
    submit(agent, &job("crashing", "service", &group).replacen("attempts = 0", restarts, 1));

    let task_block = mock(pick("start_error = \"s3cret\"", running));
    let group = format!(
        "update {{\nmin_healthy_time = \"10ms\"\nprogress_deadline = \"0s\"\n}}\n{task_block}"
    );
    submit(agent, &job("unhealthy", "service", &group));

    let script = pick("exec /bin/busybox tail /dev/zero", "true");
    submit(agent, &job("greedy", "batch", &task("t", "exec", "", "", script)));

    let periodic = "periodic {\ncrons = [\"0 0 29 2 *\"]\n}\ngroup";
    let nightly = job("nightly", "batch", &mock(pick(crash, "run_for = \"1ms\"")));
    submit(agent, &nightly.replacen("group", periodic, 1));
    agent.ok(&["job", "periodic", "force", "-detach", "nightly"]);
}

fn add_expiring_certificate(agent: &Agent) {
    let mut params = CertificateParams::new(["old.example.com".to_owned()]).unwrap();
    let end = (Timestamp::now() + 72.hours()).to_zoned(jiff::tz::TimeZone::UTC);
    let (month, day) = (end.month().cast_unsigned(), end.day().cast_unsigned());
    params.not_after = date_time_ymd(end.year().into(), month, day);
    let key = KeyPair::generate().unwrap();
    let pem = params.self_signed(&key).unwrap().pem() + &key.serialize_pem();
    agent.ok(&["ingress", "cert", "add", &agent.job("old.pem", &pem)]);
}

/// Returns the sorted events and subjects of the alerts in a state.
fn received(receiver: &Receiver, state: &str) -> Vec<(String, String)> {
    let alerts = receiver.alerts().into_iter().filter(|alert| alert["State"] == state);
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    let mut found: Vec<_> = alerts.map(|it| (text(&it["Event"]), text(&it["Subject"]))).collect();
    found.sort();
    found
}

fn await_all(agent: &Agent, receiver: &Receiver, state: &str) {
    let expected = PROBLEMS.map(|(event, subject)| (event.to_owned(), subject.to_owned()));
    for problem in &expected {
        let is_received = || received(receiver, state).contains(problem).then_some(());
        eventually(&format!("{problem:?} is {state}"), is_received);
    }
    assert_eq!(received(receiver, state), expected, "{}", agent.ok(&["alert", "status"]));
}

#[test]
fn each_problem_sends_one_alert_and_one_recovery_notice() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let (receiver, filtered) = (Receiver::start(), Receiver::start());
    agent.ok(&["alert", "add", "webhook", &receiver.url()]);
    agent.ok(&["alert", "add", "webhook", "-name", "oom", "-events", "oom-kill", &filtered.url()]);
    receiver.respond_with(503);
    submit_jobs(&agent, true);
    add_expiring_certificate(&agent);

    // The queue of the failing channel survives a crash, and does not delay the other channel.
    filtered.wait_for("oom-kill", "firing");
    eventually("the channel is failing", || {
        let channels = &agent.api("/v1/alerts")["Channels"];
        (channels[0]["Queued"] == 0 && channels[1]["Error"] != "").then_some(())
    });
    // This write is committed after that of the last delivery.
    agent.ok(&["var", "put", "barrier", "k=v"]);
    agent.kill();
    receiver.respond_with(200);
    agent.launch();
    await_all(&agent, &receiver, "firing");
    let status = agent.ok(&["alert", "status"]);
    for text in ["Job crashing keeps failing", "Task t exited with code 3", "group g: memory"] {
        assert!(status.contains(text), "{status}");
    }

    submit_jobs(&agent, false);
    agent.ok(&["ingress", "cert", "delete", "old.example.com"]);
    await_all(&agent, &receiver, "resolved");
    await_all(&agent, &receiver, "firing");
    filtered.wait_for("oom-kill", "resolved");
    assert_eq!(filtered.alerts().len(), 2);
    let requests = receiver.requests();
    assert!(requests.iter().all(|request| !request.body.contains("s3cret")), "{requests:#?}");
    let messages = requests.iter().filter(|request| request.status == 200).count();
    assert!(messages < 2 * PROBLEMS.len(), "bursts are grouped: {requests:#?}");
}
