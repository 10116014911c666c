//! Links the binary at a fixed address (`-no-pie`) to save memory.
//!
//! Relocation dirties every page of `.data.rel.ro`, which costs 0.7 MB in each task's shim process.
//! The trade-off is that the executable image is not randomized. The heap, stack and libraries
//! still are.

fn main() {
    println!("cargo:rerun-if-changed=src/build.rs");
    println!("cargo:rustc-link-arg-bins=-no-pie");
}
