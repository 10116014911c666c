//! Builds the client of an import's source from the `-from…` flags and the source's own variables.

use std::path::PathBuf;

use stead_sys::text_file;

use crate::client::tls::TlsConfig;
use crate::client::{Client, ClientConfig};
use crate::connection::{basic_auth, is_private, variable};
use crate::exit::Failure;
use crate::{input, output};

stead_sys::text_enum! {
    /// The kind of a source.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(super) enum Kind {
        Nomad = "Nomad",
        Consul = "Consul",
        Vault = "Vault",
    }
    pub(super) fn name;
}

impl Kind {
    /// Returns the name of the source's environment variable for `setting`, such as `TOKEN`.
    pub(super) fn variable(self, setting: &str) -> String {
        match (self, setting) {
            (Self::Consul, "ADDR" | "TOKEN") => format!("CONSUL_HTTP_{setting}"),
            _ => format!("{}_{setting}", self.name().to_uppercase()),
        }
    }

    fn env(self, setting: &str) -> Option<String> {
        variable(&self.variable(setting))
    }

    /// Returns whether the source's variable for `setting` is true or false, if it is set.
    fn switch(self, setting: &str) -> Option<bool> {
        self.env(setting).map(|value| matches!(&*value.to_lowercase(), "1" | "t" | "true"))
    }

    /// Returns the URL of an address that may lack its scheme, or the default URL.
    fn url(self, address: Option<&str>) -> String {
        let (default, is_https) = match self {
            Self::Nomad => ("127.0.0.1:4646", false),
            Self::Consul => ("127.0.0.1:8500", self.switch("HTTP_SSL") == Some(true)),
            Self::Vault => ("127.0.0.1:8200", true),
        };
        let address = address.unwrap_or(default).trim_end_matches('/');
        if address.contains("://") {
            return address.to_owned();
        }
        format!("{}://{address}", if is_https { "https" } else { "http" })
    }
}

/// Flags that select the source
#[derive(Debug, clap::Args)]
pub(super) struct SourceArgs {
    /// Address of the source [default: `NOMAD_ADDR`, `CONSUL_HTTP_ADDR` or `VAULT_ADDR`, else its
    /// usual port on this host]
    #[arg(long, value_name = "ADDR")]
    from: Option<String>,
    /// File with the source's token, or `-` for stdin [default: `NOMAD_TOKEN`, `CONSUL_HTTP_TOKEN`
    /// or `VAULT_TOKEN`]
    #[arg(long, value_name = "FILE")]
    from_token_file: Option<String>,
    /// PEM file of the CA that signed the source's certificate
    #[arg(long, value_name = "FILE")]
    from_ca_cert: Option<PathBuf>,
    /// PEM file of the client certificate for the source
    #[arg(long, value_name = "FILE", requires = "from_client_key")]
    from_client_cert: Option<PathBuf>,
    /// PEM file of that certificate's private key
    #[arg(long, value_name = "FILE", requires = "from_client_cert")]
    from_client_key: Option<PathBuf>,
    /// Name to verify in the source's certificate
    #[arg(long, value_name = "NAME")]
    from_tls_server_name: Option<String>,
    /// Do not verify the source's certificate (insecure)
    #[arg(long)]
    from_tls_skip_verify: bool,
}

impl SourceArgs {
    pub(super) fn client(&self, kind: Kind) -> Result<Client, Failure> {
        let usual = kind.url(kind.env("ADDR").as_deref());
        let address =
            self.from.as_deref().map_or_else(|| usual.clone(), |from| kind.url(Some(from)));
        if address.contains('@') {
            let text = "invalid source address: expected no user or password in it";
            return Err(Failure::new(text).hint("put the token in the file of -from-token-file"));
        }
        // stead reads `NOMAD_ADDR` too, so the credentials beside it may be stead's.
        let is_usual = kind != Kind::Nomad || address == usual;
        let token = match &self.from_token_file {
            Some(path) => input::text(path)?,
            None if is_usual => usual_token(kind)?,
            None => {
                if kind.env("TOKEN").is_some() {
                    output::note(format!(
                        "warning: NOMAD_TOKEN is for {usual}, so it is not sent to {address}\n\
                         hint: set NOMAD_ADDR instead of -from, or pass -from-token-file"
                    ));
                }
                String::new()
            }
        };
        if !is_private(&address) {
            output::note(format!(
                "warning: the token and the data of {address} are sent unencrypted\n\
                 hint: run this command on its host, or use HTTPS or an `ssh -L` tunnel"
            ));
        }
        let config = ClientConfig { address, tls: self.tls(kind), ..ClientConfig::default() };
        let proxy_user = kind.env("HTTP_AUTH").filter(|_| is_usual);
        let namespace = kind.env("NAMESPACE").filter(|_| kind == Kind::Vault);
        Ok(Client::new(config)
            .with_header(format!("X-{}-Token", kind.name()), token.trim().to_owned())
            .with_header("X-Vault-Namespace", namespace.unwrap_or_default())
            .with_header("Authorization", basic_auth(proxy_user)))
    }

    fn tls(&self, kind: Kind) -> TlsConfig {
        let file = |flag: Option<&PathBuf>, setting: &str| {
            flag.cloned().or_else(|| kind.env(setting).map(PathBuf::from))
        };
        let server_name = self.from_tls_server_name.clone().or_else(|| kind.env("TLS_SERVER_NAME"));
        TlsConfig {
            ca_cert: file(self.from_ca_cert.as_ref(), "CACERT"),
            client: file(self.from_client_cert.as_ref(), "CLIENT_CERT")
                .zip(file(self.from_client_key.as_ref(), "CLIENT_KEY")),
            server_name: server_name.unwrap_or_default(),
            skip_verify: self.from_tls_skip_verify
                || kind.switch("SKIP_VERIFY") == Some(true)
                || kind.switch("HTTP_SSL_VERIFY") == Some(false),
        }
    }
}

/// Returns the token that the source's own CLI would use.
fn usual_token(kind: Kind) -> Result<String, Failure> {
    if let Some(path) = kind.env("HTTP_TOKEN_FILE").filter(|_| kind == Kind::Consul) {
        return input::text(&path);
    }
    let stored = || {
        let home = variable("HOME").filter(|_| kind == Kind::Vault)?;
        text_file::read(format!("{home}/.vault-token")).ok()
    };
    Ok(kind.env("TOKEN").or_else(stored).unwrap_or_default())
}
