//! Builds the cloud-init user data with which a new server joins the cluster.
//! Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use stead_sys::escape::ShellQuoted;

use super::{Agent, Binary, Template};

/// The API's limit.
pub(super) const MAX_USER_DATA_BYTES: usize = 32 << 10;
/// cloud-init runs scripts in the order of their names. This one follows `part-001` and `runcmd`,
/// which may install the binary.
const SCRIPT_NAME: &str = "zz-stead-join";

/// The credentials of a new node.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a token")]
pub struct Join<'a> {
    /// RPC address of a server.
    pub address: &'a str,
    pub token: &'a str,
    pub region: &'a str,
}

/// Returns the operator's user data and the script that joins the cluster, as one document.
pub fn user_data(
    template: &Template,
    name: &str,
    join: Option<Join<'_>>,
) -> Result<String, String> {
    let own = template.user_data.as_str();
    let script = template.agent.as_ref().zip(join).map(|(agent, join)| script(agent, name, join));
    let text = match script {
        None => own.to_owned(),
        Some(script) if own.trim().is_empty() => script,
        Some(script) => multipart(own, &script),
    };
    if text.len() > MAX_USER_DATA_BYTES {
        return Err(format!(
            "the user data has {} bytes with the join script, and the limit is \
             {MAX_USER_DATA_BYTES}; hint: shorten hcloud_user_data",
            text.len()
        ));
    }
    Ok(text)
}

fn script(agent: &Agent, name: &str, join: Join<'_>) -> String {
    let mut config = json!({"name": name, "region": join.region, "client": {}});
    if let Some(datacenter) = &agent.datacenter {
        config["datacenter"] = json!(datacenter);
    }
    for (key, value) in [("node_class", &agent.node_class), ("node_pool", &agent.node_pool)] {
        if let Some(value) = value {
            config["client"][key] = json!(value);
        }
    }
    let install = agent.binary.as_ref().map_or_else(|| "stead=stead\n".to_owned(), download);
    format!(
        "#!/bin/sh\n\
         set -eu\n\
         PATH=$PATH:/usr/local/bin\n\
         {install}\
         mkdir -p /etc/stead\n\
         printf '%s\\n' {} >/etc/stead/autoscaler.json\n\
         STEAD_JOIN_TOKEN={} \"$stead\" setup -yes -join {}\n",
        ShellQuoted(&config.to_string()),
        ShellQuoted(join.token),
        ShellQuoted(agent.join_address.as_deref().unwrap_or(join.address)),
    )
}

/// The loop waits for the network, which may come up after the script has started.
fn download(binary: &Binary) -> String {
    format!(
        "stead=$(mktemp -p /usr/local/bin stead.XXXXXX)\n\
         trap 'rm -f \"$stead\"' EXIT\n\
         for _ in $(seq 30); do curl -fsSL -o \"$stead\" {} && break; sleep 5; done\n\
         echo {}\"  $stead\" | sha256sum -c -\n\
         chmod 755 \"$stead\"\n",
        ShellQuoted(&binary.url),
        ShellQuoted(&binary.sha256),
    )
}

/// Returns a MIME document with both parts.
fn multipart(own: &str, script: &str) -> String {
    let start = own.get(..13).unwrap_or_default().to_ascii_lowercase();
    let own = if matches!(start.as_str(), "content-type:" | "mime-version:") {
        own.to_owned()
    } else {
        // For this type, cloud-init detects the format from the first line.
        part("Content-Type: text/plain; charset=utf-8", own)
    };
    let headers = format!(
        "Content-Type: text/x-shellscript; charset=utf-8\n\
         Content-Disposition: attachment; filename=\"{SCRIPT_NAME}\""
    );
    let script = part(&headers, script);
    let mut number = 0_u32;
    let boundary = loop {
        let boundary = format!("stead-part-{number}");
        if !own.contains(&boundary) && !script.contains(&boundary) {
            break boundary;
        }
        number += 1;
    };
    format!(
        "Content-Type: multipart/mixed; boundary=\"{boundary}\"\nMIME-Version: 1.0\n\n\
         --{boundary}\n{own}\n--{boundary}\n{script}\n--{boundary}--\n"
    )
}

/// cloud-init corrupts other characters than ASCII in a part that is not encoded.
fn part(headers: &str, body: &str) -> String {
    if body.is_ascii() {
        format!("{headers}\n\n{body}")
    } else {
        format!("{headers}\nContent-Transfer-Encoding: base64\n\n{}", STANDARD.encode(body))
    }
}
