//! The responses of hosted monitors and chat services, from a stand-in.

use stead_testkit::lab::{Agent, eventually, job};

use super::receiver::Receiver;
use crate::STEAD;

#[test]
fn a_heartbeat_that_the_monitor_ignores_has_failed() {
    let (agent, monitor) = (Agent::start(STEAD), Receiver::start());
    let set = ["alert", "heartbeat", "-interval", "1s", &monitor.url()];
    for (body, expected) in [
        ("OK (not found)", "the check does not exist"),
        ("OK (rate limited)", "five a minute"),
        (r#"{"ok":false,"msg":"Monitor not found or not active."}"#, "Monitor not found"),
    ] {
        monitor.respond_fully(200, "", body);
        agent.fails(&set, expected);
    }
    monitor.respond_fully(200, "", "OK");
    agent.ok(&set);
    monitor.respond_fully(200, "", "OK (not found)");
    eventually("the status shows the deleted check", || {
        agent.ok(&["alert", "status"]).contains("OK (not found)").then_some(())
    });
}

#[test]
fn an_error_has_the_servers_reason_without_secrets() {
    let (agent, chat) = (Agent::start(STEAD), Receiver::start());
    let add = ["alert", "add", "webhook", &format!("{}/swordfish", chat.url())];
    for (body, expected) in [
        (r#"{"ok":false,"description":"Bad Request: chat not found"}"#, "chat not found"),
        ("invalid_payload", "invalid_payload"),
        ("no topic swordfish at /hook/swordfish", "\"no topic … at …\""),
    ] {
        chat.respond_fully(400, "", body);
        agent.fails(&add, expected);
    }
}

#[test]
fn a_delivery_is_not_retried_before_retry_after() {
    let agent = Agent::start(STEAD);
    let [limited, broken] = ["limited", "broken"].map(|name| {
        let receiver = Receiver::start();
        let add = ["alert", "add", "webhook", "-no-test", "-events", "crash-loop", "-name", name];
        agent.ok(&[&add[..], &[&receiver.url()]].concat());
        receiver
    });
    limited.respond_fully(429, "retry-after: 600\r\n", "");
    broken.respond_with(503);
    let task = "task \"t\" {\ndriver = \"mock_driver\"\nconfig {\nstart_error = \"no\"\n}\n}";
    agent.run_job("job.hcl", &job("failing", "service", task));
    broken.wait_until("two retries", |requests| requests.get(2).cloned());
    assert_eq!(limited.requests().len(), 1);
}
