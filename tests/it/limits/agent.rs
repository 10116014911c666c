//! The admission of routes by a running agent.

use stead_testkit::lab::Lan;

use super::routes::tags;
use crate::STEAD;

fn job(tags: &[String]) -> String {
    let (text, tags) = ("a".repeat(100_000), serde_json::to_string(tags).unwrap());
    format!(
        r#"job "big" {{
  meta {{ text = "{text}" }}
  group "g" {{
    count = 0
    network {{
      port "p" {{}}
    }}
    service {{
      name = "web"
      port = "p"
      tags = {tags}
    }}
    task "t" {{
      driver = "exec"
      config {{ command = "/bin/true" }}
    }}
  }}
}}"#
    )
}

#[test]
fn costly_routes_are_refused_but_a_stored_job_can_shrink_and_be_purged() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.server();
    let routers = |count| job(&tags("big", count, "", "stripprefixregex.regex=a{6000}"));
    // Without `traefik_tags`, the job has no routes and is accepted.
    server.ok(&["job", "run", "-detach", &server.job("big", &routers(50))]);
    server.kill();
    let config = server.dir().join("traefik.hcl");
    std::fs::write(&config, "ingress {\nenabled = true\ntraefik_tags = true\n}\n").unwrap();
    server.spawn_with(&["-config", config.to_str().unwrap()]);
    stead_testkit::lab::eventually("the status names the cause", || {
        let status = server.cli(&["ingress", "status"]).stdout;
        String::from_utf8_lossy(&status).contains("exceed its share").then_some(())
    });

    let refusal = "ingress routes exceed the limit";
    server.fails(&["job", "run", "-detach", &server.job("big", &routers(60))], refusal);
    server.ok(&["job", "run", "-detach", &server.job("big", &routers(40))]);
    server.ok(&["job", "stop", "-purge", "-detach", "-yes", "big"]);
    server.fails(&["job", "run", "-detach", &server.job("big", &routers(40))], refusal);

    let mut expanding: Vec<_> = (0..200).map(|n| format!("{n}=${{NOMAD_META_text}}")).collect();
    expanding.push("ingress=big.home.arpa".to_owned());
    server.fails(&["job", "run", "-detach", &server.job("big", &job(&expanding))], refusal);
}
