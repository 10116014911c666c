//! A real Vault server in development mode, in a network namespace of the test.

use std::fs::File;
use std::process::{Child, Stdio};

use serde_json::{Value, json};
use stead_sys::command::command;
use stead_testkit::lab::{Namespace, eventually};
use tempfile::TempDir;

/// Address of the server inside its namespace.
pub(crate) const ADDRESS: &str = "http://127.0.0.1:8200";
/// The root token.
pub(crate) const ROOT_TOKEN: &str = "root";

/// An unsealed server with a KV v2 mount at `secret`. Dropping it stops the server.
pub(crate) struct Vault {
    namespace: Namespace,
    child: Child,
    dir: TempDir,
    unseal_key: String,
}

impl Vault {
    /// Starts the server in `namespace`. Returns `None`, and
    /// records a skip, if Vault cannot be installed.
    pub(crate) fn start(namespace: &Namespace) -> Option<Self> {
        let program = stead_testkit::conda_program("vault")?;
        let dir = tempfile::tempdir().unwrap();
        let (home, log) = (dir.path().to_owned(), File::create(dir.path().join("log")).unwrap());
        let child = namespace.run(move || {
            command(program)
                .args(["server", "-dev", "-dev-no-store-token"])
                .args([format!("-dev-root-token-id={ROOT_TOKEN}")])
                .args(["-dev-listen-address=127.0.0.1:8200"])
                .env("HOME", home)
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap()
        });
        let mut vault =
            Self { namespace: namespace.clone(), child, dir, unseal_key: String::new() };
        vault.unseal_key = eventually("Vault has started", || {
            let log = std::fs::read_to_string(vault.dir.path().join("log")).unwrap();
            assert!(vault.child.try_wait().unwrap().is_none(), "Vault exited:\n{log}");
            let (key, _) = log.split_once("Unseal Key: ")?.1.split_once('\n')?;
            Some(key.trim().to_owned())
        });
        // A new KV v2 mount rejects requests until it has set itself up.
        eventually("the KV mount is ready", || {
            (vault.request("GET", "secret/config", &Value::Null).0 == 200).then_some(())
        });
        Some(vault)
    }

    /// Sends a request with the root token to `path` below `/v1`. Returns the status and the body.
    pub(crate) fn request(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let mut curl = command("curl");
        curl.args(["-s", "--noproxy", "*", "-w", "%{http_code}", "-X", method, "-H"])
            .args([format!("X-Vault-Token: {ROOT_TOKEN}"), format!("{ADDRESS}/v1/{path}")]);
        if !body.is_null() {
            curl.args(["--data-raw", &body.to_string()]);
        }
        let output = self.namespace.run(move || curl.output().unwrap());
        let text = String::from_utf8(output.stdout).unwrap();
        let (body, status) = text.split_at(text.len() - 3);
        (status.parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
    }

    /// Writes to `path`, asserts success, and returns the body of the response.
    pub(crate) fn put(&self, path: &str, body: &Value) -> Value {
        let (status, response) = self.request("PUT", path, body);
        assert!((200..300).contains(&status), "PUT {path}: {status} {response}");
        response
    }

    /// Enables the JWT auth method `jwt-nomad` for the agent at `agent_url`, with the default role
    /// `nomad-workloads`.
    pub(crate) fn trust(&self, agent_url: &str) {
        self.put("sys/auth/jwt-nomad", &json!({ "type": "jwt" }));
        let jwks_url = format!("{agent_url}/.well-known/jwks.json");
        let config = json!({ "jwks_url": jwks_url, "default_role": "nomad-workloads" });
        self.put("auth/jwt-nomad/config", &config);
    }

    /// Creates a role as `nomad setup vault` does. `period` is the lifetime of its tokens.
    pub(crate) fn role(&self, name: &str, policies: &[&str], period: &str) {
        let role = json!({
            "role_type": "jwt",
            "bound_audiences": ["vault.io"],
            "user_claim": "/nomad_job_id",
            "user_claim_json_pointer": true,
            "claim_mappings": { "nomad_namespace": "nomad_namespace", "nomad_job_id": "nomad_job_id" },
            "token_type": "service",
            "token_policies": policies,
            "token_period": period,
        });
        self.put(&format!("auth/jwt-nomad/role/{name}"), &role);
    }

    /// Creates a policy from its HCL source.
    pub(crate) fn policy(&self, name: &str, rules: &str) {
        self.put(&format!("sys/policies/acl/{name}"), &json!({ "policy": rules }));
    }

    pub(crate) fn seal(&self) {
        self.put("sys/seal", &Value::Null);
    }

    pub(crate) fn unseal(&self) {
        self.put("sys/unseal", &json!({ "key": self.unseal_key }));
    }
}

impl Drop for Vault {
    fn drop(&mut self) {
        // An error means that the server has exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
