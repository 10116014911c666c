//! Requests through the ingress wake a sleeping app.

mod app;
mod cluster;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::time::Duration;

use nix::sys::signal::Signal;
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use stead_sys::clock;
use stead_testkit::lab::{Isolated, PUBLIC, eventually, task, with_agent};

use self::app::{App, expect, nginx, sleeping_job};
use super::harness::{Client, route_of};
use super::proxy::{APPS, PYTHON, require_apps};
use crate::STEAD;

const BROWSER: &str = "Accept: text/html\r\nUpgrade-Insecure-Requests: 1\r\n";

fn start(host: &Isolated, name: &'static str, after: &str, group: &str) -> App {
    let client = Client { from: host.internet.clone(), address: PUBLIC };
    App::start(name, &sleeping_job(name, after, group), &host.agent, &host.agent, client)
}

/// Asserts that the app does not sleep for three times its idle time of 1 s.
fn stays_awake(app: &App) {
    let (started, url) = (clock::monotonic(), format!("http://{}.internal/health", app.name));
    eventually("the idle time has passed", || {
        assert_ne!(app.client.curl(&url), "sleeping");
        (started.elapsed().as_secs() >= 3).then_some(())
    });
}

#[test]
fn two_hundred_first_requests_succeed_and_start_nginx_once() {
    with_agent(STEAD, "", |host| {
        let app = start(host, "app", "3s", &nginx("app", &["ingress=tls.internal"]));
        let await_status = || {
            eventually("the route sleeps", || {
                let route = route_of(&host.agent.api("/v1/ingress/status"), "tls.internal");
                (route["Status"] == "sleeping").then(|| route["Certificates"].clone())
            })
        };
        let certificates = await_status();
        assert_eq!(certificates[0]["Status"], "valid");
        let list = host.agent.ok(&["ingress", "status"]);
        assert!(list.contains("sleeping") && !list.contains("Problems"), "{list}");

        let mut streams: Vec<_> = (0..200).map(|_| app.connect(80)).collect();
        assert_eq!(app.starts(), 1);
        for stream in &mut streams {
            stream.write_all(app.request("GET /", "", "").as_bytes()).unwrap();
        }
        for stream in streams {
            expect(stream, 200, "here");
        }
        assert_eq!(app.starts(), 2);

        app.await_sleep();
        assert_eq!(await_status(), certificates);
        assert_eq!(app.client.curl("--http2 https://tls.internal"), "here");
        app.await_sleep();
        app.upload("large", &"0123456789".repeat(800_000));
    });
}

#[test]
fn no_request_fails_around_the_moment_of_falling_asleep() {
    with_agent(STEAD, "", |host| {
        let app = start(host, "app", "1s", &nginx("app", &[]));
        let mut random = TestRunner::deterministic();
        for round in 0..24 {
            // The last renewal is 250 ms after a request, and the app sleeps 1 s after that.
            let pause = (1200..1320_u64).new_tree(&mut random).unwrap().current();
            if round % 6 == 0 {
                app.await_sleep();
            } else {
                std::thread::park_timeout(Duration::from_millis(pause));
            }
            let monitor = app.send("GET /health", "", "");
            app.upload(&format!("file-{round}"), &format!("after {pause} ms"));
            expect(monitor, 200, "");
        }
        assert!(app.starts() >= 5, "{} starts", app.starts());
    });
}

#[test]
fn only_admitted_requests_wake_an_app_and_its_auth_server() {
    let config = "ingress {\n\
                  middleware \"yes\" {\nforward_auth {\naddress = \"http://auth/\"\n}\n}\n\
                  middleware \"no\" {\nforward_auth {\naddress = \"http://auth/missing\"\n}\n}\n}\n";
    with_agent(STEAD, config, |host| {
        let auth = start(host, "auth", "1s", &nginx("auth", &[]));
        let tags = [
            "ingress=tls.internal",
            "ingress=private.internal entrypoints=web private",
            "ingress=path.internal/app entrypoints=web strip",
            "ingress=yes.internal entrypoints=web middlewares=yes",
            "ingress=no.internal entrypoints=web middlewares=no",
        ];
        let app = start(host, "app", "1s", &nginx("app", &tags));
        let client = &app.client;
        assert!(client.status("http://tls.internal").starts_with("30"));
        assert_eq!(client.status("http://private.internal"), "403");
        assert_eq!(client.status("http://private.internal/health"), "403");
        assert_eq!(client.curl("http://path.internal/app/health?x=1"), "sleeping");
        expect(app.send("HEAD /health", "", ""), 200, "stead-sleep: sleeping");
        assert_eq!(client.status("http://no.internal"), "404");
        assert_eq!((app.starts(), auth.starts()), (1, 2));

        auth.await_sleep();
        assert_eq!(client.curl("http://yes.internal"), "here");
        app.await_sleep();
        // A write to a monitor's path gets the app's own response.
        expect(app.send("POST /health", "", "x"), 405, "nginx");
    });
}

#[test]
fn a_slow_start_outlasts_the_agent_and_a_failed_one_is_reported() {
    with_agent(STEAD, "", |host| {
        let app = start(host, "app", "2s", &nginx("app", &[]));
        app.set("hold");
        let (form, program) = (app.send("POST /health", BROWSER, "a=1"), app.send("GET /", "", ""));
        expect(app.send("GET /", BROWSER, ""), 503, "The app is starting");
        expect(app.send("GET /health", "", ""), 200, "waking");
        host.agent.kill();
        host.agent.launch();
        app.unset("hold");
        expect(form, 405, "nginx");
        expect(program, 200, "here");

        // This request arrives while there is no agent.
        app.await_sleep();
        host.agent.kill();
        let held = app.send("GET /", "", "");
        host.agent.launch();
        expect(held, 200, "here");

        app.await_sleep();
        app.set("broken");
        expect(app.send("GET /", "", ""), 503, "the app failed to start");
        expect(app.send("GET /", BROWSER, ""), 503, "The app is unavailable");
        assert!(app.client.status("http://app.internal/health").starts_with("50"));
    });
}

#[test]
fn a_tcp_connection_wakes_an_app_which_then_needs_no_agent() {
    let config = "ingress {\ntraefik_tags = true\n\
                  entry_point \"raw\" {\naddress = \":2222\"\nprotocol = \"tcp\"\n}\n}\n";
    with_agent(STEAD, config, |host| {
        let tags = [
            "traefik.enable=true",
            "traefik.tcp.routers.raw.rule=HostSNI(`*`)",
            "traefik.tcp.routers.raw.entrypoints=raw",
        ];
        let app = start(host, "app", "1s", &nginx("app", &tags));
        let mut stream = app.connect(2222);
        app.client.await_page("http://app.internal/health", "ok");
        stays_awake(&app);
        host.agent.signal(Signal::SIGSTOP);
        stays_awake(&app);
        app.upload("hung", "while the agent hangs");
        host.agent.kill();
        stays_awake(&app);
        app.upload("file", "without a lease");
        host.agent.launch();
        stays_awake(&app);
        stream.write_all(app.request("GET /", "", "").as_bytes()).unwrap();
        expect(stream, 200, "here");
        app.await_sleep();
        assert_eq!(app.starts(), 2);
    });
}

#[test]
fn a_websocket_wakes_an_app_and_keeps_it_awake() {
    if !require_apps() {
        return;
    }
    with_agent(STEAD, "", |host| {
        let script = format!("exec {PYTHON} {APPS} serve");
        // Python's start can outlast the idle time. The check keeps it awake until it listens.
        let group = format!(
            "meta {{\nstead_sleep = \"true\"\n}}\nnetwork {{\nport \"ws\" {{\nstatic = 9002\n}}\n}}\n\
             service {{\nname = \"app\"\nprovider = \"nomad\"\nport = \"ws\"\n\
             check {{\ntype = \"tcp\"\ninterval = \"1s\"\ntimeout = \"1s\"\n}}\n\
             address = \"127.0.0.1\"\ntags = [\"ingress=app.internal entrypoints=web\"]\n}}\n{}",
            task("t", "raw_exec", "", "", &script).replace("memory = 32", "memory = 256")
        );
        let app = start(host, "app", "1s", &group);
        let mut stream = BufReader::new(app.connect(80));
        let request = "GET / HTTP/1.1\r\nHost: app.internal\r\nConnection: Upgrade\r\n\
                       Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
        stream.get_mut().write_all(request.as_bytes()).unwrap();
        let lines = (&mut stream).lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head[0].contains("101"), "{head:?}");
        stays_awake(&app);
        // A text frame whose mask is zero.
        stream.get_mut().write_all(b"\x81\x82\0\0\0\0hi").unwrap();
        let mut echo = [0; 4];
        stream.read_exact(&mut echo).unwrap();
        assert_eq!(&echo, b"\x81\x02hi");
        drop(stream);
        app.await_sleep();
    });
}
