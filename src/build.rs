//! Link settings of the binary. They are here, not in `.cargo/config.toml`, because
//! `cargo install --git` ignores that file.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=src/build.rs");
    // Relocation dirties every page of `.data.rel.ro`, which costs 0.7 MB in each task's shim
    // process. The executable image is therefore not randomized; heap, stack and libraries are.
    println!("cargo:rustc-link-arg-bins=-no-pie");
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") && uses_default_linker() {
        group_hot_functions()?;
    }
    prefer_static_libseccomp()
}

/// Whether the linker is LLD or GNU ld. Others, such as mold, lack the `INSERT` command.
fn uses_default_linker() -> bool {
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    env::var_os("RUSTC_LINKER").is_none() && !flags.contains("link")
}

/// Places the functions that the agent, the shims and the proxy run in one section, group by group.
/// The kernel maps code in blocks of 64 kB or more, so scattered functions keep most of the binary
/// resident. An outdated list only costs memory.
fn group_hot_functions() -> io::Result<()> {
    let input = |group: &str| {
        let patterns = group.lines().filter(|line| !line.starts_with('#'));
        let sections: Vec<_> =
            patterns.map(|name| format!(".text.{name} .text.unlikely.{name}")).collect();
        (!sections.is_empty()).then(|| format!("*({})", sections.join("\n")))
    };
    let groups: Vec<_> =
        include_str!("hot-functions.txt").split("\n\n").filter_map(input).collect();
    let script =
        format!("SECTIONS {{ .text.hot : {{ {} }} }} INSERT BEFORE .text;", groups.join("\n"));
    let path = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("layout.ld");
    fs::write(&path, script)?;
    println!("cargo:rustc-link-arg-bins=-T{}", path.display());
    Ok(())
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
