//! Tests of retention, garbage collection and recovery in the image store.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use stead_image::{Image, ImageError, Progress, PullPolicy, Reference, Store};
use stead_sys::error::{ErrorKind, chain};
use stead_testkit::require_root;

use super::fixture::{Blob, Compression, Layer, TestDir, TestImage, ensure, runtime};

fn layer(text: &str) -> Blob {
    Layer::new().file(text, text, 0o644).end(Compression::Gzip)
}

/// Writes a layout with two images that share a layer.
fn two_images(test_dir: &TestDir) -> [String; 2] {
    let layout = test_dir.path("layout");
    TestImage::new(vec![layer("base"), layer("a")]).write_layout(&layout, "one");
    TestImage::new(vec![layer("base"), layer("b")]).write_layout(&layout, "two");
    ["one", "two"].map(|tag| format!("oci:{}:{tag}", layout.display()))
}

async fn ensure_image(store: &Store, name: &str) -> Image {
    ensure(store, name, PullPolicy::IfNotPresent).await.unwrap()
}

fn reference(name: &str) -> Reference {
    name.parse().unwrap()
}

#[test]
fn an_image_in_use_is_not_removed_and_a_shared_layer_stays() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let [one, two] = two_images(&test_dir);
    runtime().block_on(async {
        let store = test_dir.store();
        let (first, second) = (ensure_image(&store, &one).await, ensure_image(&store, &two).await);
        assert_eq!(test_dir.layers(), 3);
        let error = store.remove(&reference(&one)).await.unwrap_err();
        assert!(matches!(error, ImageError::InUse { .. }) && error.kind() == ErrorKind::Conflict);
        let id = first.id;
        let second_use = first.clone();
        drop(first);
        assert!(store.remove(&Reference::Id(id)).await.is_err());
        drop(second_use);
        let removed = store.remove(&reference(&one)).await.unwrap();
        assert_eq!((removed.images, removed.layers), (vec![id], 1));
        assert!(removed.bytes > 0);
        assert_eq!((test_dir.layers(), test_dir.leftovers()), (2, 0));
        assert!(second.layers.iter().all(|layer| layer.is_dir()));
        let error = store.remove(&reference(&one)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        // The removal persists after reopening.
        drop(second);
        drop(store);
        assert_eq!(test_dir.store().list().len(), 1);
    });
}

#[test]
fn task_images_expire_unless_loaded() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let [one, two] = two_images(&test_dir);
    let archive = test_dir.path("layout");
    runtime().block_on(async {
        let store = test_dir.store();
        let loaded = store.load(&archive, None, &Progress::none()).await.unwrap();
        drop((loaded, store));
        // The loaded flag persists after reopening.
        let store = test_dir.store();
        TestImage::new(vec![layer("c")]).write_layout(&test_dir.path("other"), "three");
        let third =
            ensure_image(&store, &format!("oci:{}:three", test_dir.path("other").display())).await;
        for name in [&one, &two] {
            store.note_task(&ensure_image(&store, name).await);
        }
        store.note_task(&third);
        let (removed, next) = store.collect_spent(Duration::ZERO).await.unwrap();
        assert_eq!((removed.images, next), (vec![], None), "one is in use, two were loaded");
        let id = third.id;
        drop(third);
        store.released().await;
        let (removed, next) = store.collect_spent(Duration::from_mins(3)).await.unwrap();
        assert!(
            removed.images.is_empty() && next.is_some_and(|next| next > Duration::from_mins(2))
        );
        let (removed, next) = store.collect_spent(Duration::ZERO).await.unwrap();
        assert_eq!((removed.images, next, store.list().len()), (vec![id], None, 2));
    });
}

#[test]
fn gc_removes_only_unused_idle_images() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let [one, two] = two_images(&test_dir);
    runtime().block_on(async {
        let store = test_dir.store();
        let first = ensure_image(&store, &one).await;
        let second = ensure_image(&store, &two).await.id;
        assert_eq!(store.gc(&BTreeSet::new(), Duration::from_mins(1)).await.unwrap().images, []);
        assert_eq!(store.gc(&BTreeSet::from([second]), Duration::ZERO).await.unwrap().images, []);
        let removed = store.gc(&BTreeSet::new(), Duration::ZERO).await.unwrap();
        assert_eq!((removed.images, removed.layers, test_dir.layers()), (vec![second], 1, 2));
        drop(first);
        store.gc(&BTreeSet::new(), Duration::ZERO).await.unwrap();
        assert_eq!((store.list().len(), test_dir.layers(), test_dir.leftovers()), (0, 0, 0));
        assert_eq!(fs::read_dir(test_dir.path("store/images")).unwrap().count(), 0);
    });
}

#[test]
fn a_store_is_the_same_after_it_is_opened_again() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let [one, two] = two_images(&test_dir);
    runtime().block_on(async {
        let store = test_dir.store();
        let (first, _) = (ensure_image(&store, &one).await, ensure_image(&store, &two).await);
        let before: Vec<_> = store
            .list()
            .into_iter()
            .map(|image| (image.id, image.references, image.size))
            .collect();
        let busy =
            Store::open(&test_dir.path("store"), stead_image::StoreConfig::default()).unwrap_err();
        assert!(matches!(busy, ImageError::Locked { .. }), "{}", chain(&busy));
        let id = first.id;
        drop(first);
        drop(store);
        let store = test_dir.store();
        let after: Vec<_> = store
            .list()
            .into_iter()
            .map(|image| (image.id, image.references, image.size))
            .collect();
        assert_eq!(before, after);
        let again = store.get(&Reference::Id(id)).unwrap();
        assert_eq!(again.layers.len(), 2);
        assert_eq!(
            fs::metadata(test_dir.path("store")).unwrap().permissions().mode() & 0o7777,
            0o700
        );
    });
}

#[test]
fn damaged_images_are_dropped_and_pulled_again() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let [one, two] = two_images(&test_dir);
    runtime().block_on(async {
        let store = test_dir.store();
        let first = ensure_image(&store, &one).await.id;
        let (second, own_layer) = {
            let second = ensure_image(&store, &two).await;
            (second.id, second.layers[1].clone())
        };
        // Delete a layer while the store is open.
        fs::remove_dir_all(&own_layer).unwrap();
        assert!(store.get(&reference(&two)).is_none());
        fs::remove_dir_all(own_layer.parent().unwrap()).unwrap();
        assert_eq!(ensure_image(&store, &two).await.layers[1], own_layer);
        drop(store);
        // While the store is closed: truncate a record, delete a layer, empty the names file and
        // add unknown entries.
        fs::write(test_dir.path("store/images").join(format!("{}.json", first.hex())), "{")
            .unwrap();
        fs::remove_dir_all(own_layer.parent().unwrap()).unwrap();
        fs::write(test_dir.path("store/names.json"), "").unwrap();
        fs::create_dir_all(test_dir.path("store/tmp/torn/deep")).unwrap();
        fs::create_dir_all(test_dir.path("store/layers").join("0".repeat(64))).unwrap();
        let store = test_dir.store();
        assert_eq!(store.list(), []);
        assert!(store.get(&Reference::Id(second)).is_none());
        super::fixture::wait_until("leftovers are removed", || test_dir.leftovers() == 0);
        assert!(!test_dir.path("store/layers").join("0".repeat(64)).exists());
        assert_eq!(ensure_image(&store, &one).await.id, first);
        assert_eq!(ensure_image(&store, &two).await.id, second);
    });
}

#[test]
fn unreferenced_layers_are_dropped_after_a_reboot() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let [one, two] = two_images(&test_dir);
    runtime().block_on(async {
        let store = test_dir.store();
        let (first, second) = (ensure_image(&store, &one).await, ensure_image(&store, &two).await);
        let record = test_dir.path("store/images").join(format!("{}.json", second.id.hex()));
        let (kept, unreferenced) = (first.layers[1].clone(), second.layers[1].clone());
        drop((first, second, store));
        // Simulate a crash before the second image's record was written.
        fs::remove_file(record).unwrap();
        let store = test_dir.store();
        assert!(unreferenced.is_dir(), "unreferenced layers must survive a process crash");
        drop(store);
        fs::write(test_dir.path("store/boot"), "another boot").unwrap();
        let store = test_dir.store();
        assert!(!unreferenced.exists() && kept.is_dir());
        assert_eq!(ensure_image(&store, &two).await.layers[1], unreferenced);
    });
}

/// A 2 MiB tmpfs.
struct SmallFs(std::path::PathBuf);

impl SmallFs {
    fn mounted(path: std::path::PathBuf) -> Self {
        fs::create_dir(&path).unwrap();
        let flags = nix::mount::MsFlags::empty();
        nix::mount::mount(Some("tmpfs"), &path, Some("tmpfs"), flags, Some("size=2m")).unwrap();
        Self(path)
    }
}

impl Drop for SmallFs {
    fn drop(&mut self) {
        nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH).unwrap();
    }
}

#[test]
fn failed_pull_on_a_full_disk_frees_its_space() {
    if !require_root() {
        return;
    }
    let test_dir = TestDir::new();
    let big = Layer::new().file("big", vec![7; 3 << 20], 0o644).end(Compression::Gzip);
    TestImage::new(vec![layer("base"), big]).write_layout(&test_dir.path("layout"), "big");
    TestImage::new(vec![layer("base"), layer("a")]).write_layout(&test_dir.path("layout"), "small");
    let _small = SmallFs::mounted(test_dir.path("store"));
    let name = |tag: &str| format!("oci:{}:{tag}", test_dir.path("layout").display());
    runtime().block_on(async {
        let store = test_dir.store();
        let error = ensure(&store, &name("big"), PullPolicy::IfNotPresent).await.unwrap_err();
        let message = chain(&error);
        assert!(
            message.contains("entry `big`: failed to write the file: No space left on device"),
            "{message}"
        );
        assert_eq!((error.kind(), test_dir.leftovers()), (ErrorKind::Internal, 0));
        ensure_image(&store, &name("small")).await;
    });
}
