//! Mechanisms against the examples of their RFCs and against hostile peers, and keys that are
//! refused. Not here: a listener under attack; that is tested from outside, in `tests/cases`.

use std::time::Duration;

use proptest::prelude::*;
use tarn_metadata::{Delta, Image};

use super::scram::client::ScramClient;
use super::scram::server::ScramServer;
use super::*;
use crate::{Principal, Properties, Secret};

const SCRAM: Mechanism = Mechanism::Scram(ScramHash::Sha512);
const PLANTED: &str = "planted-secret";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const HANDLER: &str = "sasl.server.callback.handler.class";
const UNSECURED: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
    OAuthBearerUnsecuredValidatorCallbackHandler";

fn properties(mechanism: Mechanism, options: &str, more: &[(&str, &str)]) -> Properties {
    let jaas = format!("{} required {options};", jaas::module_of(mechanism));
    let own = [
        ("sasl.mechanism", mechanism.name()),
        ("sasl.jaas.config", &jaas),
    ];
    own.iter().chain(more).copied().collect()
}

fn login(mechanism: Mechanism, options: &str, more: &[(&str, &str)]) -> Login {
    Login::new(
        &properties(mechanism, options, more),
        &LoginRules::unrestricted(),
    )
    .unwrap()
}

fn listener(mechanism: Mechanism, options: &str, more: &[(&str, &str)]) -> Authenticator {
    let properties = properties(mechanism, options, more);
    Authenticator::new(mechanism, &properties, &LoginRules::default()).unwrap()
}

/// By way of a snapshot.
fn image_with(user: &str) -> Image {
    let of = |records: Vec<_>| {
        let mut image = Image::default();
        image
            .apply_in_place(&records, 0, 1, &mut Delta::default())
            .unwrap();
        image
    };
    of(of(vec![scram_user_record(user).unwrap()]).to_records())
}

async fn log_in(login: &Login, at: &Authenticator, image: &Image) -> Result<Principal, String> {
    let (mut client, mut message) = login.begin("host").await.unwrap();
    let mut server = at.begin();
    loop {
        let step = server.step(message.expose(), image.scram_users());
        let step = step.await.map_err(|rejection| rejection.told)?;
        match client.step(&step.answer.unwrap()).await.unwrap() {
            Some(next) => message = next,
            None => return Ok(step.identity.unwrap().principal),
        }
    }
}

async fn first_message(login: &Login) -> Result<String, String> {
    let (_, message) = login
        .begin("host")
        .await
        .map_err(|error| error.to_string())?;
    Ok(String::from_utf8(message.expose().to_vec()).unwrap())
}

#[tokio::test]
async fn both_sides_of_scram_say_what_rfc_7677_says() {
    let (hash, nonce) = (ScramHash::Sha256, "rOprNGfwEbeRWgbNEkqO");
    let image =
        image_with("SCRAM-SHA-256=[name=user,password=pencil,salt=W22ZaJ0SNY7soEsUEjb6gQ==]");
    let client = ScramClient::new(hash, "user".to_owned(), Secret::new("pencil"));
    let server = ScramServer {
        hash,
        decoy_key: Secret::new("k"),
    };
    let (first, server_nonce) = (
        client.first_message(nonce),
        "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
    );
    let challenge = server
        .challenge(&first, image.scram_users(), server_nonce)
        .unwrap();
    let (last, expected) = client
        .final_message(nonce, &challenge.server_first)
        .await
        .unwrap();
    assert!(last.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
    assert_eq!(
        expected.expose(),
        "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    );
    assert_eq!(challenge.verify(&last).unwrap().0, expected.expose());
}

#[tokio::test]
async fn a_scram_client_follows_a_new_salt() {
    let (login, at) = (
        login(SCRAM, "username='a=2C' password=p", &[]),
        listener(SCRAM, "", &[]),
    );
    for (password, is_taken) in [("p", true), ("q", false), ("p", true)] {
        let image = image_with(&format!("SCRAM-SHA-512=[name=a=2C,password={password}]"));
        let who = log_in(&login, &at, &image).await.ok();
        assert_eq!(who, is_taken.then(|| Principal::user("a=2C")));
    }
}

#[tokio::test]
async fn a_scram_client_does_not_trust_the_broker() {
    let login = login(SCRAM, "username=u password=p", &[]);
    for (answers, why) in [
        (&["r=NONCEx,s=c2FsdA==,i=0"][..], "0 SCRAM iterations"),
        (&["r=NONCEx,s=c2FsdA==,i=-1"], "iterations"),
        (&["r=NONCEx,s=c2FsdA==,i=4095"], "iterations"),
        (&["r=NONCEx,s=c2FsdA==,i=65537"], "iterations"),
        (&["r=NONCEx,s=c2FsdA==,i=2147483647"], "iterations"),
        (&["r=NONCE,s=c2FsdA==,i=4096"], "nonce"),
        (&["r=xNONCE,s=c2FsdA==,i=4096"], "nonce"),
        (&["m=x,r=NONCEx,s=c2FsdA==,i=4096"], "is malformed"),
        (&[""], "is malformed"),
        (
            &["r=NONCEx,s=c2FsdA==,i=4096", "v=AAAA"],
            "signature is invalid",
        ),
        (&["r=NONCEx,s=c2FsdA==,i=4096", ""], "signature is invalid"),
    ] {
        let (mut exchange, first) = login.begin("host").await.unwrap();
        let (_, nonce) = str::from_utf8(first.expose())
            .unwrap()
            .split_once(",r=")
            .unwrap();
        let mut outcome = Ok(None);
        for answer in answers {
            outcome = exchange
                .step(answer.replace("NONCE", nonce).as_bytes())
                .await;
        }
        assert!(
            outcome.unwrap_err().to_string().contains(why),
            "{answers:?}"
        );
    }
}

#[test]
fn jaas_is_read_as_java_reads_it() {
    let options = r#"a="x \"y\" \\;=//" /* c="1" */ b = 'it"s' // d="2"
        user_e.f=g-1 h="\101\t\477ü" i="" "#;
    let read = jaas::options(&properties(SCRAM, options, &[]), SCRAM).unwrap();
    let expected = [
        ("a", "x \"y\" \\;=//"),
        ("b", "it\"s"),
        ("h", "A\t'7ü"),
        ("i", ""),
        ("user_e.f", "g-1"),
    ];
    assert_eq!(read.iter().collect::<Vec<_>>(), expected);
}

#[test]
fn what_a_client_cannot_obey_is_refused_without_its_secret() {
    use Mechanism::{AwsMskIam, OAuthBearer, Plain};
    let refused = |mechanism, options: &str, more: &[(&str, &str)], why: &str| {
        let properties = properties(mechanism, &options.replace('$', PLANTED), more);
        let text = Login::new(&properties, &LoginRules::default())
            .unwrap_err()
            .to_string();
        assert!(text.contains(why) && !text.contains(PLANTED), "{text}");
    };
    refused(Plain, "username=u password=\"$", &[], "quote");
    refused(Plain, "username=u password=\"a\"$\"b\"", &[], "option 3");
    refused(
        Plain,
        "username=u password=p; $ required",
        &[],
        "one login module",
    );
    refused(Plain, "password=$", &[], "requires credentials");
    refused(
        SCRAM,
        "username=u password=$ tokenauth=true",
        &[],
        "no delegation tokens",
    );
    refused(
        Plain,
        "",
        &[("sasl.mechanism", "GSSAPI")],
        "no Krb5LoginModule",
    );
    refused(
        Plain,
        "",
        &[("sasl.mechanism", "NTLM")],
        "unknown mechanism",
    );
    refused(
        Plain,
        "",
        &[("sasl.login.class", "evil.DefaultLogin")],
        "cannot run Java classes",
    );
    refused(OAuthBearer, "clientId=c clientSecret=$", &[], "is not set");
    refused(
        AwsMskIam,
        "",
        &[],
        "sasl.aws.environment.credentials.enable",
    );
    refused(AwsMskIam, "awsRoleArn=$", &[], "credentials.enable");
    refused(AwsMskIam, "awsProfileName=$", &[], "credentials.enable");
    refused(AwsMskIam, "awsRolArn=$", &[], "unknown");
}

#[test]
fn what_a_listener_cannot_obey_is_refused() {
    use Mechanism::{AwsMskIam, OAuthBearer, Plain};
    for (mechanism, more, why) in [
        (Plain, None, "PLAIN has no users"),
        (
            Plain,
            Some((HANDLER, "com.example.Ldap")),
            "cannot run Java classes",
        ),
        (SCRAM, Some((HANDLER, UNSECURED)), "cannot run Java classes"),
        (OAuthBearer, None, "Unsigned tokens"),
        (
            OAuthBearer,
            Some(("sasl.oauthbearer.jwks.endpoint.url", "https://a/")),
            "not allowed",
        ),
        (AwsMskIam, None, "only by Amazon"),
    ] {
        let properties = properties(mechanism, "", more.as_slice());
        let refused = Authenticator::new(mechanism, &properties, &LoginRules::default());
        assert!(refused.unwrap_err().reason.contains(why), "{why}");
    }
}

#[test]
fn a_bad_first_user_is_refused_without_its_secret() {
    for fields in [
        "password=$",
        "name=a",
        "name=a,password=x,$",
        "name=a,password=$,iterations=1",
        "name=a,saltedpassword=$",
        "name=a,salt=AAAA,saltedpassword=AAAA",
    ] {
        let text = format!("SCRAM-SHA-256=[{}]", fields.replace('$', PLANTED));
        assert!(!scram_user_record(&text).unwrap_err().contains(PLANTED));
    }
}

#[tokio::test]
async fn an_unsecured_listener_checks_the_scope() {
    let mechanism = Mechanism::OAuthBearer;
    let at = listener(
        mechanism,
        "unsecuredValidatorRequiredScope=b",
        &[(HANDLER, UNSECURED)],
    );
    for (scopes, is_taken) in [("|a|b", true), ("|a", false)] {
        let options =
            format!("unsecuredLoginStringClaim_sub=u unsecuredLoginListClaim_scope='{scopes}'");
        let who = log_in(&login(mechanism, &options, &[]), &at, &Image::default()).await;
        assert_eq!(who.ok(), is_taken.then(|| Principal::user("u")));
    }
}

#[tokio::test]
async fn a_token_file_is_followed_and_never_quoted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let url = format!("file://{}", file.path().display());
    let login = || {
        login(
            Mechanism::OAuthBearer,
            "extension_pool=p1",
            &[(TOKEN_URL, &url)],
        )
    };
    for (content, why) in [
        (format!("root:{PLANTED}:0"), "did not return a bearer token"),
        ("a".repeat((4 << 20) + 1), "larger than 4 MiB"),
        // {}.{"exp":1}.
        ("e30.eyJleHAiOjF9.".to_owned(), "has expired"),
    ] {
        std::fs::write(&file, content).unwrap();
        let text = first_message(&login()).await.unwrap_err();
        assert!(text.contains(why) && !text.contains(PLANTED), "{text}");
    }
    let login = login();
    for token in ["one", "two"] {
        std::fs::write(&file, format!("{token}\n")).unwrap();
        let expected = format!("n,,\x01auth=Bearer {token}\x01pool=p1\x01\x01");
        let followed = async {
            while first_message(&login).await.unwrap() != expected {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), followed)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_token_that_one_broker_refused_serves_the_others_while_there_is_no_new_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "token").unwrap();
    let url = format!("file://{}", file.path().display());
    let login = login(Mechanism::OAuthBearer, "", &[(TOKEN_URL, &url)]);
    let (exchange, message) = login.begin("host").await.unwrap();
    exchange.refused("no keys");
    drop(file);
    // Beyond the pause in which the last outcome counts.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!(
        first_message(&login).await.unwrap().as_bytes(),
        message.expose()
    );
}

#[test]
fn the_token_file_of_a_node_cannot_be_allowed() {
    let own = format!("listener.name.nodes.oauthbearer.{TOKEN_URL}");
    let keys = [
        ("sasl.oauthbearer.allowed.urls", "file:///own,file:///other"),
        (&own, "file:///own"),
    ];
    let rules = LoginRules::of(&keys.into_iter().collect());
    assert!(rules.check_url(TOKEN_URL, "file:///own").is_err());
    assert!(rules.check_url(TOKEN_URL, "file:///other").is_ok());
}

/// The runtime has one thread, and the provider accepts on it.
#[tokio::test]
async fn a_silent_provider_is_asked_once_for_all_who_wait_and_blocks_no_worker() {
    let provider = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", provider.local_addr().unwrap());
    let keys = [(TOKEN_URL, &*url), ("sasl.login.read.timeout.ms", "1")];
    let login = login(Mechanism::OAuthBearer, "clientId=c clientSecret=s", &keys);
    let mut both =
        std::pin::pin!(async { tokio::join!(first_message(&login), first_message(&login)) });
    let mut accepted = Vec::new();
    let (first, second) = loop {
        tokio::select! {
            biased;
            connection = provider.accept() => accepted.push(connection),
            outcomes = &mut both => break outcomes,
        }
    };
    assert_eq!((accepted.len(), &first), (1, &second));
    assert!(first.unwrap_err().contains("did not respond in time"));
}

proptest! {
    #[test]
    fn any_password_survives_quoting_and_no_text_panics(text in r#"[a7ü"'\\/*=; \n]{0,24}"#) {
        drop(jaas::options(&properties(SCRAM, &text, &[]), SCRAM));
        let quoted = format!("p=\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
        let read = jaas::options(&properties(SCRAM, &quoted, &[]), SCRAM).unwrap();
        prop_assert_eq!(read.raw("p"), Some(&*text));
    }
}
