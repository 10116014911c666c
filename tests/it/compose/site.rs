//! `examples/compose` on HTTPS, with the two documented commands on a new host.
//!
//! `STEAD_TEST_COMPOSE_UPDATES` sets the number of updates under load.

use stead_testkit::docs::Page;
use stead_testkit::lab::{Machines, eventually};

use super::traffic::Traffic;
use crate::STEAD;
use crate::ingress::pebble::Pebble;

const HOST: &str = "server1";
const ADDRESS: &str = "10.0.0.1";
const NAME: &str = "photos.example.com";

/// Runs a script in the example's directory as the user who ran `sudo stead setup`.
fn as_user(lab: &Machines, script: &str) -> String {
    let user = "setpriv --reuid 1500 --regid 1500 --clear-groups";
    lab.sh(HOST, &format!("cd examples/compose; {user} bash -eu 2>&1 <<'END'\n{script}\nEND"))
}

fn curl(lab: &Machines, pebble: &Pebble, options: &str) -> String {
    let root = pebble.root_file().display().to_string();
    let target = format!("--resolve {NAME}:443:{ADDRESS} https://{NAME}/");
    lab.sh(HOST, &format!("curl -sSf --cacert {root} {options} {target}"))
}

/// Installs stead and brings the example up, with the commands of the README.
fn install(lab: &Machines, pebble: &Pebble) {
    let (readme, guide) = (Page::read("README.md"), Page::read("docs/guides/compose.md"));
    let [typed, printed] = &readme.section("Example").blocks[..] else { panic!("two blocks") };
    assert_eq!(guide.blocks().next().unwrap().text, typed.text);
    let commands: Vec<&str> = typed.text.lines().collect();
    let [setup, up] = commands[..] else { panic!("{commands:?}") };
    // The only setting is the test's CA.
    lab.sh(
        HOST,
        &format!(
            "echo ada:x:1500:1500::/:/bin/sh >>/etc/passwd
             echo POSTGRES_PASSWORD=tiger-lily >examples/compose/.env
             chmod go+rx /root /root/examples /etc /var/lib /usr/local/bin; chown -R 1500 examples/compose
             mkdir /etc/stead; cat >/etc/stead/pebble.hcl <<'END'\n{}END",
            pebble.agent_config()
        ),
    );
    let installed = lab.sh(HOST, &setup.replace("sudo", "SUDO_USER=ada"));
    assert!(installed.contains("The user ada") && installed.contains("compose up"), "{installed}");
    as_user(lab, "bash images.sh");
    let output = as_user(lab, up);
    println!("{output}");
    for line in printed.text.lines().filter(|line| *line != "…") {
        assert!(output.lines().any(|it| it == line), "the README shows {line:?}");
    }
    assert!(output.contains("->8000  this host and the cluster's nodes"), "{output}");
    assert!(output.trim_end().trim_end_matches('/').ends_with(&format!("\nhttps://{NAME}")));
    let stranger = "setpriv --reuid 1501 --regid 1501 --clear-groups stead job status 2>&1 || true";
    assert!(lab.sh(HOST, stranger).contains("Permission denied"));
    assert!(!lab.sh(HOST, "stead job inspect guestbook").contains("tiger-lily"));
}

/// The site does not lose its ports or its name by accident.
fn check_conflicts(lab: &Machines) {
    let file = "services: {app: {image: 'localhost/guestbook-redis:1', ports: ['443:443']}}";
    let up = format!("echo \"{file}\" | stead compose -p other -f - up");
    let output = as_user(lab, &format!("{up} || echo exit $?"));
    assert!(output.contains(&format!("serves other sites: https://{NAME}")), "{output}");
    assert!(output.ends_with("exit 1\n"), "{output}");
    let output = as_user(lab, &format!("{up} -take-ingress-ports -dry-run"));
    assert!(output.contains("app  create"), "{output}");
    let output = as_user(lab, &format!("{up} -domain app={NAME} || true"));
    assert!(output.contains(&format!("the job `guestbook` already serves {NAME}")), "{output}");
    let renamed = "sed 's/^  web:/  site:/' compose.yaml | stead compose -f - up -dry-run";
    let output = as_user(lab, renamed);
    assert!(output.contains(&format!("{NAME} is no longer served once `web`")), "{output}");
}

/// Upgrades to a binary that differs by a trailing byte, and waits for the old proxy to exit.
fn upgrade(lab: &Machines) {
    let proxies = "pgrep -f '^stead-ingress'";
    let old = lab.sh(HOST, proxies);
    lab.sh(HOST, "cp /usr/local/bin/stead new; echo >>new; ./new setup; rm new");
    lab.wait_for(HOST, &format!("[ ! -e /proc/{} ] && {proxies}", old.trim()));
}

#[test]
fn the_example_fails_no_request_through_updates_an_upgrade_and_a_renewal() {
    if !stead_testkit::require_root() {
        return;
    }
    let updates = std::env::var("STEAD_TEST_COMPOSE_UPDATES").map_or(3, |it| it.parse().unwrap());
    let lab = Machines::new(STEAD, &[(HOST, 1)]);
    let network = lab.network(HOST);
    let Some(pebble) = Pebble::start(&network, "127.0.0.1", ADDRESS) else { return };
    install(&lab, &pebble);
    curl(&lab, &pebble, "-d text=first-guest");
    assert!(curl(&lab, &pebble, "").contains("<li>first-guest</li>"));
    check_conflicts(&lab);
    let stores = || lab.sh(HOST, "pgrep -ox postgres; pgrep -x redis-server");
    let (first_stores, traffic) =
        (stores(), Traffic::start(&network, ADDRESS, NAME, &pebble.root_file()));

    for version in 1..=updates {
        let output = as_user(&lab, &format!("TITLE=v{version} stead compose up"));
        let words = output.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains("cache unchanged db unchanged web update"), "{output}");
        assert!(output.contains(NAME), "the domain is remembered: {output}");
        let title = format!("v{version}");
        eventually("the update is served", || {
            traffic.counts().titles.contains(&title).then_some(())
        });
        if version == 1 {
            upgrade(&lab);
        }
    }
    pebble.suggest_renewal();
    as_user(&lab, &format!("stead ingress cert renew -if-due {NAME}"));
    eventually("the new certificate is served", || {
        (traffic.counts().certificates.len() > 1).then_some(())
    });
    // The last old instance stops under load too.
    lab.wait_for(HOST, "[ $(pgrep -cx python3) = 1 ]");
    let counts = traffic.finish();
    println!(
        "{updates} updates: {} keep-alive requests, {} on new connections, {} failures",
        counts.kept_alive,
        counts.fresh,
        counts.failures.len()
    );
    assert_eq!(counts.failures, [""; 0]);
    assert!(counts.kept_alive > 10 * updates && counts.fresh > 10 * updates);
    assert_eq!((pebble.orders(), pebble.replacements()), (2, 1));
    assert_eq!(stores(), first_stores, "the database and the cache were not restarted");

    let output = as_user(&lab, "stead compose down; stead var list");
    assert!(
        output.contains("Kept volume guestbook_data") && !output.contains("nomad/"),
        "{output}"
    );
    // The CA refuses the second name, which leaves the first one served.
    let domains = format!("-domain web={NAME} -domain web=blocked.example.com");
    let output = as_user(&lab, &format!("stead compose up {domains} || echo exit $?"));
    println!("{output}");
    assert!(output.contains("blocked.example.com is not served yet: "), "{output}");
    assert!(output.ends_with(&format!("\n\nhttps://{NAME}\nexit 1\n")), "{output}");
    assert!(curl(&lab, &pebble, "").contains("<li>first-guest</li>"));
    assert_eq!(pebble.orders(), 2, "the certificate is reused");
    let data = || lab.sh(HOST, "find /var/lib/stead/host_volumes -maxdepth 2 -name PG_VERSION");
    assert_ne!(data(), "");
    assert!(as_user(&lab, "stead compose down -v").contains("Deleted volume guestbook_data"));
    assert_eq!(data(), "");
}
