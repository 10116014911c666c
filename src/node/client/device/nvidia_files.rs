//! Finds the NVIDIA driver's device nodes, libraries and programs on a host without a CDI spec.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stead_driver::{Mount, ld_cache};
use stead_model::device::Attribute;

use super::cdi::Edits;
use super::host_root::HostRoot;
use super::inventory::HostDevice;
use super::sysfs;

const MANAGEMENT_LIBRARY: &str = "libnvidia-ml.so.1";
/// The node of the module that CUDA needs. It is loaded on demand, which a container cannot do.
pub(super) const UVM_NODE: &str = "/dev/nvidia-uvm";
const MAX_CACHE_BYTES: usize = 4 << 20;
const PROGRAM_DIRS: [&str; 5] =
    ["/usr/bin", "/usr/local/bin", "/usr/sbin", "/opt/bin", "/run/current-system/sw/bin"];

/// A part of the driver. Libraries are named without `lib` and `.so`, and all lists are separated
/// by white space.
struct Part {
    /// The values of `NVIDIA_DRIVER_CAPABILITIES` that need it.
    capabilities: &'static str,
    libraries: &'static str,
    programs: &'static str,
    files: &'static str,
    nodes: &'static str,
}

const PARTS: [Part; 5] = [
    Part {
        capabilities: "utility",
        libraries: "nvidia-ml nvidia-cfg nvidia-nscq",
        programs: "nvidia-smi nvidia-debugdump",
        files: "",
        nodes: "",
    },
    Part {
        // The video libraries load CUDA.
        capabilities: "compute video",
        libraries: "cuda cudadebugger nvidia-opencl nvidia-ptxjitcompiler nvidia-fatbinaryloader \
                    nvidia-compiler nvidia-nvvm nvidia-nvvm70 nvidia-gpucomp nvidia-allocator \
                    nvidia-pkcs11 nvidia-pkcs11-openssl3 nvidia-tileiras",
        programs: "nvidia-cuda-mps-control nvidia-cuda-mps-server",
        files: "/etc/OpenCL/vendors/nvidia.icd",
        nodes: "/dev/nvidia-uvm /dev/nvidia-uvm-tools",
    },
    Part {
        capabilities: "video",
        libraries: "nvcuvid nvidia-encode nvidia-opticalflow vdpau_nvidia",
        programs: "",
        files: "",
        nodes: "",
    },
    Part {
        capabilities: "graphics display",
        libraries: "EGL_nvidia GLX_nvidia GLESv1_CM_nvidia GLESv2_nvidia nvidia-eglcore \
                    nvidia-glcore nvidia-glsi nvidia-glvkspirv nvidia-tls nvidia-fbc nvidia-rtcore \
                    nvoptix nvidia-gpucomp nvidia-allocator nvidia-egl-gbm nvidia-egl-wayland",
        programs: "",
        files: "/etc/vulkan/icd.d/nvidia_icd.json /usr/share/vulkan/icd.d/nvidia_icd.json \
                /usr/share/vulkan/implicit_layer.d/nvidia_layers.json \
                /usr/share/glvnd/egl_vendor.d/10_nvidia.json /usr/share/nvidia/nvoptix.bin \
                /usr/share/egl/egl_external_platform.d/15_nvidia_gbm.json",
        nodes: "/dev/nvidia-modeset",
    },
    Part { capabilities: "ngx", libraries: "nvidia-ngx", programs: "", files: "", nodes: "" },
];

/// A parsed value of `NVIDIA_DRIVER_CAPABILITIES`.
#[derive(Debug, Clone)]
pub(super) struct Capabilities(Vec<String>);

impl Capabilities {
    pub(super) fn parse(text: Option<&str>) -> Result<Self, String> {
        const KNOWN: [&str; 8] =
            ["all", "compute", "utility", "video", "graphics", "display", "ngx", "compat32"];
        let text = text.filter(|text| !text.trim().is_empty()).unwrap_or("compute,utility");
        let names: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
        match names.iter().find(|name| !name.is_empty() && !KNOWN.contains(&name.as_str())) {
            Some(name) => Err(format!(
                "invalid NVIDIA_DRIVER_CAPABILITIES entry `{}`: expected one of {}",
                stead_sys::text::excerpt(name),
                KNOWN.join(", ")
            )),
            None => Ok(Self(names)),
        }
    }

    /// Whether any of the space-separated `names` is requested.
    pub(super) fn has_any(&self, names: &str) -> bool {
        self.0.iter().any(|own| own == "all" || names.split(' ').any(|name| name == own))
    }
}

/// Returns the directories that may hold the driver's 64-bit libraries, in order of preference.
fn library_dirs(root: &HostRoot) -> Vec<PathBuf> {
    let cache = root.read(ld_cache::PATH, MAX_CACHE_BYTES).ok();
    let cached = cache.and_then(|bytes| ld_cache::parse(&bytes)).unwrap_or_default();
    let cached = cached.iter().filter(|one| one.is_native() && one.name == MANAGEMENT_LIBRARY);
    let mut dirs: Vec<PathBuf> =
        cached.filter_map(|entry| Some(Path::new(&entry.path).parent()?.to_owned())).collect();
    dirs.push(format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH).into());
    dirs.extend(["/usr/lib64", "/usr/lib", "/run/opengl-driver/lib"].map(PathBuf::from));
    dirs
}

/// Returns the path of NVML, or `None` if the driver is not installed.
pub(super) fn management_library(root: &HostRoot) -> Option<PathBuf> {
    library_dirs(root).iter().find_map(|dir| root.resolve(dir.join(MANAGEMENT_LIBRARY)))
}

/// Returns the path of one of the driver's programs.
pub(super) fn program(root: &HostRoot, name: &str) -> Option<PathBuf> {
    PROGRAM_DIRS.iter().find_map(|dir| root.resolve(Path::new(dir).join(name)))
}

/// Returns the edits that a CDI spec would have for `gpus`.
pub(super) fn edits(root: &HostRoot, gpus: &[HostDevice], capabilities: &Capabilities) -> Edits {
    let parts = || PARTS.iter().filter(|part| capabilities.has_any(part.capabilities));
    let words = |list: fn(&Part) -> &'static str| -> BTreeSet<&str> {
        parts().flat_map(|part| list(part).split_whitespace()).collect()
    };
    let mut nodes: Vec<PathBuf> = words(|part| part.nodes).into_iter().map(Into::into).collect();
    nodes.push("/dev/nvidiactl".into());
    for gpu in gpus {
        nodes.extend_from_slice(&gpu.nodes);
        if let Some(pci) = &gpu.instance.locality
            && capabilities.has_any("graphics display")
        {
            nodes.extend(sysfs::drm_nodes(root, &pci.pci_bus_id));
        }
    }
    let version = gpus.iter().find_map(|gpu| match gpu.attributes.get("driver_version")? {
        Attribute::Text(version) => Some(version.as_str()),
        Attribute::Int(..) => None,
    });
    let libraries = libraries(root, &words(|part| part.libraries), version);
    let programs = words(|part| part.programs).into_iter();
    let programs =
        programs.filter_map(|name| Some((program(root, name)?, Path::new("/usr/bin").join(name))));
    let files = words(|part| part.files).into_iter();
    let files = files.filter_map(|file| Some((root.resolve(file)?, PathBuf::from(file))));
    let all = libraries.into_iter().map(|path| (path.clone(), path)).chain(programs).chain(files);
    let mount = |(source, target)| Mount { source, target, read_only: true, follows_host: false };
    Edits {
        mounts: all.map(mount).collect(),
        has_libraries: true,
        ..Edits::with_nodes(root, &nodes)
    }
}

/// Returns the real files of the `wanted` libraries. Debian keeps them in a directory of their own,
/// and leftovers of other driver versions are common.
fn libraries(root: &HostRoot, wanted: &BTreeSet<&str>, version: Option<&str>) -> BTreeSet<PathBuf> {
    let Some(management) = management_library(root) else { return BTreeSet::new() };
    let own = management.parent().map(Path::to_owned);
    let linked =
        library_dirs(root).into_iter().find(|dir| root.exists(dir.join(MANAGEMENT_LIBRARY)));
    let mut found = BTreeSet::new();
    for dir in own.into_iter().chain(linked).flat_map(|dir| [dir.join("vdpau"), dir]) {
        let is_wanted = |name: &String| {
            let stem = name.strip_prefix("lib").and_then(|name| name.split_once(".so"));
            stem.is_some_and(|(stem, _)| wanted.contains(stem))
        };
        let names = root.list(&dir).into_iter().filter(is_wanted);
        found.extend(names.filter_map(|name| root.resolve(dir.join(name))));
    }
    found.retain(|path| !is_of_other_driver(path, version));
    found
}

/// Whether the file name ends in a driver version, such as `550.54.14`, other than `version`.
fn is_of_other_driver(path: &Path, version: Option<&str>) -> bool {
    let suffix = path.to_str().and_then(|path| path.rsplit_once(".so.")).map(|(_, suffix)| suffix);
    suffix.zip(version).is_some_and(|(suffix, version)| {
        let major = suffix.split('.').next().and_then(|major| major.parse::<u32>().ok());
        major.is_some_and(|major| major >= 100) && suffix != version
    })
}
