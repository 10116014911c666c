//! Pebble, the test CA of Let's Encrypt, with a DNS server, in a network namespace of the test.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use serde_json::{Value, json};
use stead_testkit::lab::{Namespace, eventually};
use tempfile::TempDir;

/// The credentials that [`Pebble::with_resolver`] requires for a new account.
pub(crate) const EXTERNAL_ACCOUNT: (&str, &str) =
    ("stead", "c3RlYWQtdGVzdC1rZXktb2YtdGhpcnR5LXR3by1ieXRlcw");

/// A server process, which is killed on drop.
pub(crate) struct Process(Child);

impl Process {
    /// Starts `command` in `namespace`, with its output in the file `log`.
    pub(crate) fn start(namespace: &Namespace, mut command: Command, log: &Path) -> Self {
        let log = File::create(log).unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log);
        Self(namespace.run(move || command.spawn().unwrap()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Waits until a server in `namespace` accepts connections at `address`.
pub(crate) fn await_listener(namespace: &Namespace, address: String) {
    namespace.run(move || {
        eventually(&format!("{address} listens"), || std::net::TcpStream::connect(&address).ok());
    });
}

/// A running Pebble. It validates on ports 80 and 443.
pub(crate) struct Pebble {
    processes: Vec<Process>,
    namespace: Namespace,
    address: String,
    resolver: String,
    dir: TempDir,
}

impl Pebble {
    /// Starts Pebble and its DNS server on `address`, an IPv4 address of `namespace`. Every name
    /// resolves to `target`. Returns `None` and records a skip if Pebble cannot be installed.
    pub(crate) fn start(namespace: &Namespace, address: &str, target: &str) -> Option<Self> {
        let mut dns = Command::new(stead_testkit::conda_program("pebble-challtestsrv")?);
        let resolver = format!("{address}:8053");
        dns.args(["-dnsserver", &resolver, "-management", &format!("{address}:8055")]);
        dns.args(["-defaultIPv4", target, "-defaultIPv6="]);
        dns.args(["-doh=", "-http01=", "-https01=", "-tlsalpn01="]);
        let mut pebble = Self::launch(namespace, address, &resolver, false)?;
        pebble.processes.push(Process::start(namespace, dns, &pebble.dir.path().join("dns.log")));
        await_listener(namespace, resolver);
        await_listener(namespace, format!("{address}:8055"));
        Some(pebble)
    }

    /// Starts a Pebble that queries the DNS server at `resolver`, and requires
    /// [`EXTERNAL_ACCOUNT`].
    pub(crate) fn with_resolver(
        namespace: &Namespace,
        address: &str,
        resolver: &str,
    ) -> Option<Self> {
        Self::launch(namespace, address, resolver, true)
    }

    fn launch(namespace: &Namespace, address: &str, resolver: &str, binds: bool) -> Option<Self> {
        let mut command = Command::new(stead_testkit::conda_program("pebble")?);
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let listener = rcgen::generate_simple_self_signed([address.to_owned()]).unwrap();
        std::fs::write(path("listener.pem"), listener.cert.pem()).unwrap();
        std::fs::write(path("listener.key"), listener.signing_key.serialize_pem()).unwrap();
        // Pebble panics on an order for a parent of a blocked name, which the DNS tests place.
        let blocked: &[&str] = if binds { &[] } else { &["blocked.example.com"] };
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:14000"),
            "managementListenAddress": format!("{address}:15000"),
            "certificate": path("listener.pem"),
            "privateKey": path("listener.key"),
            "httpPort": 80,
            "tlsPort": 443,
            "keyAlgorithm": "ecdsa",
            "domainBlocklist": blocked,
            "externalAccountBindingRequired": binds,
            "externalAccountMACKeys": {EXTERNAL_ACCOUNT.0: EXTERNAL_ACCOUNT.1},
            "profiles": {"default": {"description": "90 days", "validityPeriod": 7_776_000}},
        }});
        std::fs::write(path("pebble.json"), config.to_string()).unwrap();
        command.arg("-config").arg(path("pebble.json")).args(["-dnsserver", resolver]);
        command.env_clear().env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "0");
        command.env("PEBBLE_AUTHZREUSE", "0");
        let processes = vec![Process::start(namespace, command, &path("pebble.log"))];
        let (address, resolver) = (address.to_owned(), resolver.to_owned());
        await_listener(namespace, format!("{address}:14000"));
        await_listener(namespace, format!("{address}:15000"));
        let pebble = Self { processes, namespace: namespace.clone(), address, resolver, dir };
        std::fs::write(pebble.root_file(), pebble.manage("roots/0", None)).unwrap();
        Some(pebble)
    }

    /// Returns an `ingress` block that selects this CA. It merges with other `ingress` blocks.
    pub(crate) fn agent_config(&self) -> String {
        format!(
            "ingress {{\nacme {{\ndirectory = \"https://{}:14000/dir\"\nca_file = \"{}\"\n\
             resolvers = [\"{}\"]\n}}\n}}\n",
            self.address,
            self.dir.path().join("listener.pem").display(),
            self.resolver,
        )
    }

    /// Returns the PEM file with the root of the issued certificates, for `curl --cacert`.
    pub(crate) fn root_file(&self) -> PathBuf {
        self.dir.path().join("root.pem")
    }

    /// Returns Pebble's output.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("pebble.log")).unwrap()
    }

    /// Returns the number of orders, including failed ones.
    pub(crate) fn orders(&self) -> usize {
        self.log().matches("Added order ").count()
    }

    /// Returns the number of orders that named the certificate that they replace.
    pub(crate) fn replacements(&self) -> usize {
        self.log().matches(" is a replacement of ").count()
    }

    /// Moves the renewal window of every certificate issued so far into the past. An agent
    /// notices when it restarts, or after `stead ingress cert renew -if-due NAME`.
    pub(crate) fn suggest_renewal(&self) {
        let window = json!({"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"});
        let response = json!({"suggestedWindow": window}).to_string();
        for rest in self.log().split("Issued certificate serial ").skip(1) {
            let serial = rest.split(' ').next().unwrap();
            let status = self.manage(&format!("cert-status-by-serial/{serial}"), None);
            let status: Value = serde_json::from_str(&status).unwrap();
            let body = json!({"Certificate": status["Certificate"], "ARIResponse": response});
            self.manage("set-renewal-info/", Some(&body));
        }
    }

    /// Makes `name` resolve to the IPv4 addresses `targets` instead of the default.
    pub(crate) fn resolve(&self, name: &str, targets: &[&str]) {
        let body = json!({"host": name, "addresses": targets});
        for path in ["clear-a", "add-a"] {
            self.curl(&format!("http://{}:8055/{path}", self.address), Some(&body));
        }
    }

    fn manage(&self, path: &str, body: Option<&Value>) -> String {
        self.curl(&format!("https://{}:15000/{path}", self.address), body)
    }

    fn curl(&self, url: &str, body: Option<&Value>) -> String {
        let mut curl = stead_sys::command::command("curl");
        curl.args(["-sSf", url, "--cacert"]).arg(self.dir.path().join("listener.pem"));
        curl.args(body.into_iter().flat_map(|body| ["-d".to_owned(), body.to_string()]));
        let output = self.namespace.run(move || curl.output().unwrap());
        assert!(output.status.success(), "{url}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}
