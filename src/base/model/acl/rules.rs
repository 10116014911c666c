//! The policy language: capabilities, rules and the expansion of `policy` shorthands.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::go_json;

/// Defines an enum whose variants are keywords of the policy language.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name { $(#[serde(rename = $word)] $variant,)* }

        impl $name {
            /// All variants.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the keyword.
            pub fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }

            /// Parses a keyword.
            pub fn named(word: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.word() == word)
            }
        }
    };
}

words! {
    /// A namespace capability.
    Capability {
        Deny = "deny",
        ListJobs = "list-jobs",
        ParseJob = "parse-job",
        ReadJob = "read-job",
        SubmitJob = "submit-job",
        DispatchJob = "dispatch-job",
        ReadLogs = "read-logs",
        ReadFs = "read-fs",
        AllocExec = "alloc-exec",
        AllocNodeExec = "alloc-node-exec",
        AllocLifecycle = "alloc-lifecycle",
        CsiRegisterPlugin = "csi-register-plugin",
        CsiWriteVolume = "csi-write-volume",
        CsiReadVolume = "csi-read-volume",
        CsiListVolume = "csi-list-volume",
        CsiMountVolume = "csi-mount-volume",
        ListScalingPolicies = "list-scaling-policies",
        ReadScalingPolicy = "read-scaling-policy",
        ReadJobScaling = "read-job-scaling",
        ScaleJob = "scale-job",
        SubmitRecommendation = "submit-recommendation",
        SentinelOverride = "sentinel-override",
        HostVolumeCreate = "host-volume-create",
        HostVolumeRegister = "host-volume-register",
        HostVolumeRead = "host-volume-read",
        HostVolumeDelete = "host-volume-delete",
        HostVolumeWrite = "host-volume-write",
        RegisterJob = "register-job",
        RevertJob = "revert-job",
        DeregisterJob = "deregister-job",
        PurgeJob = "purge-job",
        EvaluateJob = "evaluate-job",
        PlanJob = "plan-job",
        TagJobVersion = "tag-job-version",
        StableJob = "stable-job",
        FailDeployment = "fail-deployment",
        PauseDeployment = "pause-deployment",
        PromoteDeployment = "promote-deployment",
        UnblockDeployment = "unblock-deployment",
        CancelDeployment = "cancel-deployment",
        SetAllocHealthDeployment = "set-alloc-health-deployment",
        GcAllocation = "gc-allocation",
        PauseAllocation = "pause-allocation",
        ForcePeriodicJob = "force-periodic-job",
        DeleteServiceRegistration = "delete-service-registration",
    }
}

words! {
    /// A variable capability.
    VariableCapability {
        Deny = "deny",
        List = "list",
        Read = "read",
        Write = "write",
        Destroy = "destroy",
    }
}

words! {
    /// A node pool capability.
    NodePoolCapability {
        Deny = "deny",
        Read = "read",
        Write = "write",
        Delete = "delete",
    }
}

words! {
    /// A host volume capability.
    HostVolumeCapability {
        Deny = "deny",
        MountReadonly = "mount-readonly",
        MountReadwrite = "mount-readwrite",
    }
}

words! {
    /// An operator capability.
    OperatorCapability {
        Deny = "deny",
        LicenseRead = "license-read",
        SnapshotSave = "snapshot-save",
        KeyringRead = "keyring-read",
        KeyringRotate = "keyring-rotate",
        KeyringDelete = "keyring-delete",
    }
}

words! {
    /// Access level for resources without names, such as nodes or agents. Each level includes the
    /// lower ones.
    Level {
        Deny = "deny",
        List = "list",
        Read = "read",
        Write = "write",
    }
}

/// Expands a namespace `policy` shorthand. As in Nomad, `scale` is not a subset of `read`.
pub fn namespace_policy(word: &str) -> Option<Vec<Capability>> {
    use Capability::{
        AllocExec, AllocLifecycle, CsiListVolume, CsiMountVolume, CsiReadVolume, CsiWriteVolume,
        Deny, DispatchJob, HostVolumeCreate, HostVolumeRead, ListJobs, ListScalingPolicies,
        ParseJob, ReadFs, ReadJob, ReadJobScaling, ReadLogs, ReadScalingPolicy, ScaleJob,
        SubmitJob, SubmitRecommendation,
    };
    const READ: [Capability; 9] = [
        ListJobs,
        ParseJob,
        ReadJob,
        CsiListVolume,
        CsiReadVolume,
        ReadJobScaling,
        ListScalingPolicies,
        ReadScalingPolicy,
        HostVolumeRead,
    ];
    const WRITE: [Capability; 11] = [
        ScaleJob,
        SubmitJob,
        DispatchJob,
        ReadLogs,
        ReadFs,
        AllocExec,
        AllocLifecycle,
        CsiMountVolume,
        CsiWriteVolume,
        SubmitRecommendation,
        HostVolumeCreate,
    ];
    const SCALE: [Capability; 6] = [
        ListScalingPolicies,
        ReadScalingPolicy,
        ReadJobScaling,
        ScaleJob,
        ReadJob,
        SubmitRecommendation,
    ];
    Some(match word {
        "deny" => vec![Deny],
        "read" => READ.to_vec(),
        "write" => [READ.as_slice(), WRITE.as_slice()].concat(),
        "scale" => SCALE.to_vec(),
        _ => return None,
    })
}

/// Expands a node pool `policy` shorthand.
pub fn node_pool_policy(word: &str) -> Option<Vec<NodePoolCapability>> {
    use NodePoolCapability::{Delete, Deny, Read, Write};
    Some(match word {
        "deny" => vec![Deny],
        "read" => vec![Read],
        "write" => vec![Delete, Read, Write],
        _ => return None,
    })
}

/// Expands a host volume `policy` shorthand.
pub fn host_volume_policy(word: &str) -> Option<Vec<HostVolumeCapability>> {
    use HostVolumeCapability::{Deny, MountReadonly, MountReadwrite};
    Some(match word {
        "deny" => vec![Deny],
        "read" => vec![MountReadonly],
        "write" => vec![MountReadonly, MountReadwrite],
        _ => return None,
    })
}

/// Expands an operator `policy` shorthand.
pub fn operator_policy(word: &str) -> Option<Vec<OperatorCapability>> {
    use OperatorCapability::{
        Deny, KeyringDelete, KeyringRead, KeyringRotate, LicenseRead, SnapshotSave,
    };
    Some(match word {
        "deny" => vec![Deny],
        "read" => vec![LicenseRead, KeyringRead],
        "write" => vec![LicenseRead, KeyringRead, SnapshotSave, KeyringRotate, KeyringDelete],
        _ => return None,
    })
}

/// Returns the capabilities that `capability` implies.
pub fn implied(capability: Capability) -> &'static [Capability] {
    use Capability::{
        HostVolumeCreate, HostVolumeDelete, HostVolumeRead, HostVolumeRegister, HostVolumeWrite,
    };
    if capability == HostVolumeCreate {
        &[HostVolumeRead]
    } else if capability == HostVolumeRegister {
        &[HostVolumeCreate, HostVolumeRead]
    } else if capability == HostVolumeWrite {
        &[HostVolumeRegister, HostVolumeCreate, HostVolumeDelete, HostVolumeRead]
    } else {
        &[]
    }
}

/// The parsed rules of a policy. Names may contain `*`. Anything not granted is denied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rules {
    /// Namespace rules.
    #[serde(with = "go_json")]
    pub namespaces: Vec<NamespaceRule>,
    /// Node pool rules.
    #[serde(with = "go_json")]
    pub node_pools: Vec<Rule<NodePoolCapability>>,
    /// Host volume rules.
    #[serde(with = "go_json")]
    pub host_volumes: Vec<Rule<HostVolumeCapability>>,
    /// Agent rule.
    pub agent: Option<LevelRule>,
    /// Node rule.
    pub node: Option<LevelRule>,
    /// Operator rule.
    pub operator: Option<OperatorRule>,
    /// Quota rule.
    pub quota: Option<LevelRule>,
    /// CSI plugin rule.
    pub plugin: Option<LevelRule>,
}

/// A policy's `namespace` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamespaceRule {
    /// Namespace name or pattern.
    pub name: String,
    /// The `policy` shorthand, or empty.
    pub policy: String,
    /// The expanded shorthand plus the explicit capabilities.
    #[serde(with = "go_json")]
    pub capabilities: Vec<Capability>,
    /// Variable rules within the namespace.
    pub variables: Option<VariablesRule>,
}

/// A namespace rule's `variables` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariablesRule {
    /// Rules by path.
    #[serde(with = "go_json")]
    pub paths: Vec<PathRule>,
}

/// A `path` block of a variables rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PathRule {
    /// Path or pattern.
    pub path_spec: String,
    /// Granted capabilities.
    #[serde(with = "go_json")]
    pub capabilities: Vec<VariableCapability>,
}

/// A rule for a named resource, such as a node pool or a host volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Rule<C> {
    /// Resource name or pattern.
    pub name: String,
    /// The `policy` shorthand, or empty.
    pub policy: String,
    /// The expanded shorthand plus the explicit capabilities.
    pub capabilities: Vec<C>,
}

/// A rule that grants an access level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct LevelRule {
    /// The granted level.
    pub policy: Level,
}

/// A policy's `operator` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OperatorRule {
    /// The `policy` shorthand, or empty. Also the access level for cluster settings.
    pub policy: String,
    /// The expanded shorthand plus the explicit capabilities.
    #[serde(with = "go_json")]
    pub capabilities: Vec<OperatorCapability>,
}
