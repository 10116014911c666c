//! GPUs and USB devices, on a fake sysfs and a fake NVML with real device nodes and containers.

mod host;
mod nvidia;
mod others;
