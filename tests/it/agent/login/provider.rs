//! Runs the OIDC provider in `tests/oidc-provider`, and acts as the user's browser.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use serde_json::{Value, json};
use stead_testkit::{require_program, skip};

use super::{Agent, merged};

pub(super) const REDIRECT_URI: &str = "http://localhost:4649/oidc/callback";

pub(super) fn source(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/oidc-provider").join(file)
}

/// Installs the provider's packages unless they are current. Returns the path of its script.
fn install() -> Result<PathBuf, String> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("oidc-provider");
    fs::create_dir_all(&dir).unwrap();
    for file in ["package.json", "package-lock.json", "provider.mjs"] {
        fs::copy(source(file), dir.join(file)).unwrap();
    }
    let (lock, installed) = (fs::read(source("package-lock.json")).unwrap(), dir.join("installed"));
    if !fs::read(&installed).is_ok_and(|installed| installed == lock) {
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefer-offline"]);
        let output = npm.current_dir(&dir).output().unwrap();
        if !output.status.success() {
            let cause = String::from_utf8_lossy(&output.stderr);
            return Err(format!("needs the npm packages of tests/oidc-provider: {}", cause.trim()));
        }
        fs::write(installed, lock).unwrap();
    }
    Ok(dir.join("provider.mjs"))
}

/// Returns the provider's script. Records a skip and returns `None` if it cannot run here.
pub(crate) fn script() -> Option<&'static Path> {
    static SCRIPT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let installed = require_program("npm").then(|| SCRIPT.get_or_init(install))?;
    installed.as_deref().inspect_err(|reason| skip(reason)).ok()
}

/// A provider that serves HTTPS with a self-signed certificate. Dropping it stops the process.
pub(super) struct Provider {
    child: Child,
    issuer: String,
    certificate: PathBuf,
}

impl Provider {
    /// Starts the provider on the host of `agent`.
    pub(super) fn start(script: &Path, agent: &Agent) -> Self {
        let signed = rcgen::generate_simple_self_signed([agent.address.clone()]).unwrap();
        let (certificate, key) = (agent.dir.join("provider.pem"), agent.dir.join("provider.key"));
        fs::write(&certificate, signed.cert.pem()).unwrap();
        fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
        let mut node = Command::new("node");
        node.arg(script).args(["--host", &agent.address, REDIRECT_URI]);
        node.arg("--cert").arg(&certificate).arg("--key").arg(key);
        node.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let child = agent.on(|| node.spawn()).unwrap();
        let mut provider = Self { child, issuer: String::new(), certificate };
        let mut lines = BufReader::new(provider.child.stdout.as_mut().unwrap()).lines();
        provider.issuer = lines.next().expect("the provider prints its URL").unwrap();
        provider
    }

    /// Returns the `Config` of an auth method for the client `stead`, with `changes`.
    pub(super) fn config(&self, changes: &Value) -> Value {
        let config = json!({
            "OIDCDiscoveryURL": self.issuer,
            "DiscoveryCaPem": [fs::read_to_string(&self.certificate).unwrap()],
            "OIDCClientID": "stead",
            "OIDCClientSecret": "stead-secret",
            "OIDCEnablePKCE": true,
            "OIDCScopes": ["groups"],
            "AllowedRedirectURIs": [REDIRECT_URI],
        });
        merged(&config, changes)
    }

    /// Opens `url` from the host of `agent` and logs in as `user`. Returns the callback's parameters
    /// as fields of a `complete-auth` request.
    pub(super) fn log_in(&self, agent: &Agent, url: &str, user: &str) -> Value {
        let mut curl = Command::new("curl");
        // The third redirect, after the login page and its continuation, leads to the callback.
        curl.args(["-s", "--noproxy", "*", "-m", "30", "-b", "", "-L", "--max-redirs", "2"]);
        curl.args(["-o", "/dev/null", "-w", "%{redirect_url}", "--cacert"]).arg(&self.certificate);
        curl.arg(format!("{url}&login_hint={user}"));
        let callback = String::from_utf8(agent.on(|| curl.output().unwrap()).stdout).unwrap();
        let query = callback.strip_prefix(REDIRECT_URI).expect("the provider redirects back");
        let parameter = |name: &str| {
            let mut pairs = query.split(['?', '&']).filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| *key == name).expect(query);
            value.replace("%3A", ":").replace("%2F", "/")
        };
        json!({ "Code": parameter("code"), "State": parameter("state"), "Iss": parameter("iss") })
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.child.kill().unwrap_or_default();
        self.child.wait().unwrap();
    }
}
