//! Link settings of the binary. They are here, not in `.cargo/config.toml`, because
//! `cargo install --git` ignores that file.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo:rerun-if-changed=src/root/build.rs");
    // Keeps full RELRO despite the `relro-level` in `.cargo/config.toml`.
    println!("cargo:rustc-link-arg-bins=-Wl,-z,now");
    if uses_default_linker() && glibc_version().is_some_and(|version| version >= (2, 36)) {
        // Shrinks the relocation table, which every process reads at its start, by over 1 MB.
        println!("cargo:rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    if env::var("PROFILE").is_ok_and(|profile| profile == "release") && links_with_lld()? {
        // Merges identical functions. Rust does not promise that their addresses differ.
        println!("cargo:rustc-link-arg-bins=-Wl,--icf=all");
    }
    prefer_static_libseccomp()
}

/// Links an empty program with this build's settings, and searches it for LLD's signature.
#[expect(clippy::disallowed_methods, reason = "the build script does not depend on `stead_sys`")]
fn links_with_lld() -> io::Result<bool> {
    let var = |name: &str| env::var(name).unwrap_or_default();
    let [source, program] = ["probe.rs", "probe"].map(|name| Path::new(&var("OUT_DIR")).join(name));
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC"));
    rustc.arg(source).args(["--target", &var("TARGET"), "-o"]).arg(&program);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    let linked = if rustc.output()?.status.success() { fs::read(program)? } else { Vec::new() };
    Ok(String::from_utf8_lossy(&linked).contains("Linker: LLD"))
}

/// Whether the linker is LLD or GNU ld. Others, such as gold, cannot pack relocations.
fn uses_default_linker() -> bool {
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let is_gcc = env::var("RUSTC_LINKER").ok().is_none_or(|linker| linker.ends_with("gcc"));
    is_gcc && !flags.contains("link")
}

/// Returns the target's glibc version, or `None` in a cross build.
#[expect(clippy::disallowed_methods, reason = "the build script does not depend on `stead_sys`")]
fn glibc_version() -> Option<(u32, u32)> {
    if env::var_os("HOST") != env::var_os("TARGET") {
        return None;
    }
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut numbers = text.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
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
