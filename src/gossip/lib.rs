//! Membership of servers across regions.
