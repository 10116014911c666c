//! Existing clusters with ACLs and their own CAs: join tokens, replication and removal.

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan, client_of, eventually};

use super::{SERVER, fails, json_of, ok, run, until_ok, until_prints, wait_for_regions, write};
use crate::STEAD;

const READ: &str = "namespace \"*\" { policy = \"read\" }";
const NODES: &str = "node { policy = \"read\" }";
const FOLLOWS_HOME: &str = "server {\n  enabled = true\n  authoritative_region = \"home\"\n}\n";

fn configure(agent: &Agent, region: &str, server: &str, acl: &str) {
    let text = format!("region = \"{region}\"\nacl {{\n  enabled = true\n{acl}\n}}\n{server}");
    agent.configure("tls {\n  rpc = true\n}\n", &text);
}

fn start(lan: &Lan, region: &str, server: &str) -> Agent {
    let mut agent = lan.agent("server", "");
    configure(&agent, region, server, "");
    agent.spawn();
    write(&agent, "read.hcl", READ);
    write(&agent, "nodes.hcl", NODES);
    agent
}

fn restart(agent: &mut Agent) {
    agent.kill();
    agent.spawn();
    until_ok(agent, "acl policy list");
}

fn join_token(agent: &Agent, flags: &str) -> String {
    until_ok(agent, &format!("operator join-token{flags}")).trim().to_owned()
}

/// Returns the accessor ID and the secret of a new token.
fn create_token(agent: &Agent, flags: &str) -> (String, String) {
    let token = json_of(agent, &format!("acl token create -json {flags}"));
    let field = |name: &str| token[name].as_str().unwrap().to_owned();
    (field("AccessorID"), field("SecretID"))
}

fn rules(agent: &Agent, policy: &str) -> Value {
    agent.api(&format!("/v1/acl/policy/{policy}"))["Rules"].clone()
}

#[test]
fn existing_clusters_keep_their_own_objects_and_copy_the_authoritative_ones() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (mut home, mut eu) = (start(&lan, "home", FOLLOWS_HOME), start(&lan, "eu", FOLLOWS_HOME));
    let (token, for_clients) = (join_token(&home, ""), join_token(&home, " -client"));
    let own_token = join_token(&eu, "");
    // A follower joins, so the records and the requests must pass through the leader.
    let mut follower = lan.agent("server", "");
    configure(&follower, "eu", FOLLOWS_HOME, "");
    follower.spawn_with(&["-join", &eu.ip, "-join-token", &own_token]);

    for line in ["readers read.hcl", "ops nodes.hcl"] {
        ok(&home, &format!("acl policy apply {line}"));
    }
    ok(&home, "acl role create -name team -policy readers");
    ok(&home, "namespace apply apps");
    let (_, admin) = create_token(&home, "-global -type management");
    let (reader_id, reader) = create_token(&home, "-global -role-name team");
    let (_, operator) = create_token(&home, "-global -policy ops");
    let (_, only_home) = create_token(&home, "-type management");
    for line in ["mine read.hcl", "ops read.hcl"] {
        ok(&eu, &format!("acl policy apply {line}"));
    }
    let eu_admin = json_of(&eu, "acl bootstrap -json")["SecretID"].as_str().unwrap().to_owned();
    let (_, eu_user) = create_token(&eu, "-policy mine");

    until_ok(&follower, &format!("job status -token {eu_admin}"));
    let join = format!("server join -token {eu_admin} 10.88.0.1");
    fails(&follower, &join, "-join-token");
    fails(&follower, &format!("{join} -join-token {for_clients}"), "for clients only");
    fails(&follower, &format!("{join} -join-token {own_token}"), "does not belong to the cluster");
    fails(&follower, &format!("{join} -join-token !"), "malformed");
    assert_eq!(eu.api("/v1/regions?all"), json!(["eu"]));
    ok(&follower, &format!("{join} -join-token {token}"));

    // Global tokens work in both regions, and others only in their own.
    until_ok(&follower, &format!("job status -namespace apps -token {reader}"));
    until_prints(&eu, "operator region status", "policy \"ops\" is not replicated");
    until_ok(&home, &format!("job status -region eu -token {reader}"));
    ok(&home, &format!("job status -region eu -token {eu_user}"));
    fails(&home, &format!("node status -region eu -token {reader}"), "Permission denied");
    fails(&home, &format!("job status -region eu -token {only_home}"), "Permission denied");
    fails(&eu, &format!("job status -region home -token {eu_admin}"), "Permission denied");
    fails(&home, "job status -region eu", "only in its own region");

    // The namesake is kept, and its token is withheld, until the operator decides.
    assert_eq!([rules(&eu, "mine"), rules(&eu, "ops")], [READ, READ]);
    fails(&eu, &format!("job status -token {operator}"), "Permission denied");
    ok(&eu, &format!("acl policy delete -token {eu_admin} ops"));
    until_ok(&eu, &format!("node status -token {operator}"));
    assert_eq!(rules(&eu, "ops"), NODES);

    route_writes(&home, &eu, &admin);
    ok(&home, &format!("acl token delete {reader_id}"));
    until_prints(&eu, &format!("job status -token {reader}"), "Permission denied");
    for secret in [&admin, &operator, &token] {
        assert!([&home, &eu, &follower].iter().all(|agent| !agent.log().contains(secret)));
    }

    // Without the authoritative region, the copies work and local objects can change.
    home.kill();
    restart(&mut eu);
    until_prints(&eu, "operator region status", "failing");
    ok(&eu, &format!("node status -token {operator}"));
    ok(&eu, "acl policy apply mine nodes.hcl");
    fails(&eu, &format!("acl policy delete -token {admin} ops"), "No path to region home");

    rebuild_home(&mut home, &eu);
    ok(&eu, &format!("acl policy delete -token {admin} ops"));
}

/// Replaces the authoritative cluster with an empty one, which must not delete the only copies.
fn rebuild_home(home: &mut Agent, eu: &Agent) {
    let mut rebuild = |dirs: &[&str]| {
        home.kill();
        for dir in dirs {
            std::fs::remove_dir_all(home.dir().join("data").join(dir)).unwrap();
        }
        restart(home);
        ok(home, &format!("acl policy apply new{} read.hcl", dirs.len()));
        format!("server join 10.88.0.1 -token {}", join_token(home, ""))
    };
    ok(eu, &rebuild(&["server"]));
    until_ok(eu, "acl policy info new1");
    // With a new CA, it is another cluster under the same name.
    let join = rebuild(&["server", "tls"]);
    fails(eu, &join, "operator region remove home");
    ok(eu, "operator region remove home");
    ok(eu, &join);
    until_ok(eu, "acl policy info new2");
    assert_eq!([rules(eu, "readers"), rules(eu, "new1")], [READ, READ]);
}

/// Checks where the writes that `eu` receives happen.
fn route_writes(home: &Agent, eu: &Agent, admin: &str) {
    ok(eu, &format!("acl policy apply -token {admin} shared nodes.hcl"));
    assert_eq!(rules(home, "shared"), NODES);
    let (_, global) = create_token(eu, &format!("-token {admin} -global -policy shared"));
    ok(home, &format!("node status -token {global}"));
    until_ok(eu, &format!("node status -token {global}"));
    let (_, local) = create_token(eu, &format!("-token {admin} -policy shared"));
    ok(eu, &format!("node status -token {local}"));
    fails(home, &format!("node status -token {local}"), "Permission denied");

    fails(eu, "acl policy apply shared read.hcl", "region home is authoritative");
    fails(eu, "acl token create -global -policy mine", "region home is authoritative");
    ok(eu, "acl policy apply also-mine read.hcl");
    fails(home, "acl policy info also-mine", "not found");

    // A namespace outlives its deletion while this region uses it.
    ok(eu, "var put -namespace apps secret k=v");
    ok(home, &format!("namespace delete -region eu -token {admin} apps"));
    until_prints(eu, "operator region status", "kept while this region uses it");
    assert_eq!(ok(eu, "var get -namespace apps -item k secret"), "v");
    ok(home, "acl policy delete shared");
    until_prints(eu, "acl policy info shared", "not found");
    let status = json_of(eu, "operator region status -json");
    let local = status["Replication"]["Local"].to_string();
    assert!(local.contains("also-mine") && !local.contains("readers"), "{status}");
}

#[test]
fn a_third_region_is_introduced_and_can_be_removed() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let home = start(&lan, "home", SERVER);
    let [mut eu, us] = ["eu", "us"].map(|region| start(&lan, region, FOLLOWS_HOME));
    let token = join_token(&home, "");
    let (_, admin) = create_token(&home, "-global -type management");
    ok(&home, "acl policy apply readers read.hcl");
    for agent in [&eu, &us] {
        until_ok(agent, "acl policy list");
        ok(agent, &format!("server join 10.88.0.1 -join-token {token}"));
    }
    for agent in [&home, &eu, &us] {
        wait_for_regions(agent, &["eu", "home", "us"]);
    }
    let (_, in_us) = create_token(&us, "-type management");
    let through_eu = format!("job status -region us -token {in_us}");
    until_ok(&eu, &through_eu);

    // Federation alone gives no access to the tokens of a region that has not agreed to share them.
    until_prints(&eu, "operator region status", "does not share its ACL objects");
    fails(&eu, &format!("job status -token {admin}"), "Permission denied");
    configure(&eu, "eu", FOLLOWS_HOME, &format!("  replication_token = \"{admin}\""));
    restart(&mut eu);
    until_ok(&eu, &format!("acl policy info -token {admin} readers"));
    assert!(!ok(&eu, "operator api /v1/agent/self").contains(&admin));

    ok(&us, "operator region remove eu");
    fails(&us, "operator region remove mars", "no other region is named");
    until_prints(&eu, &through_eu, "does not trust the calling server");
    let (_, in_eu) = create_token(&eu, "-type management");
    fails(&us, &format!("job status -region eu -token {in_eu}"), "No path to region");
    eventually("the other regions still reach both", || {
        run(&home, &format!("job status -region eu -token {in_eu}"))
            .and_then(|_| run(&home, &through_eu))
            .ok()
    });
    assert_eq!(us.api("/v1/regions?all"), json!(["home", "us"]));
}

#[test]
#[ignore = "long: renames a cluster of three servers, and kills the leaders of two regions"]
fn a_renamed_cluster_federates_and_survives_leader_changes() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let [mut home, mut eu] = ["home", "global"].map(|region| three_servers(&lan, region));
    let mut node = lan.agent("client", "");
    let mut enroll = |region: &str, server: &Agent| {
        node.kill();
        configure(&node, region, &client_of(&server.ip), "");
        node.spawn_with(&["-join-token", &join_token(server, " -client")]);
        let token = create_token(server, "-type management").1;
        until_prints(&node, &format!("node status -token {token}"), "ready");
    };
    enroll("global", &eu[0]);
    eu.iter_mut().for_each(Agent::kill);
    for server in &mut eu {
        configure(server, "eu", FOLLOWS_HOME, "");
        server.spawn();
    }
    enroll("eu", &eu[0]);

    let (_, admin) = create_token(&home[0], "-global -type management");
    let token = join_token(&home[0], "");
    until_ok(&eu[2], &format!("server join {} -join-token {token}", home[2].ip));
    eventually("all six servers are alive", || {
        let members = run(&home[1], "server members").ok()?;
        (members.matches("alive").count() == 6).then_some(())
    });
    for region in [&mut home, &mut eu] {
        let leader = ok(&region[0], "operator api /v1/status/leader");
        let at = region.iter().position(|it| leader.contains(&format!("{}:", it.ip))).unwrap();
        lan.unplug(&region[at]);
        region.swap(at, 2);
    }
    until_ok(
        &node,
        &format!(
            "acl policy apply -token {admin} -region home later {}/read.hcl",
            home[0].dir().display()
        ),
    );
    until_ok(&home[0], &format!("acl policy info -token {admin} -region eu later"));
    until_prints(&home[1], &format!("node status -token {admin} -region eu"), "ready");
}

fn three_servers(lan: &Lan, region: &str) -> Vec<Agent> {
    let mut servers = vec![start(lan, region, FOLLOWS_HOME)];
    let token = join_token(&servers[0], "");
    for _ in 0..2 {
        let mut server = lan.agent("server", "");
        configure(&server, region, FOLLOWS_HOME, "");
        server.spawn_with(&["-join", &servers[0].ip, "-join-token", &token]);
        write(&server, "read.hcl", READ);
        servers.push(server);
    }
    until_ok(&servers[0], "operator grow -to 3");
    servers
}
