//! Two regions with one external CA: requests, jobs, logs and exec, and the loss of a region.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::json;
use stead_testkit::lab::{Agent, Cluster, Lan, SLEEPER, client_of};

use super::{
    SERVER, fails, json_of, ok, server_with_shared_ca, until_ok, until_prints, wait_for_regions,
    write,
};
use crate::STEAD;

fn client(lan: &Lan, region: &str, server: &Agent) -> Agent {
    let mut agent = lan.agent("client", "");
    let tls = lan.authority.certify(&agent.dir().join("tls"), &format!("client.{region}.nomad"));
    agent.configure(&tls, &format!("region = \"{region}\"\n{}", client_of(&server.ip)));
    agent.spawn();
    agent
}

#[test]
fn requests_reach_the_other_region_and_survive_its_loss() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let [mut home, server] = ["global", "eu"].map(|it| server_with_shared_ca(&lan, it, SERVER));
    let laptop = client(&lan, "global", &home);
    let mut eu = Cluster { client: client(&lan, "eu", &server), server };
    home.wait_for_nodes("ready", 1);
    eu.server.wait_for_nodes("ready", 1);
    for agent in [&home, &laptop] {
        assert_eq!(agent.api("/v1/regions"), json!(["global"]));
        fails(agent, "job status -region eu", "No path to region");
    }

    assert_eq!(ok(&home, "server join 10.88.0.2:4648"), "Joined 1 servers successfully\n");
    for agent in [&home, &laptop, &eu.server, &eu.client] {
        wait_for_regions(agent, &["eu", "global"]);
    }
    let members = ok(&laptop, "server members");
    let members: Vec<Vec<&str>> =
        members.lines().map(|it| it.split_whitespace().take(5).collect()).collect();
    assert_eq!(members[1], ["server-1.global", "10.88.0.1", "4647", "alive", "true"]);
    assert_eq!(members[2], ["server-2.eu", "10.88.0.2", "4647", "alive", "true"]);
    assert_eq!(ok(&home, "operator raft list-peers").lines().count(), 2, "Raft stays separate");
    fails(&laptop, "job status -region mars", "No path to region");
    fails(&home, "server force-leave server-2.eu", "-region eu");

    use_a_job_in_eu(&laptop);
    ok(&laptop, "var put -region eu saved k=v");
    ok(&laptop, "operator snapshot save -region eu eu.snap");
    ok(&laptop, "var purge -region eu saved");
    ok(&laptop, "operator snapshot restore -region eu eu.snap");
    assert_eq!(ok(&eu.server, "var get -item k saved"), "v");
    fails(&home, "var get saved", "not found");

    // The remaining region works, also after a restart, and does not run the other's jobs.
    lan.unplug(&eu.server);
    ok(&laptop, "var put during k=v");
    fails(&laptop, "job run -detach sleeper.hcl", "region eu");
    wait_for_regions(&home, &["global"]);
    until_prints(&home, "server members", "failed");
    home.kill();
    home.spawn();
    assert_eq!(until_ok(&home, "var get -item k during"), "v");
    assert_eq!(home.api("/v1/jobs"), json!([]));
    ok(&home, "server force-leave server-2.eu");
    assert!(!ok(&home, "server members").contains("server-2"));

    // The lost region returns at another address.
    eu.server.kill();
    eu.server.namespace.sh("ip addr add 10.88.0.22/24 dev lan");
    let config = eu.server.dir().join("agent.hcl");
    let moved = std::fs::read_to_string(&config).unwrap().replace("10.88.0.2\"", "0.0.0.0\"");
    std::fs::write(config, format!("{moved}advertise {{\n  rpc = \"10.88.0.22\"\n}}\n")).unwrap();
    lan.plug(&eu.server);
    eu.server.spawn();
    until_prints(&laptop, "server members", "10.88.0.22");
    until_prints(&laptop, "job status -region eu", "sleeper");
}

/// Runs a job whose file names the other region, and reaches its task on a third host.
fn use_a_job_in_eu(laptop: &Agent) {
    write(laptop, "sleeper.hcl", &SLEEPER.replacen("{\n", "{\n  region = \"eu\"\n", 1));
    ok(laptop, "job validate sleeper.hcl");
    // A tool that sets only the job's region, and not the parameter.
    write(laptop, "job.json", &ok(laptop, "job run -output sleeper.hcl"));
    let mut submit = laptop.command(&["operator", "api", "-X", "PUT", "/v1/jobs"]);
    submit.stdin(std::fs::File::open(laptop.dir().join("job.json")).unwrap());
    let submitted = laptop.on(|| submit.output().unwrap());
    assert!(submitted.status.success(), "{submitted:?}");
    assert_eq!(json_of(laptop, "job inspect -region eu sleeper")["Job"]["Region"], "eu");
    assert_eq!(laptop.api("/v1/jobs"), json!([]));
    assert!(ok(laptop, "job plan sleeper.hcl").contains("Job: \"sleeper\""));
    let run = laptop.cli(&["job", "run", "-detach", "-region", "global", "sleeper.hcl"]);
    let note = String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success() && note.contains("using region \"eu\""), "{run:?}");

    until_prints(laptop, "alloc logs -region eu -stderr -job sleeper", "err\n");
    let mut follow =
        laptop.command(&["alloc", "logs", "-region", "eu", "-f", "-stdout", "-job", "sleeper"]);
    let mut follow = laptop.on(|| follow.stdout(Stdio::piped()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(follow.stdout.take().unwrap()).read_line(&mut line).unwrap();
    follow.kill().unwrap();
    follow.wait().unwrap();
    assert_eq!(line, "out\n");

    let exec = [
        "alloc",
        "exec",
        "-region",
        "eu",
        "-job",
        "sleeper",
        "sh",
        "-c",
        "echo $NOMAD_REGION; exit 7",
    ];
    let out = laptop.cli(&exec);
    assert_eq!((out.status.code(), &out.stdout[..]), (Some(7), &b"eu\n"[..]), "{out:?}");
}
