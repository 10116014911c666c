//! Fuzzes the parsers of registry settings: Docker's `config.json`, which is decoded with the same
//! rules as manifests and image configs, and mirrors.

use stead_image::{Auth, Login, Mirror, docker_login, find_login};

pub(crate) fn run(bytes: &[u8]) {
    let login = find_login(bytes, "docker.io");
    if let Ok(auth) = docker_login(bytes, "docker.io") {
        match login.unwrap() {
            Login::Stored(stored) => assert_eq!(stored, auth),
            Login::Helper(name) => assert!(!name.is_empty() && auth == Auth::Anonymous),
        }
    }
    drop(String::from_utf8_lossy(bytes).parse::<Mirror>());
}
