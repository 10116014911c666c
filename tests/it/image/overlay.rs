//! Tests that mount layers with overlayfs.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use stead_image::{PullPolicy, overlay};
use stead_sys::command::command;
use stead_sys::error::chain;
use stead_testkit::require_root;

use super::fixture::{Compression, Layer, TestDir, TestImage, busybox, ensure, runtime};

/// Unmounts on drop.
struct Mounted(PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        overlay::unmount(&self.0).unwrap();
    }
}

fn directories(test_dir: &TestDir) -> [PathBuf; 3] {
    // The upper directory cannot itself be on an overlay, which `/tmp` may be. A tmpfs works.
    ["upper", "work", "merged"].map(|name| {
        let path = test_dir.path(name);
        fs::create_dir_all(&path).unwrap();
        path
    })
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn the_layers_of_an_image_are_one_file_system_that_runs() {
    if !require_root() {
        return;
    }
    let (test_dir, image) = (TestDir::new(), busybox());
    image.write_layout(&test_dir.path("layout"), "v1");
    let store = test_dir.store();
    let name = format!("oci:{}", test_dir.path("layout").display());
    let image = runtime().block_on(ensure(&store, &name, PullPolicy::IfNotPresent)).unwrap();
    let [upper, work, merged] = directories(&test_dir);
    overlay::mount(&image.layers, &upper, &work, &merged).unwrap();
    let _mounted = Mounted(merged.clone());
    assert_eq!(read(&merged.join("etc/motd")), "upper\n");
    assert!(!merged.join("etc/gone").exists());
    let names = |dir: &str| {
        let mut names: Vec<_> = fs::read_dir(merged.join(dir))
            .unwrap()
            .map(|e| e.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    };
    // Whiteouts and the entries they hide are invisible.
    assert_eq!(names("etc"), ["motd"]);
    assert_eq!(names("data"), ["new"]);
    let inode = |path: &str| fs::metadata(merged.join(path)).unwrap().ino();
    assert_eq!(inode("bin/cat"), inode("bin/busybox"));
    let output = command("chroot")
        .arg(&merged)
        .args(["/bin/sh", "-c", "/bin/cat /etc/motd; echo changed > /etc/motd"])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "upper\n");
    assert_eq!(
        (read(&merged.join("etc/motd")).as_str(), read(&upper.join("etc/motd")).as_str()),
        ("changed\n", "changed\n")
    );
    assert_eq!(read(&image.layers[1].join("etc/motd")), "upper\n");
    assert_eq!(fs::metadata(&merged).unwrap().permissions().mode() & 0o7777, 0o755);
}

#[test]
fn a_layer_that_an_image_has_twice_is_mounted_once() {
    if !require_root() {
        return;
    }
    let layer = |text: &str| Layer::new().file("top", text, 0o644).end(Compression::Gzip);
    let (test_dir, empty) = (TestDir::new(), Layer::new().end(Compression::Gzip));
    let layers = vec![layer("a"), empty.clone(), layer("b"), empty, layer("a")];
    TestImage::new(layers).write_layout(&test_dir.path("layout"), "v1");
    let store = test_dir.store();
    let name = format!("oci:{}", test_dir.path("layout").display());
    let image = runtime().block_on(ensure(&store, &name, PullPolicy::IfNotPresent)).unwrap();
    let [upper, work, merged] = directories(&test_dir);
    overlay::mount(&image.layers, &upper, &work, &merged).unwrap();
    let _mounted = Mounted(merged.clone());
    assert_eq!(read(&merged.join("top")), "a");
}

#[test]
fn as_many_layers_as_an_image_may_have_are_mounted() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let layers: Vec<PathBuf> = (0..127)
        .map(|n| {
            // Use paths as long as a real store's, with characters that are special in mount
            // options.
            let path = test_dir.path("layers").join(format!("{n:064}")).join("di:f,f\\");
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("top"), n.to_string()).unwrap();
            fs::write(path.join(format!("of-{n}")), "").unwrap();
            path
        })
        .collect();
    let [upper, work, merged] = directories(&test_dir);
    overlay::mount(&layers, &upper, &work, &merged).unwrap();
    let mounted = Mounted(merged.clone());
    assert_eq!(read(&merged.join("top")), "126");
    assert!(merged.join("of-0").exists());
    drop(mounted);
    assert!(!merged.join("top").exists());
    // Unmounting twice is not an error.
    overlay::unmount(&merged).unwrap();
    let error = overlay::mount(&[test_dir.path("none")], &upper, &work, &merged).unwrap_err();
    assert!(chain(&error).contains("none`: No such file"), "{}", chain(&error));
}

#[test]
fn the_root_of_a_container_is_like_the_root_of_its_image() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let mut layer = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_mode(0o1750);
    header.set_uid(7);
    header.set_gid(8);
    header.set_size(0);
    layer.append_data(&mut header, "./", [].as_slice()).unwrap();
    let plain = layer.into_inner().unwrap();
    let empty = TestImage::new(vec![]);
    let built = TestImage::new(vec![super::fixture::Blob {
        diff_id: super::fixture::digest(&plain),
        bytes: plain,
        media_type: "application/vnd.oci.image.layer.v1.tar",
    }]);
    built.write_layout(&test_dir.path("layout"), "one");
    empty.write_layout(&test_dir.path("layout"), "none");
    let store = test_dir.store();
    let [upper, work, merged] = directories(&test_dir);
    for (tag, mode, owner) in [("one", 0o1750, 7), ("none", 0o755, 0)] {
        let name = format!("oci:{}:{tag}", test_dir.path("layout").display());
        let image = runtime().block_on(ensure(&store, &name, PullPolicy::IfNotPresent)).unwrap();
        overlay::mount(&image.layers, &upper, &work, &merged).unwrap();
        let _mounted = Mounted(merged.clone());
        let metadata = fs::metadata(&merged).unwrap();
        assert_eq!((metadata.mode() & 0o7777, metadata.uid()), (mode, owner), "{tag}");
    }
}
