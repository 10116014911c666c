//! Detects the CPU model, cores and frequency.

use std::fs;
use std::path::Path;

use stead_model::cpuset;

/// CPU of the host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cpu {
    /// Model name from `/proc/cpuinfo`.
    pub model: String,
    /// IDs of the online cores.
    pub cores: Vec<u16>,
    /// Sum over all cores, in MHz.
    pub total_mhz: i64,
}

impl Cpu {
    /// Returns the speed of one core, in MHz.
    pub fn core_mhz(&self) -> i64 {
        self.total_mhz / i64::try_from(self.cores.len().max(1)).unwrap_or(1)
    }
}

/// Core speed assumed if the host reports none, as in Nomad.
const DEFAULT_CORE_MHZ: i64 = 1_000;

/// Reads `/proc` and `/sys` under `root`. A non-zero `override_mhz` replaces the detected total.
pub(super) fn detect(root: &Path, override_mhz: i64) -> Cpu {
    let info = fs::read_to_string(root.join("proc/cpuinfo")).unwrap_or_default();
    let cores = cpuset::read(
        &fs::read_to_string(root.join("sys/devices/system/cpu/online")).unwrap_or_default(),
    );
    let field = |name: &str| {
        info.lines()
            .find_map(|line| line.split_once(':').filter(|(key, _)| key.trim() == name))
            .map(|(_, value)| value.trim().to_owned())
    };
    let base = |file: &str| -> Option<i64> {
        let path = root.join("sys/devices/system/cpu/cpu0/cpufreq").join(file);
        fs::read_to_string(path).ok()?.trim().parse::<i64>().ok().map(|khz| khz / 1000)
    };
    let current_mhz = field("cpu MHz")
        .and_then(|text| text.split('.').next().and_then(|whole| whole.parse::<i64>().ok()));
    // Prefer the base frequency, which all cores can sustain. The current frequency varies between
    // reads.
    let core_mhz = base("base_frequency")
        .or_else(|| base("cpuinfo_max_freq"))
        .or(current_mhz)
        .filter(|mhz| *mhz > 0)
        .unwrap_or(DEFAULT_CORE_MHZ);
    let count = i64::try_from(cores.len().max(1)).unwrap_or(1);
    let total_mhz = if override_mhz > 0 { override_mhz } else { core_mhz * count };
    Cpu {
        model: field("model name").or_else(|| field("Model")).unwrap_or_default(),
        cores,
        total_mhz,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_frequency_is_used_unless_overridden() {
        let dir = tempfile::tempdir().unwrap();
        let freq = dir.path().join("sys/devices/system/cpu/cpu0/cpufreq");
        fs::create_dir_all(&freq).unwrap();
        fs::create_dir_all(dir.path().join("proc")).unwrap();
        fs::write(freq.join("base_frequency"), "2400000\n").unwrap();
        fs::write(dir.path().join("sys/devices/system/cpu/online"), "0-3\n").unwrap();
        fs::write(dir.path().join("proc/cpuinfo"), "model name\t: X\ncpu MHz\t\t: 900.1\n")
            .unwrap();
        let cpu = detect(dir.path(), 0);
        assert_eq!((cpu.total_mhz, cpu.core_mhz(), cpu.model.as_str()), (9600, 2400, "X"));
        assert_eq!(detect(dir.path(), 5000).total_mhz, 5000);
    }
}
