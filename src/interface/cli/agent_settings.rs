//! The agent's `-consul-*` and `-vault-*` flags. Each sets the setting of the same name.
//! Pure: no I/O, clock or randomness.

use clap::{Arg, ArgMatches, Command};
use serde_json::Value;

/// Flags that take text, separated by spaces.
const TEXTS: &str = "consul-address consul-auth consul-ca-file consul-cert-file \
    consul-client-http-check-name consul-client-service-name consul-key-file \
    consul-server-http-check-name consul-server-rpc-check-name consul-server-serf-check-name \
    consul-server-service-name consul-token vault-address vault-ca-file vault-ca-path \
    vault-cert-file vault-create-from-role vault-jwt-auth-backend-path vault-key-file \
    vault-namespace vault-tls-server-name vault-token";
/// Switches, which accept `=false`.
const SWITCHES: &str = "consul-auto-advertise consul-checks-use-advertise consul-client-auto-join \
    consul-server-auto-join consul-ssl consul-verify-ssl vault-allow-unauthenticated vault-enabled \
    vault-tls-skip-verify";

/// The settings that were given, as a configuration file in JSON.
#[derive(Debug, Default)]
pub(super) struct SettingFlags(pub Option<String>);

fn names() -> impl Iterator<Item = &'static str> {
    TEXTS.split(' ').chain(SWITCHES.split(' '))
}

impl clap::Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(names().map(|name| {
            let flag = Arg::new(name).long(name).value_name("VALUE");
            let flag = flag.help("Value of the agent setting of the same name");
            match name {
                "consul-address" => flag.value_name("ADDR").help(
                    "Address of a Consul agent; Nomad's other -consul-* flags are accepted too",
                ),
                "vault-address" => flag.value_name("URL").help(
                    "Address of a Vault server; Nomad's other -vault-* flags are accepted too",
                ),
                _ if SWITCHES.split(' ').any(|switch| switch == name) => flag
                    .hide(true)
                    .num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true"),
                _ => flag.hide(true),
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut file = Value::Null;
        for name in names() {
            if let (Some(value), Some((block, key))) =
                (matches.get_one::<String>(name), name.split_once('-'))
            {
                file[block][key.replace('-', "_")] = value.as_str().into();
            }
        }
        Ok(Self((!file.is_null()).then(|| file.to_string())))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_become_settings() {
        let command = SettingFlags::augment_args(Command::new("agent"));
        let line = "agent -vault-enabled -vault-ca-file a.pem -consul-verify-ssl=false";
        let args = crate::flags::rewrite(line.split(' ').map(str::to_owned), &command);
        let flags = SettingFlags::from_arg_matches(&command.get_matches_from(args)).unwrap();
        let expected = json!({
            "consul": { "verify_ssl": "false" },
            "vault": { "ca_file": "a.pem", "enabled": "true" },
        });
        assert_eq!(serde_json::from_str::<Value>(&flags.0.unwrap()).unwrap(), expected);
    }
}
