//! Stops, purges and deletions.

use serde_json::{Value, json};
use stead_testkit::lab::{eventually, with_agent};

use super::api::{FILE, Shop, VARIABLE, password, text};
use crate::STEAD;

#[test]
fn a_stopped_project_survives_garbage_collection_and_a_purge() {
    with_agent(STEAD, "", |lab| {
        let (agent, shop) = (&lab.agent, Shop::create(&lab.agent, "first"));
        let act = |action: &str| shop.ok("PUT", &format!("project/shop/{action}"), &Value::Null);
        shop.await_output("echo -n a >/layer; echo -n b >/data/file; echo -n done", "done");
        let started = || shop.get("job/shop/containers")[0]["StartedAt"].take();
        let before = started();
        act("restart");
        eventually("the container has restarted", || (started() != before).then_some(()));
        act("stop");
        agent.await_alloc("shop", "complete");
        agent.ok(&["system", "gc"]);
        agent.ok(&["system", "gc"]);
        assert_eq!(shop.get("job/shop")["Stop"], true);
        assert_eq!(shop.get("projects")[0]["IsStopped"], true);
        let plan = shop.ok("PUT", "changes/plan?job=shop", &json!({ "Edit": password("second") }));
        assert!(plan["Notes"].to_string().contains("this change starts it"));
        act("start");
        shop.await_output("/bin/busybox cat /layer /data/file", "ab");

        act("stop");
        agent.ok(&["job", "stop", "-detach", "-purge", "shop"]);
        shop.ok("DELETE", VARIABLE, &Value::Null);
        act("start");
        shop.await_output("/bin/busybox cat /data/file", "b");
        shop.await_password("first");
    });
}

#[test]
fn the_data_of_a_deleted_project_keeps_its_passwords() {
    with_agent(STEAD, "", |lab| {
        let shop = Shop::create(&lab.agent, "first");
        shop.await_output("echo -n b >/data/file; echo -n done", "done");
        shop.ok("DELETE", "project/shop?volumes=keep", &Value::Null);
        for list in ["projects", "jobs", "vars"] {
            assert_eq!(shop.get(list), json!([]), "{list}");
        }
        assert!(shop.plan(&text(FILE)).contains("unchanged volume shop_data"));
        assert!(
            shop.plan(&json!({ "RevertTo": 1, "Dotenv": "PASSWORD=new" })).contains("differs from")
        );
        shop.save(&text(FILE));
        shop.await_password("first");
        shop.await_output("/bin/busybox cat /data/file", "b");

        let done = shop.ok("DELETE", "project/shop?volumes=trash", &Value::Null);
        assert_eq!(done["Warnings"], json!([]));
        assert_eq!(shop.get("volumes?type=host"), json!([]));
        assert!(lab.agent.ok(&["trash", "list"]).contains("shop_data"));
        let deleted = shop.get("project/shop?deleted=true&reveal=true");
        assert_eq!(deleted["Definition"]["Values"]["PASSWORD"], "first");

        lab.agent.ok(&["namespace", "apply", "team"]);
        let idle = text("services: {web: {image: 'web:1', scale: 0}}");
        shop.ok("PUT", "project/shop?namespace=team", &idle);
        let path = "project/shop?namespace=team";
        let recreate_namespace = || {
            let job = "job/shop?namespace=team";
            shop.ok("DELETE", job, &Value::Null);
            eventually("the job is dead", || (shop.get(job)["Status"] == "dead").then_some(()));
            lab.agent.ok(&["namespace", "delete", "team"]);
            eventually("the job is purged", || {
                (shop.get("jobs?namespace=*") == json!([])).then_some(())
            });
            lab.agent.ok(&["namespace", "apply", "team"]);
            assert_eq!(shop.get("projects?namespace=*"), json!([]));
        };
        recreate_namespace();
        shop.ok("PUT", path, &json!({ "RevertTo": 1 }));
        assert_eq!(shop.get(path)["Definition"]["Files"], idle["SetFiles"]);
        recreate_namespace();
        assert_eq!(shop.ok("PUT", path, &idle)["Version"], 1, "a new project gets no old version");
    });
}
