//! The `agent` command.

use std::path::PathBuf;

use stead_config::Options;

use super::agent_settings::SettingFlags;
use super::connection::Connection;
use super::exit::Outcome;
use super::host::Host;

/// Run an agent (server and client by default)
///
/// Without configuration, the agent listens on the loopback interface and stores its data in
/// /var/lib/stead. Flags override configuration files.
#[derive(Debug, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct Args {
    /// Configuration file or directory; repeatable, and later files override earlier ones
    #[arg(long, value_name = "PATH")]
    config: Vec<PathBuf>,
    /// Run in development mode: temporary state, debug logging and no ACLs
    #[arg(long)]
    dev: bool,
    /// Enable the server role
    #[arg(long)]
    server: bool,
    /// Enable the client role
    #[arg(long)]
    client: bool,
    /// Directory for the agent's state [default: /var/lib/stead]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory for allocation data [default: `alloc` in the data directory]
    #[arg(long, value_name = "DIR")]
    alloc_dir: Option<PathBuf>,
    /// Directory for client state [default: `client` in the data directory]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// IP address to listen on
    #[arg(long, value_name = "ADDR")]
    bind: Option<String>,
    /// Node name [default: the hostname]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Datacenter of the node [default: dc1]
    #[arg(long, value_name = "NAME")]
    dc: Option<String>,
    /// Node class, for use in job constraints
    #[arg(long, value_name = "NAME")]
    node_class: Option<String>,
    /// Node pool to register in [default: default]
    #[arg(long, value_name = "NAME")]
    node_pool: Option<String>,
    /// Node metadata; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Network interface whose address is advertised for allocation ports
    #[arg(long, value_name = "NAME")]
    network_interface: Option<String>,
    /// Server addresses for a client to connect to, comma-separated
    #[arg(long, value_name = "ADDR,…")]
    servers: Vec<String>,
    /// Server addresses of the cluster to join as a server, a client or both, comma-separated
    #[arg(long, alias = "retry-join", value_name = "ADDR,…")]
    join: Vec<String>,
    /// Token from `stead operator join-token`; only needed for the first join
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    join_token: Option<String>,
    /// Number of servers to wait for before bootstrapping the cluster
    #[arg(long, value_name = "COUNT")]
    bootstrap_expect: Option<u64>,
    /// Enforce ACLs: reject requests without a valid token [default: on, except with -dev]
    #[arg(long)]
    acl_enabled: bool,
    /// Stop all tasks on this node and exit; jobs run again when the agent next starts
    #[arg(long)]
    end_tasks: bool,
    /// Log level: trace, debug, info, warn, error or off [default: info, or debug with -dev]
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Write logs as JSON
    #[arg(long)]
    log_json: bool,
    #[command(flatten)]
    settings: SettingFlags,
    /// Print the version and exit
    #[arg(long)]
    version: bool,
}

pub(super) fn run(args: Args, connection: &Connection, host: &Host) -> Outcome {
    if args.version {
        super::print_version();
        return Ok(0);
    }
    let options = Options {
        config: args.config,
        dev: args.dev,
        server: args.server,
        client: args.client,
        data_dir: args.data_dir,
        alloc_dir: args.alloc_dir,
        state_dir: args.state_dir,
        bind: args.bind,
        region: connection.region(),
        node: args.node,
        datacenter: args.dc,
        node_class: args.node_class,
        node_pool: args.node_pool,
        meta: args.meta,
        network_interface: args.network_interface,
        servers: args.servers.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect(),
        join: args.join.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect(),
        join_token: args.join_token,
        bootstrap_expect: args.bootstrap_expect,
        acl_enabled: args.acl_enabled,
        end_tasks: args.end_tasks,
        log_level: args.log_level,
        log_json: args.log_json,
    };
    (host.run_agent)(&options, args.settings.0)?;
    Ok(0)
}
