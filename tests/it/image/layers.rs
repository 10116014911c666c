//! Unusual layers that Docker and Podman accept, and layers that would fill the disk.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use stead_image::{Image, ImageError, PullPolicy, Store, overlay};

use super::fixture::{Blob, Compression, Layer, TestDir, TestImage, ensure};
use super::pull::test;

async fn unpack(store: &Store, test_dir: &TestDir, layers: Vec<Blob>) -> Result<Image, ImageError> {
    let image = TestImage::new(layers);
    let layout = test_dir.path(&image.id().replace(':', "-"));
    image.write_layout(&layout, "1");
    ensure(store, &format!("oci:{}", layout.display()), PullPolicy::IfNotPresent).await
}

#[test]
fn zstd_with_a_long_window_is_unpacked() {
    test(async || {
        let test_dir = TestDir::new();
        let plain = Layer::new().file("a", "text", 0o644).end(Compression::Plain);
        let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(28).unwrap();
        encoder.write_all(&plain.bytes).unwrap();
        let long = Blob { bytes: encoder.finish().unwrap(), ..plain };
        assert!(zstd::decode_all(long.bytes.as_slice()).is_err(), "the default limit applies");
        let image = unpack(&test_dir.store(), &test_dir, vec![long]).await.unwrap();
        assert_eq!(fs::read_to_string(image.layers[0].join("a")).unwrap(), "text");
    });
}

#[test]
fn a_shared_layer_without_parent_entries_keeps_the_mode_of_each_base() {
    test(async || {
        let test_dir = TestDir::new();
        let store = test_dir.store();
        let top = Layer::new().file("tmp/x", "x", 0o644).end(Compression::Plain);
        for mode in [0o1777, 0o700, 0o755] {
            let base = Layer::new().dir_with_mode("tmp", mode).end(Compression::Plain);
            let image = unpack(&store, &test_dir, vec![base, top.clone()]).await.unwrap();
            let dirs = ["upper", "work", "merged"].map(|it| test_dir.path(&format!("{it}{mode}")));
            for dir in &dirs {
                fs::create_dir(dir).unwrap();
            }
            let [upper, work, merged] = dirs;
            overlay::mount(&image.layers, &upper, &work, &merged).unwrap();
            let found = (fs::metadata(merged.join("tmp")), merged.join("tmp/x").exists());
            overlay::unmount(&merged).unwrap();
            assert_eq!((found.0.unwrap().mode() & 0o7777, found.1), (mode, true));
        }
        store.gc(&[].into(), std::time::Duration::ZERO).await.unwrap();
        assert_eq!(fs::read_dir(test_dir.path("store/parents")).unwrap().count(), 0);
    });
}

#[test]
fn large_and_numerous_files_stop_at_the_disk_reserve() {
    test(async || {
        let (test_dir, fs_type) = (TestDir::new(), Some("tmpfs"));
        let path = test_dir.path("store");
        fs::create_dir(&path).unwrap();
        mount(fs_type, &path, fs_type, MsFlags::empty(), Some("size=16m")).unwrap();
        let store = test_dir.store();
        // Each layer would fit on the disk, but not beside the reserve of 8 MiB.
        let large = Layer::new().file("large", vec![0; 10 << 20], 0o644);
        let numerous = (0..2600).fold(Layer::new(), |it, n| it.file(&n.to_string(), "x", 0o644));
        let mut results = Vec::new();
        for layer in [large, numerous, Layer::new().file("small", "x", 0o644)] {
            results.push(unpack(&store, &test_dir, vec![layer.end(Compression::Plain)]).await);
        }
        let leftovers = test_dir.leftovers();
        umount2(&path, MntFlags::MNT_DETACH).unwrap();
        let is_refused = |result| matches!(result, &Err(ImageError::NoRoom { .. }));
        assert!(results[..2].iter().all(is_refused) && results[2].is_ok(), "{results:?}");
        assert_eq!(leftovers, 0);
    });
}
