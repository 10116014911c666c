//! Rebuilds lost servers on simulated hosts, and runs the manual's backup procedures.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_testkit::lab::Machines;
use stead_testkit::{conda_program, prebuilt, require};

use super::servers::{self, Restic, S3_KEY_ID, S3_SECRET, S3Server, SftpServer};
use crate::STEAD;

const CONFIG: &str = r#"
plugin "docker" {
  config {
    volumes {
      enabled = true
    }
  }
}
addresses {
  http = "10.0.0.1"
}
"#;

const DATABASE: &str = r#"
job "db" {
  group "db" {
    restart {
      attempts = 1000
      delay    = "1s"
      interval = "24h"
    }
    network {
      port "http" {}
    }
    service {
      name = "db"
      port = "http"
      tags = ["ingress=db.home.arpa"]
    }
    task "postgres" {
      driver = "docker"
      config {
        image         = "postgres:test"
        network_mode  = "none"
        volume_driver = "local"
        volumes       = ["pgdata:/var/lib/postgresql/data", "/srv/uploads:/uploads"]
      }
      template {
        data        = "{{ with nomadVar \"nomad/jobs/db/db\" }}{{ .start }}{{ end }}"
        destination = "local/start"
        change_mode = "noop"
      }
      template {
        data        = "PASSWORD={{ with nomadVar \"nomad/jobs/db\" }}{{ .password }}{{ end }}"
        destination = "secrets/env"
        env         = true
      }
    }
  }
}
"#;

/// The database waits for this variable, which the backups lack.
const ALLOW_START: &str = "stead var put nomad/jobs/db/db start=yes";
const EXEC: &str = "stead alloc exec -i=false -job db /bin/sh -c";

fn sql(query: &str) -> String {
    format!("{EXEC} 'psql -qAt -c \"{query}\"'")
}

/// Returns a script that prints the number and the checksum of the rows up to `last`.
fn rows(last: &str) -> String {
    sql(&format!(
        "select count(*), md5(string_agg(v, chr(44) order by id)) from t where id <= {last}"
    ))
}

/// Returns a script that prints the secret as the task has it, the tokens, the node's ID and name,
/// and the certificate that the ingress serves.
fn identity() -> String {
    format!(
        "{EXEC} 'echo $PASSWORD'
         cat /var/lib/stead/server/management.token
         stead acl token list -t '{{{{ range . }}}}{{{{ .AccessorID }}}}{{{{ end }}}}'
         stead node status -t '{{{{ range . }}}}{{{{ .ID }}}} {{{{ .Name }}}}{{{{ end }}}}'
         stead ingress ca
         {CERTIFICATE}"
    )
}

const CERTIFICATE: &str = "(openssl s_client -connect 127.0.0.1:443 -servername db.home.arpa \
    </dev/null 2>/dev/null || true) | openssl x509 -noout -fingerprint";

/// Runs a script that must fail, and returns its output.
fn failure(lab: &Machines, host: &str, script: &str) -> String {
    lab.sh(host, &format!("if {script} 2>&1; then exit 1; fi"))
}

fn destroy(lab: &Machines, host: &str) {
    lab.sh(
        host,
        "stead setup -remove -purge -delete-volumes -yes; rm -rf /srv/*; [ ! -e /var/lib/stead ]",
    );
}

/// Starts the database on server1, with a client that inserts rows until the host is destroyed.
fn start_database(lab: &Machines) {
    fs::copy(prebuilt("postgres.tar").unwrap(), lab.home().join("postgres.tar")).unwrap();
    fs::write(lab.home().join("site.hcl"), CONFIG).unwrap();
    fs::write(lab.home().join("db.hcl"), DATABASE).unwrap();
    lab.sh(
        "server1",
        "mkdir /etc/stead /srv/uploads; cp site.hcl /etc/stead; stead setup -yes
         head -c 300000 /dev/urandom | tee upload >/srv/uploads/photo
         stead image load postgres.tar
         stead var put nomad/jobs/db password=hunter2
         stead acl token create -name ci -type management
         stead job run -detach db.hcl",
    );
    lab.sh("server1", ALLOW_START);
    lab.wait_for("server1", &sql("create table if not exists t (id serial primary key, v text)"));
    lab.sh("server1", "stead var purge nomad/jobs/db/db");
    let insert = "insert into t (v) select md5(random()::text) from generate_series(1, 50)";
    let writer = format!("{EXEC} 'echo \"{insert} \\\\watch 0.02\" | psql -q'");
    lab.sh("server1", &format!("{writer} >writer.log 2>&1 &"));
    lab.wait_for("server1", CERTIFICATE);
}

/// Takes a backup while rows are inserted. Returns the ID of the last row that was committed before
/// it began, and the output of [`rows`] for that ID.
fn back_up_under_load(lab: &Machines, access: &str) -> (String, String) {
    lab.sh("server1", &format!("stead backup init -no-backup {access}"));
    let last_id = sql("select coalesce(max(id), 0) from t");
    lab.wait_for("server1", &format!("[ $({last_id}) -ge 1000 ]"));
    let last = lab.sh("server1", &last_id).trim().to_owned();
    let committed = lab.sh("server1", &rows(&last));
    assert!(committed.starts_with(&format!("{last}|")), "{committed}");
    lab.sh("server1", "stead backup run");
    let after = lab.sh("server1", &last_id);
    lab.wait_for("server1", &format!("[ $({last_id}) -gt {} ]", after.trim()));
    (last, committed)
}

/// Checks a repository with restic, and returns the directory into which it restored the volumes.
fn restore_with_restic(lab: &Machines, repository: &Path, name: &str) -> PathBuf {
    let key = fs::read_to_string(lab.home().join("key")).unwrap();
    let restic = Restic::new(repository, key.trim()).unwrap();
    restic.run(&["check", "--read-data"]);
    let list = restic.run(&["snapshots", "--json", "--tag", "kind:volume"]);
    let snapshots: Vec<Value> = serde_json::from_str(&list).unwrap();
    assert_eq!(snapshots.len(), 2, "{list}");
    let dir = lab.home().join(name);
    for snapshot in &snapshots {
        let id = snapshot["id"].as_str().unwrap();
        restic.run(&["restore", id, "--target", dir.to_str().unwrap()]);
    }
    dir
}

#[test]
fn postgresql_under_load_is_restored_from_s3_and_sftp_on_fresh_hosts() {
    let has_postgres = Path::new("/usr/lib/postgresql").exists();
    if !servers::installed() || !require(has_postgres, "needs the package postgresql") {
        return;
    }
    let lab = Machines::new(STEAD, &[("server1", 1), ("server2", 2), ("server3", 3)]);
    // The S3 client needs the system's CA certificates.
    fs::copy("/etc/ssl/certs/ca-certificates.crt", lab.home().join("ca.crt")).unwrap();
    for host in ["server1", "server2"] {
        lab.sh(host, "install -D ca.crt /etc/ssl/certs/ca-certificates.crt");
    }
    let sftp_on = |host| {
        let dir = lab.home();
        lab.network(host).run(move || SftpServer::start(&dir).unwrap())
    };
    let sftp_access = |server: &SftpServer| format!("-ssh-key sftp/identity {}", server.url());
    let dir = lab.home();
    let mut s3 = lab.network("server1").run(move || S3Server::start(&dir).unwrap());
    let credentials = format!("AWS_ACCESS_KEY_ID={S3_KEY_ID}\nAWS_SECRET_ACCESS_KEY={S3_SECRET}\n");
    fs::write(lab.home().join("s3.env"), &credentials).unwrap();
    let s3_access = format!("-credentials-file s3.env {}", s3.url());

    start_database(&lab);
    let expected = lab.sh("server1", &identity());
    assert!(expected.starts_with("hunter2\n"), "{expected}");
    let (s3_last, s3_rows) = back_up_under_load(&lab, &s3_access);
    let sftp = sftp_on("server1");
    let (sftp_last, sftp_rows) = back_up_under_load(&lab, &sftp_access(&sftp));
    lab.sh("server1", "stead backup key >key");
    destroy(&lab, "server1");
    drop(sftp);
    s3.secret = "replaced-after-the-loss";
    fs::write(lab.home().join("s3.env"), credentials.replace(S3_SECRET, s3.secret)).unwrap();

    // This host has only the binary. Without its variable the database cannot change the volume yet.
    let s3 = lab.network("server2").run(move || {
        s3.restart();
        s3
    });
    let report =
        lab.sh("server2", &format!("stead backup restore -all -json -key-file key {s3_access}"));
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!((&report["State"]["Jobs"], &report["Node"]), (&1.into(), &"server1".into()));
    assert!(!report["NotRestored"].to_string().contains("postgres:test"), "{report}");
    assert!(report["Notes"].to_string().contains("no address 10.0.0.1"), "{report}");
    restore_with_restic(&lab, &s3.repository(), "from-s3");
    lab.sh(
        "server2",
        "list() { (cd \"$1\"; find . -printf '%p %m %U %G %T@\\n' | sort); }
         ours=$(echo /var/lib/stead/host_volumes/*/)
         theirs=$(dirname $(find from-s3 -name global))
         diff -r $ours $theirs; diff <(list $ours) <(list $theirs)
         cmp upload from-s3/stead/binds/srv/uploads/photo",
    );
    let is_restored = |host, last: &str, committed: &str| {
        lab.wait_for(host, ALLOW_START);
        lab.wait_for(host, &rows(last));
        assert_eq!(lab.sh(host, &rows(last)), committed);
        lab.wait_for(host, CERTIFICATE);
        assert_eq!(lab.sh(host, &identity()), expected);
        lab.sh(host, "cmp upload /srv/uploads/photo");
    };
    is_restored("server2", &s3_last, &s3_rows);
    // The settings are restored too, with the credentials of the rebuild.
    lab.sh("server2", "stead backup run");
    destroy(&lab, "server2");

    // This host has an empty installation.
    let sftp = sftp_on("server3");
    lab.sh("server3", "stead setup -yes; stead image load postgres.tar");
    let restore = format!("stead backup restore -all {}", sftp_access(&sftp));
    lab.sh("server3", &format!("STEAD_BACKUP_KEY=$(<key) {restore}"));
    is_restored("server3", &sftp_last, &sftp_rows);
    let files = restore_with_restic(&lab, &sftp.repository(), "from-sftp");
    let photo = fs::read(files.join("stead/binds/srv/uploads/photo")).unwrap();
    assert!(photo == fs::read(lab.home().join("upload")).unwrap());
}

/// Creates hosts that share the disk /mnt, and runs the job `photos` with a host volume on server1.
fn lab_with_a_volume(hosts: &[(&str, u8)]) -> Option<Machines> {
    if !servers::installed() {
        return None;
    }
    let lab = Machines::new(STEAD, hosts);
    for (host, _) in hosts {
        lab.sh(host, "mkdir -p disk; mount --bind disk /mnt");
    }
    lab.follow("start/installation", "Install the service");
    lab.follow("guides/storage", "Add a host volume");
    lab.wait_for("server1", "[ -e /srv/photos/hello ]");
    lab.sh("server1", "echo first >/srv/photos/note; stead var put album name=first");
    Some(lab)
}

const RESTORE: &str = "stead backup restore -all -key-file recovery-key /mnt/backup";

#[test]
fn a_single_server_is_restored_as_documented() {
    let Some(lab) = lab_with_a_volume(&[("server1", 1), ("server9", 9)]) else { return };
    lab.follow("start/first-backup", "Set up backups");
    let first = lab.sh("server1", "stead backup list -t '{{ (index . 0).ID }}'");
    lab.sh("server1", "echo second >/srv/photos/note; stead backup run");
    fs::copy(conda_program("restic").unwrap(), lab.home().join("restic")).unwrap();
    lab.sh("server1", "mv ~/restic /usr/local/bin");
    lab.follow("guides/backups", "Restore with restic alone");
    assert_eq!(lab.sh("server1", "cat restored/note"), "second\n");
    destroy(&lab, "server1");

    // The host's own data is refused, and nothing changes.
    lab.sh("server9", "mkdir /srv/photos; echo own >/srv/photos/note");
    let error = failure(&lab, "server9", RESTORE);
    assert!(error.contains("data of its own: /srv/photos") && error.contains("-force"), "{error}");
    lab.sh("server9", "cp -r /mnt/backup /srv/photos");
    let inside = RESTORE.replace("/mnt/backup", "-force /srv/photos/backup");
    assert!(failure(&lab, "server9", &inside).contains("the repository is in /srv/photos"));
    lab.sh("server9", "[ ! -e /var/lib/stead ] && [ ! -e /etc/stead ]; rm -r /srv/photos");

    // No agent starts after a restore has failed halfway, and the same command continues it.
    lab.sh("server9", "mkdir /srv/photos; mount -t tmpfs -o ro disk /srv/photos");
    let error = failure(&lab, "server9", RESTORE);
    assert!(error.contains("repeat the command"), "{error}");
    let error = failure(&lab, "server9", "stead agent -config /etc/stead");
    assert!(error.contains("is incomplete"), "{error}");
    lab.sh("server9", "mount -o remount,rw /srv/photos");
    lab.follow("start/first-restore", "Rebuild a lost server");
    assert_eq!(lab.sh("server9", "cat /srv/photos/note"), "second\n");
    assert_eq!(lab.sh("server9", "stead var get -item name album"), "first");

    // An earlier backup replaces a running installation, whose data is kept.
    let earlier = format!("{RESTORE} -backup {}", first.trim());
    assert!(failure(&lab, "server9", &earlier).contains("jobs: 1"));
    lab.sh("server9", &format!("{earlier} -force"));
    let notes = lab.sh("server9", "cat /srv/photos/note /var/lib/stead/client/trash/*/note");
    assert_eq!(notes, "first\nsecond\n");
    lab.sh("server9", "ls /var/lib/stead/client/trash/*/server/state.db; stead backup check");
}

#[test]
fn one_node_and_then_a_whole_cluster_are_restored_as_documented() {
    let hosts = [("server1", 1), ("server2", 2), ("server3", 3), ("server8", 8), ("server9", 9)];
    let Some(lab) = lab_with_a_volume(&hosts) else { return };
    lab.follow("guides/nodes", "Accept other agents");
    lab.follow("guides/nodes", "Grow to three servers");
    let nodes = "stead node status -quiet -filter 'Status == \"ready\"' | sort";
    lab.wait_for("server1", &format!("[ $({nodes} | wc -l) = 3 ]"));
    let ids = lab.sh("server1", nodes);
    lab.follow("start/first-backup", "Set up backups");

    destroy(&lab, "server1");
    lab.wait_for("server2", "stead var put -force album name=second");
    assert!(failure(&lab, "server9", RESTORE).contains("server1, server2, server3"));
    let error = failure(&lab, "server9", &format!("{RESTORE} -node server1"));
    assert!(error.contains("-join") && error.contains("-new-cluster"), "{error}");
    lab.follow("guides/disaster-recovery", "Replace one node of a running cluster");
    assert_eq!(lab.sh("server9", "cat /srv/photos/note"), "first\n");
    assert_eq!(lab.sh("server9", "stead var get -item name album"), "second");
    assert_eq!(lab.sh("server9", nodes), ids);
    assert_eq!(lab.sh("server9", "stead operator raft list-peers").matches("true").count(), 3);

    for host in ["server9", "server2", "server3"] {
        destroy(&lab, host);
    }
    lab.follow("guides/disaster-recovery", "Rebuild a whole cluster");
    assert_eq!(lab.sh("server8", "stead var get -item name album"), "first");
    lab.wait_for("server8", &format!("[ $({nodes} | wc -l) = 2 ]"));
    assert_eq!(lab.sh("server9", "cat /srv/photos/note"), "first\n");
}
