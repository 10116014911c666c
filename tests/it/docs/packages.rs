//! Installs, upgrades and removes stead with real dpkg and with `setup`, on simulated hosts.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use stead_testkit::docs::root;
use stead_testkit::lab::{Machines, busybox_archive, succeed};
use stead_testkit::require_root;

use crate::STEAD;

const HOST: &str = "server1";
/// Gives a host its own `/usr`, an empty dpkg database and the user `ada`.
const PREPARE: &str = "mkdir /run/{upper,work} /run/log
    mount -t overlay -o lowerdir=/usr,upperdir=/run/upper,workdir=/run/work usr /usr
    mount --bind /run/lab/host/bin /usr/local/bin; rm /usr/local/bin/stead
    mkdir -p /var/lib/dpkg/{info,updates} /etc/dpkg; touch /var/lib/dpkg/status
    printf 'force-depends\\nlog /run/log/dpkg\\n' >/etc/dpkg/dpkg.cfg
    echo ada:x:1500:1500::/:/bin/sh >>/etc/passwd; chmod go+rx /etc /var/lib";
/// Installs a package with the conffile and the purge of 0.2.0.
const INSTALL_RELEASED: &str = r#"mkdir -p old/{DEBIAN,etc/stead}; cp stead.hcl old/etc/stead
    printf 'Package: stead\nVersion: 0.1.0\nArchitecture: all\n' >old/DEBIAN/control
    echo /etc/stead/stead.hcl >old/DEBIAN/conffiles
    printf '#!/bin/sh\n[ "$1" != purge ] || rm -rf /var/lib/stead\n' >old/DEBIAN/postrm
    chmod 755 old/DEBIAN/postrm; dpkg-deb -b old; dpkg -i old.deb"#;
const INSTALL: &str = "dpkg -i stead_*.deb 2>&1";
const SETUP: &str = ".cargo/bin/stead setup -yes";
const EXEC: &str = "stead alloc exec -i=false -job app /bin/busybox";
const AS_ADA: &str = "setpriv --reuid 1500 --regid 1500 --clear-groups /usr/bin/stead";
const JOB: &str = r#"job "app" {
  meta { stead_image_volumes = "discard" }
  group "g" {
    ephemeral_disk { sticky = true }
    task "t" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      config {
        image        = "web:1"
        network_mode = "none"
        entrypoint   = ["/bin/busybox", "sleep", "1000"]
        mount {
          type   = "volume"
          source = "photos"
          target = "/named"
        }
      }
    }
  }
}"#;

fn build_package(dir: &Path, compressor: &str) {
    let mut script = Command::new("bash");
    script.arg(root().join("systemd/package.sh")).arg(STEAD).arg(dir);
    script.env("DPKG_DEB_COMPRESSOR_TYPE", compressor).env("DPKG_DEB_COMPRESSOR_LEVEL", "1");
    succeed(&mut script);
}

pub(super) fn lab(hosts: &[(&str, u8)]) -> Option<Machines> {
    let lab = require_root().then(|| Machines::new(STEAD, hosts))?;
    build_package(&lab.home(), "none");
    fs::write(lab.home().join("app.tar"), busybox_archive(&json!({"Volumes": {"/db": {}}})))
        .unwrap();
    fs::write(lab.home().join("app.hcl"), JOB).unwrap();
    fs::copy(root().join("systemd/stead.hcl"), lab.home().join("stead.hcl")).unwrap();
    for (host, _) in hosts {
        lab.sh(host, PREPARE);
    }
    Some(lab)
}

fn run_job(lab: &Machines) {
    lab.sh(HOST, "stead image load app.tar; stead job run -detach app.hcl");
    lab.wait_for(HOST, &format!("{EXEC} true"));
}

#[test]
fn data_survives_every_removal_until_its_deletion_is_confirmed() {
    let Some(lab) = lab(&[(HOST, 1)]) else { return };
    let sh = |script: &str| lab.sh(HOST, script);
    let files = "/named/note /db/note /alloc/data/note";
    sh(&format!("{INSTALL_RELEASED}; dpkg -r stead; {SETUP}"));
    run_job(&lab);
    sh(&format!("{EXEC} touch {files}"));
    for script in [
        "dpkg -P stead".to_owned(),
        format!("{SETUP} -remove; {INSTALL}"),
        format!("dpkg -r stead; {INSTALL}"),
        format!(
            "dpkg -P stead >said; grep stead/host_volumes said; [ ! -e /etc/stead ]; {INSTALL}"
        ),
        format!("dpkg -r stead; {SETUP}; dpkg -P stead"),
    ] {
        sh(&format!("{script}; systemctl is-enabled stead; [ -e /etc/stead/stead.hcl ]"));
        lab.wait_for(HOST, &format!("{EXEC} cat {files} # {script}"));
    }

    sh("cd /var/lib/stead; mkdir -p backup/repository images/disk; mount -t tmpfs disk images/disk
        touch {backup/repository,images/disk}/note");
    let said = sh(&format!("{SETUP} -remove -purge; [ ! -e /var/lib/stead/server ]"));
    assert!(said.contains("volumes \"photos\"") && said.contains("backup/repository"), "{said}");
    sh(SETUP);
    run_job(&lab);
    sh(&format!("{EXEC} cat /named/note"));
    let notes = || sh("find /var/lib/stead -name note");
    assert_eq!(notes().lines().count(), 5, "{}", notes());
    assert!(sh(&format!("{SETUP} -remove -purge -delete-volumes")).contains("\"photos\""));
    assert_eq!(notes(), "/var/lib/stead/images/disk/note\n");
}

#[test]
fn a_purge_keeps_the_data_in_custom_directories() {
    let Some(lab) = lab(&[(HOST, 1)]) else { return };
    let sh = |script: &str| lab.sh(HOST, script);
    let configure = |setting: &str| {
        format!("mkdir -p /etc/stead; echo 'client {{ {setting} }}' >/etc/stead/dirs.hcl")
    };
    let purge = format!("{SETUP} -remove -purge 2>&1");
    let cycle = |layout: &str, before_purge: &str| {
        sh(&format!("{layout}; {SETUP}"));
        run_job(&lab);
        sh(&format!("{EXEC} touch /db/note /alloc/data/note; {before_purge}; {purge}"))
    };
    let kept = || sh("find /srv /var/lib/stead -path '*/kept-*' -name note").lines().count();

    let custom = configure(r#"alloc_dir = "/srv/alloc""#);
    let said = cycle(&custom, "echo 'client {' >/etc/stead/typo.hcl");
    assert!(said.contains("/srv/alloc/kept-1"), "{said}");
    assert_eq!(kept(), 2);

    // The same directory, now as a mount point.
    let mount = "mkdir /var/lib/stead/alloc; mount --bind /srv/alloc /var/lib/stead/alloc";
    let layout = format!("{mount}; {}", configure(r#"state_dir = "/srv/state""#));
    cycle(&layout, "mv /etc/stead/{stead,own}.hcl");
    sh("umount /var/lib/stead/alloc; [ ! -e /etc/stead/.data-dir ]");
    assert_eq!(kept(), 4);

    let nested = "/var/lib/stead/client/volumes";
    sh(&configure(&format!("host_volumes_dir = {nested:?}")));
    let said = sh(&format!("mkdir -p {nested}; touch {nested}/a; {purge} || cat {nested}/a"));
    assert!(said.contains("nothing was changed") && said.contains(nested), "{said}");
}

#[test]
fn an_upgrade_keeps_the_agent_and_the_choices_of_the_operator() {
    let Some(lab) = lab(&[(HOST, 1)]) else { return };
    let sh = |script: &str| lab.sh(HOST, script);
    sh(INSTALL_RELEASED);
    sh(r#"mkdir -m 700 /srv/own; echo 'data_dir = "/srv/own/data"' >>/etc/stead/stead.hcl"#);
    sh(&format!("systemctl enable stead; {INSTALL}; SUDO_USER=ada /usr/bin/stead setup"));
    sh(&format!("{AS_ADA} var put kept a=b; [ ! -e /usr/local/bin/stead ]"));

    let agent = || sh("pgrep -f '^/usr/bin/stead agent'");
    let before = agent();
    for invalid in ["client {", "bind_addr = \"10.0.0.77\""] {
        let said = sh(&format!("echo '{invalid}' >/etc/stead/typo.hcl; {INSTALL}"));
        assert!(said.contains("was not restarted"), "{said}");
        assert_eq!(agent(), before);
    }
    sh(&format!("rm /etc/stead/typo.hcl; systemctl disable stead; {INSTALL}"));
    assert_ne!(agent(), before);
    assert_eq!(sh("systemctl is-enabled stead || echo disabled"), "disabled\n");

    assert!(sh("dpkg -P stead").contains("/srv/own/data"));
    sh(&format!("{INSTALL}; stead var get kept; dpkg -P stead"));
}

#[test]
fn the_package_respects_an_edited_configuration() {
    let Some(lab) = lab(&[(HOST, 1)]) else { return };
    let sh = |script: &str| lab.sh(HOST, script);
    sh(INSTALL);
    sh(r#"echo 'acl { admin_user = "daemon" }' >>/etc/stead/stead.hcl"#);
    assert!(sh("dpkg -P stead").contains("Keeping /etc/stead/stead.hcl"));
    sh(&format!("{INSTALL}; grep daemon /etc/stead/stead.hcl"));
    sh("SUDO_USER=ada /usr/bin/stead setup; [ ! -e /etc/stead/admin-user.hcl ]");
    sh("dpkg -P stead");
}

#[test]
fn the_hint_for_a_changed_data_directory_moves_the_data() {
    let Some(lab) = lab(&[(HOST, 1)]) else { return };
    let sh = |script: &str| lab.sh(HOST, script);
    let files = "/named/note /db/note /alloc/data/note";
    sh(SETUP);
    run_job(&lab);
    sh(&format!("{EXEC} touch {files}; systemctl stop stead"));
    sh(r#"mkdir '/srv/new disk'; mount -t tmpfs new '/srv/new disk'
        echo 'data_dir = "/srv/new disk"' >>/etc/stead/stead.hcl"#);
    sh("stead job status 2>said || grep 'systemctl status stead' said");
    let said = sh("stead agent -config /etc/stead 2>&1 || true");
    sh(said.split('`').find(|it| it.contains("-end-tasks")).expect(&said));
    lab.wait_for(HOST, &format!("{EXEC} cat {files}"));
    assert_eq!(sh("ls -A /var/lib/stead"), "");
}

#[test]
fn a_packaged_host_joins_a_cluster_unless_it_has_data() {
    let Some(lab) = lab(&[(HOST, 1), ("client", 2)]) else { return };
    lab.sh(HOST, SETUP);
    lab.follow("guides/nodes", "Accept other agents");
    lab.sh(HOST, "TOKEN=$(stead operator join-token -client)");
    let join = "/usr/bin/stead setup -join 10.0.0.1 -token $TOKEN 2>&1";
    let said = lab.sh("client", &format!("{INSTALL}; stead var put own a=b; {join} || true"));
    assert!(said.contains("has a cluster with data"), "{said}");
    lab.sh("client", &format!("stead var purge own; {join}"));
    lab.wait_for(HOST, "stead node status | grep 'client.*ready'");
    lab.sh("client", "SUDO_USER=ada /usr/bin/stead setup; [ ! -e /etc/stead/admin-user.hcl ]");
    lab.sh("client", &format!("mv /etc/stead/{{stead,own}}.hcl; dpkg -r stead; {INSTALL}"));
    lab.sh("client", "[ ! -e /etc/stead/stead.hcl ]; dpkg -P stead");
}

#[test]
fn lintian_reports_no_error() {
    // The test packages are installed only for root.
    if !require_root() || !crate::require_dynamic_binary() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    build_package(dir.path(), "gzip");
    // The spelling check reads every string of the binary, and reports no errors.
    let lintian = "lintian --allow-root -X binaries/spelling --fail-on error stead_*.deb >&2";
    succeed(Command::new("sh").args(["-c", lintian]).current_dir(dir.path()));
}
