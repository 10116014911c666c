//! Every route of the API, in each role, against an Admin's app and an Operator's.
//!
//! The routes come from `src/root/agent/routes.txt`, which another test keeps equal to the route table.
//! A new route that is open to Operators fails here until it refuses the Admin's app, or is listed
//! in [`NAME_NO_APP`].

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually, id, job, task, with_agent};

use super::api::{FILE, Shop, text};
use crate::STEAD;

const ROUTES: &str = include_str!("../../../src/root/agent/routes.txt");
const CONFIG: &str = "acl { enabled = true }";
const SECRET: &str = "tulip-7-window";
/// Starts of the routes that Operators may use and Viewers may not, and that name no existing app or
/// volume. `people.sh` covers the keys and secrets that an Admin's job reads.
const NAME_NO_APP: [&str; 8] = [
    "app/plan",
    "app/install",
    "consul/kv/",
    "consul/tree/",
    "vault/secret/",
    "vault/mounts",
    "client/docker/data",
    "git/may-build",
];
/// Starts of the routes for Admins that name a job, a volume or a backup.
const OF_DATA: [&str; 6] = ["backup/", "trash", "moves", "failovers", "standby", "operations"];

fn caller<'a>(agent: &'a Agent, options: &str) -> Shop<'a> {
    let command = format!("acl token create {options} -t {{{{.SecretID}}}}");
    Shop { agent, token: root(agent, &command).trim().to_owned() }
}

#[track_caller]
fn root(agent: &Agent, command: &str) -> String {
    let output = agent.as_root(&command.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns a Viewer, an Operator and an Admin.
fn roles(agent: &Agent) -> [Shop<'_>; 3] {
    root(agent, "user invite -role operator");
    ["-policy stead-viewer", "-policy stead-viewer -policy stead-operator", "-type management"]
        .map(|options| caller(agent, options))
}

fn with_host_path(agent: &Agent) -> String {
    let dir = agent.dir().join("media");
    std::fs::create_dir_all(&dir).unwrap();
    FILE.replace("data:/data", &format!("data:/data, {}:/media", dir.display()))
}

/// A running project, and the IDs of its objects.
struct App {
    name: &'static str,
    job: Value,
    alloc: Value,
    volume: String,
    /// The path of a service instance below `service/`, and the ID of a sticky volume's claim.
    instance: String,
    claim: String,
}

impl App {
    fn start(owner: &Shop<'_>, name: &'static str, file: &str) -> Self {
        let mut edit = text(file);
        edit["SetValues"] = json!({ "PASSWORD": SECRET });
        owner.ok("PUT", &format!("project/{name}"), &edit);
        let alloc = eventually("the project runs", || {
            let alloc = owner.get(&format!("job/{name}/allocations"))[0].take();
            (alloc["ClientStatus"] == "running")
                .then(|| owner.get(&format!("allocation/{}", id(&alloc))))
        });
        let volume = id(&owner.get(&format!("volumes?type=host&prefix={name}_data"))[0]);
        let job = owner.get(&format!("job/{name}"));
        Self { name, job, alloc, volume, instance: "none/none".into(), claim: "none".into() }
    }

    /// Adds a `raw_exec` job with the objects that a project lacks.
    fn add_job(&mut self, admin: &Shop<'_>) {
        let volume = json!({ "Volume": { "Name": "sticky", "PluginID": "mkdir" } });
        admin.ok("PUT", "volume/host/create", &volume);
        admin.ok("PUT", "volume/csi/shop?import=true", &self.body("volume/csi/**"));
        let task = task("t", "raw_exec", "", "", "exec sleep 999");
        let groups = format!(
            "volume \"a\" {{\ntype = \"host\"\nsource = \"sticky\"\nsticky = true\n}}\n\
             service {{\nname = \"tool\"\nprovider = \"nomad\"\n}}\n{task}\n}}\n\
             group \"csi\" {{\ncount = 0\nvolume \"a\" {{\ntype = \"csi\"\nsource = \"shop\"\n\
             access_mode = \"single-node-writer\"\nattachment_mode = \"file-system\"\n}}\n{task}"
        );
        let file = admin.agent.job("tool.hcl", &job("tool", "service", &groups));
        root(admin.agent, &format!("job run -detach {file}"));
        let first = |path| eventually(path, || admin.get(path).get(0).map(id));
        (self.instance, self.claim) =
            (format!("tool/{}", first("service/tool")), first("volumes/claims"));
    }

    /// Returns a path that names the app in every way that a route may expect.
    fn path(&self, pattern: &str) -> String {
        let (name, of) = (self.name, |key: &str| self.alloc[key].as_str().unwrap());
        let variable = format!("nomad/jobs/{name}/web");
        let object = match pattern.split('/').collect::<Vec<_>>().as_slice() {
            ["allocation", ..] | ["client", "allocation" | "fs", ..] => of("ID"),
            ["deployment", ..] => of("DeploymentID"),
            ["evaluation", ..] => of("EvalID"),
            ["node", ..] => of("NodeID"),
            ["volume", "host", ..] => &self.volume,
            ["volumes", "claim", ..] => &self.claim,
            ["var", ..] => &variable,
            _ => name,
        };
        let path = pattern.replace("service/*/*", &format!("service/{}", self.instance));
        let query = match pattern {
            "ingress/wake" | "ingress/sleep" | "data/volumes" | "updates" => format!("job={name}"),
            _ if pattern.starts_with("changes") => format!("job={name}"),
            _ => format!(
                "volume={name}_data&node={}&allocID={}&plugin_id={name}",
                of("NodeID"),
                of("ID")
            ),
        };
        format!("{}?{query}", path.replace("**", "*").replace('*', object))
    }

    fn body(&self, pattern: &str) -> Value {
        let name = self.name;
        match pattern {
            "jobs" | "job/**" | "job/**/plan" => json!({ "Job": self.job }),
            "updates/check" | "updates/apply" => json!({ "JobID": name }),
            "volume/host/create" => json!({ "Volume": { "ID": self.volume } }),
            "volumes/snapshot" => json!({ "Snapshots": [{ "SourceVolumeID": name, "Name": "a" }] }),
            "volume/csi/**" | "volume/csi/*/create" => json!({ "Volumes": [{
                "ID": name, "Name": name, "ExternalID": name, "PluginID": name,
                "RequestedCapabilities": [{ "AccessMode": "single-node-writer", "AttachmentMode": "file-system" }],
            }] }),
            _ => json!({}),
        }
    }

    fn send(&self, caller: &Shop<'_>, (method, pattern): (&str, &str)) -> (u16, String) {
        let body = if method == "PUT" { self.body(pattern) } else { Value::Null };
        let mut curl = caller.curl(method, &self.path(pattern), &body);
        curl.args(["--max-time", if pattern.contains("stream") { "2" } else { "60" }]);
        let mut text = String::from_utf8_lossy(&curl.output().unwrap().stdout).into_owned();
        (text.split_off(text.len() - 3).parse().unwrap(), text)
    }
}

/// Returns the method and the pattern of each route, with the deletions last.
fn routes() -> Vec<(&'static str, &'static str)> {
    let rows = ROUTES.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let mut all: Vec<_> =
        rows.flat_map(|row| row[0].split('|').map(move |it| (it, row[1]))).collect();
    all.retain(|(method, _)| *method != "POST");
    all.sort_by_key(|(method, _)| ["GET", "PUT", "DELETE"].iter().position(|it| it == method));
    all
}

#[test]
fn an_operator_is_a_viewer_of_an_admins_app_on_every_route() {
    with_agent(STEAD, CONFIG, |lab| {
        let [viewer, operator, admin] = roles(&lab.agent);
        let mut shop = App::start(&admin, "shop", &with_host_path(&lab.agent));
        shop.add_job(&admin);
        let (mut controlling, mut of_data, mut faults) = (Vec::new(), Vec::new(), Vec::new());
        for route in routes() {
            let is_in = |list: &[&str]| list.iter().any(|start| route.1.starts_with(start));
            let [seen, done] = [&viewer, &operator].map(|caller| shop.send(caller, route));
            let exceeds = seen.0 == 403 && done.0 != 403 && !is_in(&NAME_NO_APP);
            let lacks = seen.0 != 403 && done.0 == 403;
            if exceeds || lacks || seen.1.contains(SECRET) || done.1.contains(SECRET) {
                faults.push(format!(
                    "{route:?}: Viewer {}, Operator {} {:.200}",
                    seen.0, done.0, done.1
                ));
            }
            if done.1.contains("the role Admin") {
                controlling.push(route);
            } else if is_in(&OF_DATA) {
                assert!(route.0 == "GET" || done.0 == 403, "{route:?}");
                of_data.push(route);
            }
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
        assert!(controlling.len() > 60, "{controlling:?}");
        assert_eq!(operator.send("GET", "project/shop?reveal=true", &Value::Null).0, 403);
        assert_eq!(admin.get("job/shop")["JobModifyIndex"], shop.job["JobModifyIndex"]);
        let web = &admin.get(&format!("allocation/{}", id(&shop.alloc)))["TaskStates"]["web"];
        assert_eq!([&web["State"], &web["Restarts"]], [&json!("running"), &json!(0)]);

        let blog = App::start(&operator, "blog", FILE);
        for (caller, app, routes) in [
            (&operator, &blog, &controlling),
            (&admin, &shop, &of_data),
            (&admin, &shop, &controlling),
        ] {
            for route in routes {
                let (status, text) = app.send(caller, *route);
                assert_ne!(status, 403, "{route:?} of {}: {text}", app.name);
            }
        }
    });
}

#[test]
fn the_data_of_an_admins_app_stays_reserved_after_its_removal() {
    with_agent(STEAD, CONFIG, |lab| {
        let [_, operator, admin] = roles(&lab.agent);
        let shop = App::start(&admin, "shop", &with_host_path(&lab.agent));
        let blog = App::start(&operator, "blog", FILE);
        root(&lab.agent, &format!("backup init {}", lab.agent.dir().join("backup").display()));
        let copies = admin.get(&shop.path("data/backups"));
        let backup = copies["Copies"][0]["BackupID"].as_str().unwrap();
        let saved = |app: &App| format!("{}&backup={backup}", app.path("data/files"));
        let refuses = |method: &str, path: &str, body: &Value| {
            let (status, text) = operator.send(method, path, body);
            assert!(status == 403 && text.contains("the role Admin"), "{path}: {status} {text}");
        };
        let mut neighbour = text(&format!("{FILE}    name: shop_data\n    external: true\n"));
        neighbour["SetValues"] = json!({ "PASSWORD": "other" });
        let mut one_off = blog.job.clone();
        (one_off["ID"], one_off["Meta"]["stead_project"]) = (json!("other"), json!("shop"));
        for removal in ["job/shop", "job/shop?purge=true", "project/shop"] {
            admin.ok("DELETE", removal, &Value::Null);
            refuses("GET", &shop.path("data/files"), &Value::Null);
            refuses("GET", &saved(&shop), &Value::Null);
            refuses("DELETE", &shop.path("volume/host/*"), &Value::Null);
            refuses("PUT", "project/shop", &text(FILE));
            refuses("PUT", "project/neighbour", &neighbour);
            refuses("PUT", "jobs", &json!({ "Job": one_off }));
        }
        admin.ok("DELETE", "job/blog?purge=true", &Value::Null);
        operator.get(&saved(&blog));
        operator.ok("PUT", "project/blog/start", &json!({}));

        // Without the host path, the app is open to Operators, also once it is removed again.
        admin.save(&text(FILE));
        admin.ok("DELETE", "project/shop", &Value::Null);
        operator.get(&shop.path("data/files"));
    });
}
