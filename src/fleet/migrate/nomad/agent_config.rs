//! Names the settings of Nomad's agent that the generated configuration lacks. Their values can be
//! secret, and are not shown.

use serde_json::Value;
use stead_api_client::v1;
use stead_sys::escape::Comment;

use crate::api::{Reader, Result, decode};

stead_api_client::views! { "PascalCase"
    struct Agent { config: Value }
    struct Config { region: String, plugins: Vec<Plugin> }
    struct Plugin { name: String }
}

/// The settings that are empty by default: a JSON pointer into the agent's `config`, and the name.
const SETTINGS: [(&str, &str); 15] = [
    ("/Client/BridgeNetworkHairpinMode", "client.bridge_network_hairpin_mode"),
    ("/Client/BridgeNetworkName", "client.bridge_network_name"),
    ("/Client/BridgeNetworkSubnet", "client.bridge_network_subnet"),
    ("/Client/BridgeNetworkSubnetIPv6", "client.bridge_network_subnet_ipv6"),
    ("/Client/ChrootEnv", "client.chroot_env"),
    ("/Client/CpuCompute", "client.cpu_total_compute"),
    ("/Client/Drain", "client.drain_on_shutdown"),
    ("/Client/HostVolumesDir", "client.host_volumes_dir"),
    ("/Client/MemoryMB", "client.memory_total_mb"),
    ("/Client/NetworkInterface", "client.network_interface"),
    ("/Client/Options", "client.options"),
    ("/Client/Reserved/Cores", "client.reserved.cores"),
    ("/HTTPAPIResponseHeaders", "http_api_response_headers"),
    ("/TLSConfig/EnableHTTP", "tls"),
    ("/Telemetry/PrometheusMetrics", "telemetry"),
];

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(_) => *value != 0,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

/// Returns the comments that end the configuration.
pub(super) async fn remarks(nomad: Reader<'_>) -> Result<String> {
    let Agent { config } = nomad.find(v1::agent().read_as()).await?;
    let set = SETTINGS.iter().filter(|(pointer, _)| config.pointer(pointer).is_some_and(is_set));
    let mut names: Vec<String> = set.map(|(_, name)| (*name).to_owned()).collect();
    let Config { region, plugins } = decode(config)?;
    names.extend(plugins.iter().map(|it| format!("plugin {:?}", it.name)));
    names.extend((!matches!(&*region, "" | "global")).then(|| format!("region {region:?}")));
    let mut lines = vec![
        "\n# No other settings are copied. Compare this with the files of Nomad's agents."
            .to_owned(),
    ];
    lines.extend(names.iter().map(|name| Comment(&format!("Nomad sets {name}")).to_string()));
    Ok(lines.join("\n") + "\n")
}
