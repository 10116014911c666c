//! The region of a job.

use stead_testkit::lab::{Lan, eventually, job, task};

use super::{SERVER, fails, ok, server_with_shared_ca, write};
use crate::STEAD;

#[test]
fn jobs_follow_a_renamed_region_without_a_new_version() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let config = format!(
        "{SERVER}client {{\nenabled = true\n}}\nplugin \"raw_exec\" {{\nconfig {{\nenabled = true\n}}\n}}"
    );
    let mut server = server_with_shared_ca(&lan, "global", &config);
    server.wait_for_leader();
    for (script, status) in [("true", "complete"), ("exec /bin/busybox sleep 300", "running")] {
        write(&server, "job.hcl", &job("app", "batch", &task("t", "raw_exec", "", "", script)));
        ok(&server, "job run -detach job.hcl");
        server.await_alloc("app", status);
    }
    let alloc = format!("/v1/allocation/{}", server.alloc_with("app", "running"));
    let tls = lan.authority.certify(&server.dir().join("tls"), "server.eu.nomad");
    server.configure(&tls, &format!("region = \"eu\"\n{config}"));
    // The second start reads the renamed jobs from the disk.
    for _ in 0..2 {
        server.terminate();
        server.spawn();
        eventually("the job is renamed", || {
            (server.try_api(&alloc)?["Job"]["Region"] == "eu").then_some(())
        });
        ok(&server, "job run -detach job.hcl");
        let all = server.api("/v1/job/app/versions");
        let regions: Vec<_> = all["Versions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["Region"].as_str().unwrap())
            .collect();
        assert_eq!(regions, ["eu", "eu"]);
        assert_eq!(server.api(&alloc)["ClientStatus"], "running");
    }
}

#[test]
fn a_multiregion_job_is_a_bad_request_with_a_remedy() {
    let Some(lan) = Lan::new(STEAD).filter(|_| stead_testkit::require_program("curl")) else {
        return;
    };
    let server = lan.server();
    let text = job("app", "batch", &task("t", "raw_exec", "", "", "true"));
    write(
        &server,
        "job.hcl",
        &text.replacen("group", "multiregion {\nregion \"eu\" {}\n}\ngroup", 1),
    );
    write(&server, "job.json", &ok(&server, "job run -output job.hcl"));
    let (dir, address) = (server.dir().display(), server.address());
    let post =
        format!("curl -s --noproxy '*' -w '%{{http_code}}' -d @{dir}/job.json {address}/v1/jobs");
    assert!(server.namespace.sh(&post).ends_with("400"));
    fails(&server, "job plan job.hcl", "stead job run -region");
}
