//! The released constructors of [`Network`].

use stead_sys::tasks::CancellationToken;

use crate::undeclared::HostTasks;
use crate::{Exposure, Network, NetworkConfig, NetworkError, NetworkPlan, Restored, Startup};

impl Network {
    /// Like [`Self::start`], with only the plans.
    pub async fn open(
        config: NetworkConfig,
        plans: Vec<NetworkPlan>,
        stop: &CancellationToken,
    ) -> Result<(Self, Restored), NetworkError> {
        Self::start(config, Startup { plans, ..Startup::default() }, stop).await
    }

    /// Like [`Self::open`], and restricts who reaches the ports.
    pub async fn open_with(
        config: NetworkConfig,
        plans: Vec<NetworkPlan>,
        exposure: Exposure,
        stop: &CancellationToken,
    ) -> Result<(Self, Restored), NetworkError> {
        Self::start(config, Startup { plans, exposure, ..Startup::default() }, stop).await
    }

    /// Like [`Self::open_with`], and continues [`Self::filter_undeclared`] for recovered `tasks`.
    pub async fn open_with_host_tasks(
        config: NetworkConfig,
        plans: Vec<NetworkPlan>,
        exposure: Exposure,
        tasks: HostTasks,
        stop: &CancellationToken,
    ) -> Result<(Self, Restored), NetworkError> {
        Self::start(config, Startup { plans, exposure, host_tasks: tasks }, stop).await
    }
}
