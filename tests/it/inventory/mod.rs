//! A property of generated apps: all that their tasks write returns with an undo, returns with a
//! restore, and follows a move, unless the command names the store as left out.
//!
//! The tasks themselves write and read a marker in each store. `STEAD_TEST_INVENTORY_SEED` sets the
//! first seed.

mod apps;

use std::fs;

use apps::{App, IMAGE_VOLUME, Store};
use serde_json::json;
use stead_testkit::lab::{Machines, busybox_archive};
use stead_testkit::{require_program, require_root};

use crate::STEAD;

const APPS: u64 = 4;
const ALLOW_BINDS: &str = r#"printf 'plugin "docker" {\nconfig {\nvolumes { enabled = true }\n}\n}\n' >/etc/stead/binds.hcl
    systemctl restart stead"#;
/// The phrases with which a line names a store as left out.
const OMISSIONS: [&str; 5] =
    ["stays as it is", "the backup lacks", "not copied", "cannot be copied", "has a variable"];

struct Site {
    lab: Machines,
    /// The number of markers that were checked, and not excused.
    checked: usize,
}

impl Site {
    fn sh(&self, script: &str) -> String {
        self.lab.sh("server1", script)
    }

    fn inside(&self, app: &App, store: &Store, script: &str) -> String {
        let (name, task) = (&app.name, store.task);
        let exec = format!("stead alloc exec -i=false -job -group {task} -task {task} {name}");
        self.sh(&format!("{exec} /bin/busybox sh -c '{script}'")).trim().to_owned()
    }

    fn write(&self, app: &App, value: &str) {
        for store in &app.stores {
            self.inside(app, store, &format!("echo {value} >{}", store.marker()));
        }
    }

    /// Runs a command, after which each marker must be `value`. A refusal must name a store.
    fn expect(&mut self, app: &App, command: &str, value: &str) {
        let output = self.sh(&format!("{command} 2>&1 && echo done || echo \"exit $?\""));
        eprintln!("{command}\n{output}");
        let omissions = output.lines().filter(|line| OMISSIONS.iter().any(|it| line.contains(it)));
        let omissions: String = omissions.collect();
        if output.ends_with("exit 1\n") {
            assert!(app.stores.iter().any(|it| omissions.contains(&it.label)), "{app:#?}");
            return;
        }
        for store in app.stores.iter().filter(|it| !omissions.contains(&it.label)) {
            let script = format!("/bin/busybox cat {} || true", store.marker());
            assert_eq!(self.inside(app, store, &script), value, "{store:?} of {app:#?}");
            self.checked += 1;
        }
    }

    /// Deploys a version. A job file comes from git, which gives it a snapshot.
    fn deploy(&self, app: &App, tag: u8) {
        let ((file, text), name) = (app.file(tag), &app.name);
        fs::write(self.lab.home().join("file"), text).unwrap();
        let command = match (app.is_project, tag) {
            (true, _) => "stead compose up -d -yes".to_owned(),
            (false, 1) => format!(
                "git init -q -b main; git add .; git commit -qm 1
                stead git add -poll 0 git://127.0.0.1/{name}"
            ),
            (false, _) => format!("git commit -qam 2; stead git deploy -yes {name}"),
        };
        self.sh(&format!(
            "mkdir -p /srv/apps/{name}; cd /srv/apps/{name}; cp ~/file {file}; {command}"
        ));
    }
}

#[test]
fn written_data_is_in_the_snapshot_the_backup_and_the_move_or_is_named() {
    if !require_root() || !require_program("git") {
        return;
    }
    let first = std::env::var("STEAD_TEST_INVENTORY_SEED").map_or(1, |it| it.parse().unwrap());
    let apps: Vec<App> = (first..first + APPS).map(App::generate).collect();
    let lab = Machines::new(STEAD, &[("server1", 1), ("server2", 2)]);
    let image = busybox_archive(&json!({"Volumes": {IMAGE_VOLUME: {}}}));
    fs::write(lab.home().join("web.tar"), image).unwrap();
    lab.follow("start/installation", "Install the service");
    lab.sh("server1", ALLOW_BINDS);
    let mut site = Site { lab, checked: 0 };
    site.sh(
        "stead image load web.tar; mkdir -p /srv/apps; stead backup init -no-backup /srv/backups
        git config --global user.name Anna; git config --global user.email anna@example.com
        git daemon --detach --listen=127.0.0.1 --export-all --base-path=/srv/apps",
    );
    for app in &apps {
        site.sh(&app.preparation());
        site.deploy(app, 1);
        site.write(app, "old");
        site.deploy(app, 2);
        site.write(app, "new");
        site.expect(app, &format!("stead undo -yes {}", app.name), "old");
        site.write(app, "saved");
    }
    site.sh("stead backup run || [ $? = 2 ]");
    for app in &apps {
        site.write(app, "unsaved");
        site.expect(app, &format!("stead backup restore -yes -job {}", app.name), "saved");
    }
    site.sh("stead operator join-token >token");
    site.lab.sh("server2", "stead setup -client -join 10.0.0.1 -token \"$(cat token)\"");
    site.lab.sh("server2", ALLOW_BINDS);
    site.lab.wait_for("server1", "stead node status | grep server2 | grep ready");
    for app in &apps {
        site.write(app, "moved");
        site.expect(app, &format!("stead job move {} server2", app.name), "moved");
    }
    let stores: usize = apps.iter().map(|it| it.stores.len()).sum();
    assert!(site.checked >= 2 * stores, "only {} markers were checked", site.checked);
}
