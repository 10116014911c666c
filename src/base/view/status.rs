//! The statuses of the views as enums. Decisions use the accessor that has the name of the field.
//! Output uses the field itself, so that a status of a later release is still shown.

/// Defines an enum with the API's text of each variant, and its accessor on each listed view.
macro_rules! status {
    (
        $(#[$doc:meta])*
        $name:ident for $($view:ident . $field:ident),+ { $($variant:ident = $text:literal,)+ }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $name {
            $(
                #[doc = concat!("`", $text, "`")]
                $variant,
            )+
            /// A status that this release does not know.
            Unknown,
        }

        impl $name {
            /// Parses the API's text.
            pub fn of(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    _ => Self::Unknown,
                }
            }
        }

        $(impl crate::$view {
            /// Parses the field of this name.
            pub fn $field(&self) -> $name {
                $name::of(&self.$field)
            }
        })+
    };
}

status! {
    /// The status of an allocation on its node.
    ClientStatus for Allocation.client_status {
        Pending = "pending",
        Running = "running",
        Complete = "complete",
        Failed = "failed",
        Lost = "lost",
        Disconnected = "unknown",
    }
}

status! {
    /// The status that the scheduler wants an allocation to have.
    DesiredStatus for Allocation.desired_status {
        Run = "run",
        Stop = "stop",
        Evict = "evict",
    }
}

status! {
    /// The state of a task.
    TaskStatus for TaskState.state {
        Pending = "pending",
        Running = "running",
        Dead = "dead",
    }
}

status! {
    /// The result of a health check.
    CheckStatus for CheckResult.status, ServiceInstance.status {
        Pending = "pending",
        Success = "success",
        Failure = "failure",
    }
}

status! {
    /// The status of a job.
    JobStatus for Job.status, JobStub.status, JobReport.status {
        Pending = "pending",
        Running = "running",
        Dead = "dead",
    }
}

status! {
    /// The status of an evaluation.
    EvalStatus for Evaluation.status {
        Blocked = "blocked",
        Pending = "pending",
        Complete = "complete",
        Failed = "failed",
        Canceled = "canceled",
    }
}

status! {
    /// The status of a deployment.
    DeploymentStatus for Deployment.status {
        Initializing = "initializing",
        Pending = "pending",
        Running = "running",
        Paused = "paused",
        Blocked = "blocked",
        Unblocking = "unblocking",
        Successful = "successful",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

status! {
    /// The status of a node.
    NodeStatus for Node.status, NodeStub.status {
        Initializing = "initializing",
        Ready = "ready",
        Down = "down",
        Disconnected = "disconnected",
    }
}

status! {
    /// Whether a node accepts new allocations.
    Eligibility for Node.scheduling_eligibility, NodeStub.scheduling_eligibility {
        Eligible = "eligible",
        Ineligible = "ineligible",
    }
}

status! {
    /// The status of a server in the gossip pool.
    MemberStatus for Member.status, ServerHealth.serf_status {
        Alive = "alive",
        Leaving = "leaving",
        Left = "left",
        Failed = "failed",
    }
}

status! {
    /// The status of a certificate of the ingress.
    CertificateStatus for IngressCertificate.status {
        Pending = "pending",
        Failed = "failed",
        Valid = "valid",
        Expiring = "expiring",
        Expired = "expired",
        Unused = "unused",
    }
}

status! {
    /// The result of a backup for one item.
    BackupItemStatus for BackupItem.status {
        Saved = "saved",
        Skipped = "skipped",
        Failed = "failed",
    }
}

status! {
    /// The result of a check of `stead doctor`.
    FindingState for Finding.state {
        Good = "good",
        Warning = "warning",
        Bad = "bad",
    }
}

status! {
    /// The severity of an alert.
    Severity for AlertEntry.severity {
        Critical = "critical",
        Warning = "warning",
        Info = "info",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Allocation;

    #[test]
    fn a_later_status_differs_from_the_client_status_unknown() {
        let status = |text: &str| {
            Allocation { client_status: text.to_owned(), ..Allocation::default() }.client_status()
        };
        assert_eq!(status("running"), ClientStatus::Running);
        assert_eq!(status("unknown"), ClientStatus::Disconnected);
        assert_eq!([status("suspended"), status("")], [ClientStatus::Unknown; 2]);
    }
}
