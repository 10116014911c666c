//! The `operator scheduler get-config` and `set-config` commands.

use stead_api_client::v1;
use stead_view::{SchedulerConfig, SchedulerConfigResponse};

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, pairs};
use crate::output_format::OutputFormat;
use crate::request::failed;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    GetConfig(GetArgs),
    SetConfig(SetArgs),
}

/// Show the scheduler configuration
#[derive(Debug, clap::Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    format: OutputFormat,
}

/// Change the scheduler configuration
///
/// Settings without a flag keep their values.
#[derive(Debug, clap::Args)]
pub(crate) struct SetArgs {
    /// Update only if the configuration's modify index equals this value
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Placement algorithm: binpack fills nodes one at a time, and spread balances across nodes
    #[arg(long, value_name = "binpack|spread")]
    scheduler_algorithm: Option<String>,
    /// Allow tasks to exceed their reserved memory, up to `memory_max`
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    memory_oversubscription: Option<bool>,
    /// Reject job submission, dispatch and scaling, except with a management token
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    reject_job_registration: Option<bool>,
    /// Pause the eval broker, which stops all scheduling
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    pause_eval_broker: Option<bool>,
    /// Stored for Nomad compatibility; the scheduler always checks all nodes
    #[arg(long, value_name = "COUNT")]
    node_limit_for_feasibility_checks: Option<u64>,
    /// Allow batch jobs to preempt lower-priority allocations
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    preempt_batch_scheduler: Option<bool>,
    /// Allow service jobs to preempt lower-priority allocations
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    preempt_service_scheduler: Option<bool>,
    /// Allow sysbatch jobs to preempt lower-priority allocations
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    preempt_sysbatch_scheduler: Option<bool>,
    /// Allow system jobs to preempt lower-priority allocations
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    preempt_system_scheduler: Option<bool>,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    let context = "Error querying scheduler configuration";
    let response = match &command {
        Command::GetConfig(_) => v1::scheduler().json().send(&client).await,
        Command::SetConfig(_) => client.newest(v1::scheduler()).await,
    };
    let response = response.map_err(failed(context))?;
    match command {
        Command::GetConfig(args) => {
            args.format.print(response, |response: SchedulerConfigResponse| {
                detail(&response.scheduler_config)
            })
        }
        Command::SetConfig(args) => {
            // Edit the server's JSON, so that settings unknown to this version are preserved.
            let mut config = response["SchedulerConfig"].clone();
            if let Some(algorithm) = &args.scheduler_algorithm {
                config["SchedulerAlgorithm"] = algorithm.as_str().into();
            }
            if let Some(limit) = args.node_limit_for_feasibility_checks {
                config["NodeLimitForFeasibilityChecks"] = limit.into();
            }
            for (field, value) in [
                ("MemoryOversubscriptionEnabled", args.memory_oversubscription),
                ("RejectJobRegistration", args.reject_job_registration),
                ("PauseEvalBroker", args.pause_eval_broker),
            ] {
                if let Some(value) = value {
                    config[field] = value.into();
                }
            }
            for (field, value) in [
                ("BatchSchedulerEnabled", args.preempt_batch_scheduler),
                ("ServiceSchedulerEnabled", args.preempt_service_scheduler),
                ("SysBatchSchedulerEnabled", args.preempt_sysbatch_scheduler),
                ("SystemSchedulerEnabled", args.preempt_system_scheduler),
            ] {
                if let Some(value) = value {
                    config["PreemptionConfig"][field] = value.into();
                }
            }
            let index = args.check_index.map(|index| index.to_string());
            let query: Vec<(&str, &str)> = index.iter().map(|i| ("cas", i.as_str())).collect();
            let context = "Error setting scheduler configuration";
            let result =
                client.call(v1::set_scheduler().query(&query).body(&config), context).await?;
            if !result.updated {
                let text =
                    "Scheduler configuration could not be atomically updated, please try again";
                return Err(Failure::new(text));
            }
            output::line("Scheduler configuration updated!");
            if config == response["SchedulerConfig"] {
                output::note("No setting has changed");
                output::note("hint: `stead operator scheduler get-config` shows the settings");
            }
            Ok(0)
        }
    }
}

fn detail(config: &SchedulerConfig) -> String {
    let preemption = &config.preemption_config;
    pairs(&[
        ("Scheduler Algorithm", config.scheduler_algorithm.clone()),
        ("Memory Oversubscription", config.memory_oversubscription_enabled.to_string()),
        ("Reject Job Registration", config.reject_job_registration.to_string()),
        ("Pause Eval Broker", config.pause_eval_broker.to_string()),
        ("Preemption System Scheduler", preemption.system_scheduler_enabled.to_string()),
        ("Preemption Service Scheduler", preemption.service_scheduler_enabled.to_string()),
        ("Preemption Batch Scheduler", preemption.batch_scheduler_enabled.to_string()),
        ("Preemption SysBatch Scheduler", preemption.sys_batch_scheduler_enabled.to_string()),
        ("Node Limit For Feasibility Checks", config.node_limit_for_feasibility_checks.to_string()),
        ("Modify Index", config.modify_index.to_string()),
    ])
}
