//! Stores in their formats, keys that cannot be used, and files that change.

use super::*;

#[test]
fn what_openssl_writes_is_read_with_its_password_only() {
    const P12: &str = "ssl.keystore.password: is wrong";
    const PEM: &str = "ssl.key.password: is wrong";
    const OTHER: &str = "convert it";
    let files = Files::new();
    for (command, right, wrong) in [
        ("pkcs12 -export", "", P12),
        (
            "pkcs12 -export -keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -macalg sha1",
            "",
            P12,
        ),
        ("pkcs8 -topk8", "", PEM),
        ("pkcs8 -topk8 -v2 des3 -v2prf hmacWithSHA1", "", PEM),
        ("pkcs8 -topk8 -v1 PBE-SHA1-3DES", "", PEM),
        ("ec", "", ""),
        ("ec -aes128", OTHER, OTHER),
    ] {
        files.shell(&format!(
            "openssl {command} -in good.pem -passout pass:right -out store"
        ));
        if wrong != P12 {
            files.shell("cat ca.crt good.crt >> store");
        }
        for (password, words) in [("right", right), ("other", wrong)] {
            let keys = files.keys(&format!(
                "keystore.location=store keystore.password={password}"
            ));
            let identity = stores::identity(&keys, &provider());
            assert_says(&identity, words, command);
            assert!(
                identity.iter().flatten().all(|own| own.cert.len() == 2),
                "{command}"
            );
        }
    }
}

#[test]
fn a_key_that_cannot_be_obeyed_is_refused_with_its_reason() {
    let files = Files::new();
    files.shell(&format!(
        "cat ca.key good.crt > mixed; cat ca.pem good.pem > two; head -c 100 good.pem > cut
         mkfifo pipe; truncate -s {} long",
        crate::input::FILE_BYTES_MAX + 1
    ));
    for (keys, words) in [
        ("keystore.location=", "requires a private key"),
        ("keystore.location=absent", "cannot read"),
        ("keystore.location=pipe", "not a regular file"),
        ("keystore.location=long", "larger than 4 MiB"),
        ("keystore.location=ext", "not in JKS"),
        ("keystore.location=cut", "is incomplete"),
        ("keystore.location=ca.crt", "no private key"),
        ("keystore.location=two", "several private keys"),
        ("keystore.location=mixed", "no certificate matches"),
        ("keystore.key=x", "set either"),
        ("keystore.type=PKCS11", "must be JKS"),
        ("truststore.location=", "requires the CA"),
        ("truststore.location=ca.key", "contains no certificate"),
        ("client.auth=yes", "must be required"),
        ("enabled.protocols=TLSv1.1", "must include TLSv1.3"),
        ("enabled.protocols=TLSv1.1,TLSv1.2", ""),
        ("cipher.suites=NULL", "TLS_AES_256_GCM_SHA384"),
        ("provider=BCFIPS", "Java code"),
        (
            "principal.mapping.rules=DEFAULT,RULE:a/b",
            "rule 2 must be DEFAULT",
        ),
        (
            "principal.mapping.rules=RULE:a/b/X",
            "rule 1 must be DEFAULT",
        ),
        ("principal.mapping.rules=RULE:(?!a)/b/", "look-around"),
    ] {
        assert_says(&ServerTls::new("L", &files.keys(keys)), words, keys);
    }
    let keys = files.keys("endpoint.identification.algorithm=ldaps");
    assert_says(&ClientTls::new(&keys), "must be https", "ldaps");
}

#[tokio::test]
async fn a_client_takes_changed_files_and_keys_unless_they_are_broken() {
    let files = Files::new();
    let (client, server) = (ClientTls::new(&files.keys("")).unwrap(), files.server(""));
    let user = async || {
        let [_, accepted] = connect(&client.target("localhost").await.unwrap(), &server).await;
        let certificate = accepted.unwrap().peer_certificate().unwrap();
        server.principal(&certificate).unwrap().to_string()
    };
    files.shell("mv good.pem first.pem; head -c 300 first.pem > good.pem");
    assert_eq!(user().await, "User:CN=good");
    files.issue("good", "renewed", "ca", HOST);
    assert_eq!(user().await, "User:CN=renewed");
    client
        .clone()
        .reconfigure(&files.keys("keystore.location=first.pem"));
    assert_eq!(user().await, "User:CN=good");
}

proptest::proptest! {
    /// Mostly zeros, so that counts and lengths are small and the reader gets far.
    #[test]
    fn no_jks_file_makes_its_reader_panic(
        kind in 1_u8..3,
        rest in proptest::collection::vec(proptest::sample::select(&[0, 0, 0, 0, 0, 4, 48]), 0..99),
    ) {
        let head = [0, 0, 0, 2, 255, 255, 255, 255, 0, 0, 0, kind];
        let bytes = [&jks::MAGIC[..], &head, &rest].concat();
        assert!(jks::read(&bytes, None, Some("p")).is_err());
    }
}
