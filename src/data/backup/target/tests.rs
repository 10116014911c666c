use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::access::parse_credentials;
use super::{Access, Failure, Location, Target, complete, fuzz};

fn keys() -> Access {
    let env = [("AWS_ACCESS_KEY_ID", "key-id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];
    Access { env: env.map(|(k, v)| (k.to_owned(), v.to_owned())).into(), ..Access::default() }
}

#[test]
fn all_spellings_have_one_printed_form() {
    for (url, printed) in [
        ("/mnt//backup/./", "/mnt/backup"),
        ("local:/mnt/a b:c", "/mnt/a b:c"),
        ("s3:https://host/bucket/a/b/", "s3:https://host/bucket/a/b"),
        ("s3:http://[::1]:9000/bucket", "s3:http://[::1]:9000/bucket"),
        ("s3:host/bucket", "s3:https://host/bucket"),
        ("s3://my.bucket/a", "s3:https://s3.amazonaws.com/my.bucket/a"),
        ("s3://nas:9000/bucket", "s3:https://nas:9000/bucket"),
        ("s3://fsn1.your-objectstorage.com/b", "s3:https://fsn1.your-objectstorage.com/b"),
        ("sftp:u@host:a/b", "sftp:u@host:a/b"),
        ("sftp:u@corp@host:/a@b", "sftp:u@corp@host:/a@b"),
        ("sftp:host:", "sftp:root@host:."),
        ("sftp://u@host/a", "sftp:u@host:a"),
        ("sftp://u@host:23/a", "sftp://u@host:23/a"),
        ("sftp://u@[::1]//a", "sftp://u@[::1]:22//a"),
        ("sftp:u1@u1.your-storagebox.de:a", "sftp://u1@u1.your-storagebox.de:23/a"),
        ("sftp://u1@u1.your-storagebox.de:22/a", "sftp://u1@u1.your-storagebox.de:22/a"),
    ] {
        assert_eq!(url.parse::<Target>().unwrap().to_string(), printed);
        fuzz::check(url);
    }
}

#[test]
fn invalid_urls_are_explained_without_being_quoted() {
    for (url, expected) in [
        ("backups", "absolute path"),
        ("/", "other than `/`"),
        ("/a/../b", "`..`"),
        ("/a\nb", "control character"),
        (format!("/{}", "a".repeat(1024)).as_str(), "1024 bytes"),
        ("b2:hunter2", "`s3:` or `sftp:`"),
        ("s3:https://id:hunter2@host/bucket", "credentials"),
        ("s3:https://host", "bucket name"),
        ("s3:ftp://host/bucket", "HTTP or HTTPS"),
        ("s3:https://host/bucket?key=hunter2", "`?`"),
        ("sftp://u:hunter2@host/a", "password"),
        ("sftp:-oPort=1@host:a", "user name"),
        ("sftp:u@-oPort:a", "host name"),
        ("sftp:u@host -v:a", "host name"),
        ("sftp:u@host", "a path after the host"),
        ("sftp://u@host:a/b", "port"),
        ("sftp:u@host:~/a", "`~`"),
    ] {
        let error = url.parse::<Target>().unwrap_err();
        assert!(error.message.contains(expected) && error.hint.is_some(), "{url}: {error}");
        assert!(!format!("{error:?}").contains("hunter2"));
    }
}

#[test]
fn a_bucket_in_the_host_name_gets_the_correct_url() {
    for (url, correct) in [
        ("b.fsn1.your-objectstorage.com", "fsn1.your-objectstorage.com/b"),
        ("b.fsn1.your-objectstorage.com/x/y", "fsn1.your-objectstorage.com/b/x/y"),
        ("a.b.s3.eu-west-1.amazonaws.com/x", "s3.eu-west-1.amazonaws.com/a.b/x"),
        ("b.s3.us-west-004.backblazeb2.com/x", "s3.us-west-004.backblazeb2.com/b/x"),
        ("b.nas.lan", "host/bucket/prefix"),
    ] {
        let hint = complete(&format!("s3:https://{url}"), &keys()).unwrap_err().hint.unwrap();
        assert!(hint.ends_with(&format!("`s3:https://{correct}`")), "{hint}");
        complete(&format!("s3:https://{correct}"), &keys()).unwrap();
    }
}

#[test]
fn region_is_derived_from_the_endpoint() {
    for (host, region) in [
        ("s3.amazonaws.com", None),
        ("s3-eu-west-1.amazonaws.com", Some("eu-west-1")),
        ("s3.dualstack.eu-west-2.amazonaws.com", Some("eu-west-2")),
        ("s3.eu-central-003.backblazeb2.com", Some("eu-central-003")),
        ("nbg1.your-objectstorage.com", Some("nbg1")),
        ("minio.lan", None),
    ] {
        let Ok(Location::S3(at)) = Location::parse(&format!("s3:{host}/b"), None) else { panic!() };
        assert_eq!(at.region(), region);
    }
}

#[test]
fn only_the_serialized_target_holds_secrets() {
    let mut access = keys();
    access.env.insert("AWS_ENDPOINT_URL".into(), "http://nas:9000".into());
    let completed = complete("s3://bucket/a", &access).unwrap();
    assert_eq!(completed.target.restic_url(), "s3:http://nas:9000/bucket/a");
    assert!(!format!("{completed:?} {access:?}").contains("hunter2"));
    let json = serde_json::to_string(&completed.target).unwrap();
    assert_eq!(serde_json::from_str::<Target>(&json).unwrap(), completed.target);
}

#[test]
fn missing_or_misplaced_credentials_are_rejected() {
    let error = complete("s3://bucket", &Access::default()).unwrap_err();
    assert!(error.hint.unwrap().contains("AWS_ACCESS_KEY_ID"));
    let error = complete("/mnt/a", &Access { host_key: Some("x".into()), ..keys() }).unwrap_err();
    assert!(error.message.contains("only to an SFTP target"));
    let stored = |url: &str, host_key: &str| {
        let json =
            serde_json::json!({"URL": url, "SSH": {"Password": "p", "HostKeys": [host_key]}});
        serde_json::from_value::<Target>(json)
    };
    assert!(stored("sftp:u@-v:a", "ssh-rsa AAAA").is_err());
    let validate = |host_key| stored("sftp:u@h:a", host_key).unwrap().validate();
    assert_eq!(validate("ssh-rsa AAAA"), Ok(()));
    assert_eq!(validate("ssh-rsa AAAA\n* ssh-rsa BBBB").unwrap_err().failure, Failure::Invalid);
}

#[test]
fn credentials_file_has_two_formats() {
    let variables = "# keys\nexport AWS_ACCESS_KEY_ID='a'\r\nAWS_SECRET_ACCESS_KEY=\"b=\"\n";
    let profiles = "[work]\naws_access_key_id = a\naws_secret_access_key = b=\n\
                    [default]\naws_access_key_id = other\n";
    for text in [variables, profiles] {
        let values: Vec<String> = parse_credentials(text, "work").unwrap().into_values().collect();
        assert_eq!(values, ["a", "b="]);
    }
    assert_eq!(parse_credentials("A=b\nsecret", "default"), Err(2));
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2000,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn urls_keep_their_meaning_when_stored(
        start in "/|local:/|s3:|s3://|s3:http://|sftp:|sftp://",
        host in "(u@|-o@|u:p@)?(h|-h|\\[::1\\]|a\\.your-storagebox\\.de)(:|:23|/)?",
        path in "(/|/|a|b|\\.|:|@|%|~| |é|\\[){0,8}",
    ) {
        fuzz::check(&format!("{start}{host}{path}"));
    }

    #[test]
    fn no_text_causes_a_panic(text in "(s3:|sftp:|sftp://)?\\PC{0,30}") {
        fuzz::check(&text);
    }
}
