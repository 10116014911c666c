//! Saves, reverts, and changes that bypass the record.

use serde_json::{Value, json};
use stead_testkit::lab::with_agent;

use super::api::{FILE, Shop, VARIABLE, password, text};
use crate::STEAD;

#[test]
fn text_and_values_are_kept_and_reverted_together() {
    with_agent(STEAD, "", |lab| {
        let first = " $a ${b} 'c' \"d\" \\n #e\r\n{{ f }} é\n";
        let shop = Shop::create(&lab.agent, first);
        assert_eq!(shop.save(&text(FILE))["Version"], 1, "nothing has changed");
        let large = FILE.replace("9999", "9998") + &"# é\"\n".repeat(40_000);
        shop.save(&text(&large));
        assert_eq!(shop.definition()["Files"]["compose.yaml"], large);
        shop.await_password(first);
        let deletion = json!({ "DeleteValues": ["PASSWORD"], "ExpectedVersion": 2 });
        assert!(shop.plan(&deletion).contains("delete value PASSWORD"));
        shop.save(&deletion);
        assert_eq!(shop.get("project/shop")["MissingValues"], json!(["PASSWORD"]));
        shop.refuses(&deletion, "has changed since version 2");

        lab.agent.ok(&["job", "revert", "-detach", "shop", "0"]);
        assert_eq!(shop.get(VARIABLE)["Items"]["PASSWORD"], first, "before any task starts");
        shop.await_password(first);
        assert_eq!(shop.definition()["Files"]["compose.yaml"], FILE);

        let old_job = shop.get("job/shop");
        let second = shop.save(&json!({ "Dotenv": "A=sec\nPASSWORD=${A}ond" }))["Version"].take();
        shop.await_password("second");
        // Like an automatic revert, this registers the old job without its variables.
        shop.ok("PUT", "jobs", &json!({ "Job": old_job }));
        shop.await_password(first);
        shop.save(&json!({ "RevertTo": second }));
        shop.await_password("second");
    });
}

#[test]
fn direct_changes_are_kept_or_reported() {
    with_agent(STEAD, "", |lab| {
        let shop = Shop::create(&lab.agent, "first");
        shop.save(&password("second"));
        let mut variable = shop.get(VARIABLE);
        variable["Items"]["PASSWORD"] = json!("direct");
        shop.ok("PUT", VARIABLE, &variable);
        assert!(shop.get("project/shop")["Notices"].to_string().contains("not yet applied"));
        lab.agent.fails(&["job", "revert", "-detach", "shop", "0"], "was edited directly");
        assert!(shop.plan(&json!({})).contains("update value PASSWORD"));
        shop.save(&json!({}));
        shop.await_password("direct");

        let mut job = shop.get("job/shop");
        job["TaskGroups"][0]["Count"] = json!(2);
        shop.ok("PUT", "jobs", &json!({ "Job": job }));
        assert_eq!(shop.get("project/shop")["Notices"], json!([]));
        job["TaskGroups"][0]["Tasks"][0]["Env"]["EXTRA"] = json!("1");
        shop.ok("PUT", "jobs", &json!({ "Job": job }));
        assert!(shop.get("project/shop")["Notices"].to_string().contains("edited directly"));
        assert!(shop.plan(&json!({})).contains("discards that edit"));
        shop.save(&password("third"));
        assert_eq!(shop.get("job/shop")["TaskGroups"][0]["Count"], 2);
    });
}

#[test]
fn an_edit_never_replaces_data_silently() {
    with_agent(STEAD, "", |lab| {
        let shop = Shop::create(&lab.agent, "first");
        let plan = shop.plan(&text(&FILE.replace("data:", "other:")));
        assert!(plan.contains("create volume shop_other\ndelete volume shop_data"), "{plan}");
        let with = |mounts: &str| text(&FILE.replace("data:/data", mounts));
        for mount in ["./app.conf:/app.conf", "./Caddyfile:/etc/Caddyfile", "./key:/etc/key.pem"] {
            shop.refuses(&with(mount), "compose.yaml:10:");
        }
        shop.refuses(&text(&FILE.replace("restart: always", "env_file: /etc/passwd")), "passwd");
        shop.refuses(&json!({ "Domains": ["api=a.test"] }), "a domain names `api`");
        let mut edit = with("./Caddyfile:/Caddyfile, ./conf:/conf:ro, ./state:/state");
        edit["SetFiles"]["Caddyfile"] = json!("$a ");
        edit["SetFiles"]["conf/sub/b"] = json!("{{ b }}");
        shop.save(&edit);
        shop.await_output("/bin/busybox cat /Caddyfile /conf/sub/b", "$a {{ b }}");
        shop.refuses(
            &json!({ "Settings": { "Directory": lab.agent.dir() } }),
            "without their data",
        );
        shop.save(
            &json!({ "Source": { "Kind": "directory", "Path": "/srv/shop" }, "IsDeployed": true }),
        );
        shop.refuses(&text(FILE), "come from the directory /srv/shop");

        let mut job = shop.get("job/shop");
        (job["ID"], job["Meta"]) = (json!("plain"), Value::Null);
        job["TaskGroups"][0]["Count"] = json!(0);
        shop.ok("PUT", "jobs", &json!({ "Job": job }));
        let (status, body) = shop.send("PUT", "project/plain", &text(FILE));
        assert!(status == 409 && body.contains("is not a Compose project"), "{body}");
    });
}
