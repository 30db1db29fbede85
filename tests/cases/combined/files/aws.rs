//! The credentials with which AWS_MSK_IAM signs. Every AWS endpoint is a mock on loopback, the
//! instance metadata lookup is disabled, and no process inherits a variable or a home directory.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::{fs, thread};

use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use kafka_protocol::protocol::Encodable;
use serde_json::{Value, json};
use tarn_tests::link::{framed, read_frame};
use tarn_tests::process::{Output, Scratch};

use super::{assert_output, create_huge, numbered, run};

const ROLE: &str = "arn:aws:iam::123456789012:role/mirror";
const SECRET: &str = "secret-key-4c1e";
const EXPIRY: &str = "2999-01-01T00:00:00Z";

fn listen(serve: fn(TcpStream) -> io::Result<()>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream));
        }
    });
    address
}

/// Rejects every client with a message that names its key id and session token.
fn broker(mut client: TcpStream) -> io::Result<()> {
    let api = |key: i16| ApiVersion::default().with_api_key(key).with_max_version(1);
    loop {
        let request = read_frame(&mut client)?;
        let (version, mut frame) = (i16::from(request[3]), request[4..8].to_vec());
        let encoded = match request[1] {
            18 => ApiVersionsResponse::default()
                .with_api_keys(vec![api(17), api(36)])
                .encode(&mut frame, version),
            17 => SaslHandshakeResponse::default().encode(&mut frame, version),
            _ => {
                let start = request.iter().rposition(|byte| *byte == b'{').unwrap();
                let signed: Value = serde_json::from_slice(&request[start..]).unwrap();
                let field = |name: &str| signed[name].as_str().unwrap_or("none");
                let text = format!(
                    "{} {}",
                    field("x-amz-security-token"),
                    field("x-amz-credential")
                );
                SaslAuthenticateResponse::default()
                    .with_error_code(58)
                    .with_error_message(Some(text.into()))
                    .encode(&mut frame, version)
            }
        };
        encoded.unwrap();
        client.write_all(&framed(&frame))?;
    }
}

/// STS and the container credentials endpoint.
fn aws(stream: TcpStream) -> io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(&stream), String::new());
    while reader.read_line(&mut request)? > 2 {}
    let length = request
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let length: u64 = length.map_or(0, |text| text.parse().unwrap());
    reader.take(length).read_to_string(&mut request)?;
    let local = |id: &str| {
        let keys = json!({"Code": "Success", "AccessKeyId": id, "SecretAccessKey": SECRET,
            "Token": "session", "Expiration": EXPIRY});
        keys.to_string()
    };
    let sts = |action: &str, id: &str| {
        format!(
            "<{action}Response><{action}Result><Credentials><AccessKeyId>{id}</AccessKeyId>\
             <SecretAccessKey>{SECRET}</SecretAccessKey><SessionToken>session</SessionToken>\
             <Expiration>{EXPIRY}</Expiration></Credentials></{action}Result></{action}Response>"
        )
    };
    let responses = [
        (
            "WebIdentityToken=web-token",
            sts("AssumeRoleWithWebIdentity", "WEB"),
        ),
        (
            "Credential=NAMED/ /us-west-2/sts/ ExternalId=ext SessionName=dr",
            sts("AssumeRole", "ROLE_BY_NAMED_KEY"),
        ),
        (
            "Credential=CONTAINER/ /eu-west-1/sts/",
            sts("AssumeRole", "ROLE_BY_CONTAINER"),
        ),
        ("/container pod-token", local("CONTAINER")),
    ];
    let mut responses = responses.iter();
    let found = responses.find(|(words, _)| words.split(' ').all(|word| request.contains(word)));
    let denied = "<E><Error><Code>AccessDenied</Code><Message>no</Message></Error></E>";
    let (status, body) = found.map_or((403, denied), |(_, body)| (200, body.as_str()));
    let length = body.len();
    write!(
        &stream,
        "HTTP/1.1 {status} Status\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

/// `variables` are separated by spaces, and `MOCK` in them is the URL of [`aws`].
fn authenticate(options: &str, variables: &str) -> Output {
    let variables = format!(
        "AWS_ENDPOINT_URL=MOCK AWS_EC2_METADATA_SERVICE_ENDPOINT=MOCK \
         AWS_SHARED_CREDENTIALS_FILE=profiles {variables}"
    );
    let variables = variables.replace("MOCK", &format!("http://{}", listen(aws)));
    let variables: Vec<_> = variables
        .split(' ')
        .filter_map(|it| it.split_once('='))
        .collect();
    let config = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=AWS_MSK_IAM\n\
         sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler\n\
         sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required \
         awsRegion=eu-west-1 {options};"
    );
    let profiles = format!("[dr]\naws_access_key_id=NAMED\naws_secret_access_key = {SECRET}");
    let files = [
        ("c", config.as_str()),
        ("profiles", profiles.as_str()),
        ("token", "web-token"),
    ];
    let arguments = format!(
        "mirrors --bootstrap-server {} --list --command-config c",
        listen(broker)
    );
    run(
        &arguments,
        &files.map(|(name, text)| (name, text.as_bytes())),
        &variables,
    )
}

#[test]
fn each_source_of_credentials_signs_and_a_failing_one_is_not_replaced_by_another() {
    let keys = &*format!("AWS_ACCESS_KEY_ID=VARIABLE AWS_SECRET_ACCESS_KEY={SECRET}");
    let web = &*format!("AWS_ROLE_ARN={ROLE} AWS_WEB_IDENTITY_TOKEN_FILE=token");
    let container = "AWS_CONTAINER_CREDENTIALS_FULL_URI=MOCK/container \
        AWS_CONTAINER_AUTHORIZATION_TOKEN=pod-token";
    let role = &*format!("awsRoleArn='{ROLE}' awsDebugCreds=true");
    let role_with_keys = &*format!(
        "{role} awsRoleAccessKeyId=NAMED awsRoleSecretAccessKey={SECRET} awsRoleExternalId=ext \
         awsRoleSessionName=dr awsStsRegion=us-west-2"
    );
    for (options, variables, expected) in [
        ("", keys, "none VARIABLE/"),
        ("", "AWS_PROFILE=dr", "none NAMED/"),
        ("", web, "session WEB/"),
        ("", container, "session CONTAINER/"),
        ("awsProfileName=dr", keys, "none NAMED/"),
        (role, container, "session ROLE_BY_CONTAINER/"),
        (role_with_keys, "", "session ROLE_BY_NAMED_KEY/"),
        ("", "", "no AWS credentials"),
        ("awsProfileName=absent", keys, "no AWS credentials"),
        (role, keys, "AccessDenied"),
        ("", &*web.replace("=token", "=c"), "AccessDenied"),
    ] {
        let output = authenticate(options, variables);
        assert_output(&output, 1, &[expected]);
        assert!(!output.stderr.contains(SECRET), "{output:?}");
    }
}

#[test]
fn a_huge_file_is_an_error_and_many_profiles_take_little_time() {
    let scratch = Scratch::new("aws");
    let file = scratch.path().join("f");
    // The container has credentials, but they are those of another identity.
    let authenticate_with = |variable: &str| {
        let container = "AWS_CONTAINER_CREDENTIALS_FULL_URI=MOCK/container";
        authenticate("", &format!("{container} {variable}={}", file.display()))
    };
    create_huge(&file);
    for variable in [
        "AWS_SHARED_CREDENTIALS_FILE",
        "AWS_CONFIG_FILE",
        &format!("AWS_ROLE_ARN={ROLE} AWS_WEB_IDENTITY_TOKEN_FILE"),
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ] {
        let expected = format!(
            "no AWS credentials: cannot read {}: it is larger than 4 MiB",
            file.display()
        );
        assert_output(&authenticate_with(variable), 1, &[&expected]);
    }
    let last = format!("[default]\naws_access_key_id=LAST\naws_secret_access_key={SECRET}");
    fs::write(&file, numbered("[p#]\nk=v\n", 100_000) + &last).unwrap();
    let output = authenticate_with("AWS_SHARED_CREDENTIALS_FILE");
    assert_output(&output, 1, &["none LAST/"]);
}
