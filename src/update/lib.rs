//! Policies for automatic image updates.
