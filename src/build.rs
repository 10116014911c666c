//! Link settings of the binary. They are here, not in `.cargo/config.toml`, because
//! `cargo install --git` ignores that file.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=src/build.rs");
    // Relocation dirties every page of `.data.rel.ro`, which costs 0.7 MB in each task's shim
    // process. The executable image is therefore not randomized; heap, stack and libraries are.
    println!("cargo:rustc-link-arg-bins=-no-pie");
    prefer_static_libseccomp()
}

/// Puts `libseccomp.a` alone in a directory that the linker searches first, so that the binary
/// needs only glibc at run time. Distributions without the archive link the shared library.
fn prefer_static_libseccomp() -> io::Result<()> {
    let arch = env::var("CARGO_CFG_TARGET_ARCH").unwrap_or_default();
    let dirs = [&format!("/usr/lib/{arch}-linux-gnu"), "/usr/lib64", "/usr/lib"];
    let mut archives = dirs.iter().map(|dir| Path::new(dir).join("libseccomp.a"));
    let Some(archive) = archives.find(|archive| archive.exists()) else {
        println!("cargo:warning=libseccomp.a not found: the binary will need libseccomp.so.2");
        return Ok(());
    };
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default());
    fs::copy(&archive, out_dir.join("libseccomp.a"))?;
    println!("cargo:rerun-if-changed={}", archive.display());
    println!("cargo:rustc-link-search=native={}", out_dir.display());
    Ok(())
}
