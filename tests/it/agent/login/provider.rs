//! Runs the OIDC provider in `tests/oidc-provider`, and acts as the user's browser.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::Agent;
use stead_testkit::prebuilt;

use super::merged;

pub(super) const REDIRECT_URI: &str = "http://localhost:4649/oidc/callback";

pub(super) fn source(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/oidc-provider").join(file)
}

/// Returns the provider's script. Records a skip and returns `None` if it cannot run here.
pub(crate) fn script() -> Option<PathBuf> {
    Some(prebuilt("oidc-provider")?.join("provider.mjs"))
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
        let signed = rcgen::generate_simple_self_signed([agent.ip.clone()]).unwrap();
        let (certificate, key) =
            (agent.dir().join("provider.pem"), agent.dir().join("provider.key"));
        fs::write(&certificate, signed.cert.pem()).unwrap();
        fs::write(&key, signed.signing_key.serialize_pem()).unwrap();
        let mut node = Command::new("node");
        node.arg(script).args(["--host", &agent.ip, REDIRECT_URI]);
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
