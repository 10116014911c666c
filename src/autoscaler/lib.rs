//! Scaling policies, strategies and the Hetzner Cloud target.
