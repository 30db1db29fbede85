//! Logins against a scripted broker: what no real one can be asked to do, and Amazon's mechanism.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::{ClientError, Connection, ConnectionOptions, Handle, Peer};
use tarn_security::{Login, LoginRules};
use tarn_wire::messages::api_versions_response::ApiVersion;
use tarn_wire::messages::{
    ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeResponse,
};
use tarn_wire::{ApiKey, Str, decode_exact, decode_request_header, response_frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const PLAIN: [&str; 2] = [
    "PLAIN",
    "org.apache.kafka.common.security.plain.PlainLoginModule required username=u password=hunter2;",
];

/// When each login came, and its message.
type Logins = Arc<Mutex<Vec<(Instant, Bytes)>>>;

/// Logs in at a broker that takes one connection only, and gives `answer` to each login.
async fn open(
    login: [&str; 2],
    answer: SaslAuthenticateResponse,
) -> Result<(Connection, Logins), ClientError> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let logins = Logins::default();
    let seen = logins.clone();
    tokio::spawn(async move { serve(listener.accept().await?.0, answer, seen).await });
    let keys = ["sasl.mechanism", "sasl.jaas.config"]
        .into_iter()
        .zip(login);
    let mut options = ConnectionOptions::default();
    options.security.login = Some(Login::new(&keys.collect(), &LoginRules::default()).unwrap());
    Ok((
        Connection::open(Peer::bootstrap(address.parse()?), options).await?,
        logins,
    ))
}

async fn serve(
    mut socket: TcpStream,
    answer: SaslAuthenticateResponse,
    logins: Logins,
) -> std::io::Result<()> {
    let api = |key: ApiKey| ApiVersion {
        api_key: key.0,
        max_version: 1,
        ..ApiVersion::default()
    };
    let versions = ApiVersionsResponse {
        api_keys: [
            ApiKey::HEARTBEAT,
            ApiKey::SASL_HANDSHAKE,
            ApiKey::SASL_AUTHENTICATE,
        ]
        .map(api)
        .into(),
        ..ApiVersionsResponse::default()
    };
    let mut last = ApiKey::API_VERSIONS;
    loop {
        let mut frame = vec![0; socket.read_u32().await? as usize];
        socket.read_exact(&mut frame).await?;
        let (header, body) = decode_request_header(frame.into()).unwrap();
        let (key, id, version) = (header.key, header.correlation_id, header.version);
        assert_eq!(
            last == ApiKey::SASL_HANDSHAKE,
            key == ApiKey::SASL_AUTHENTICATE
        );
        last = key;
        let frame = match key {
            ApiKey::API_VERSIONS => response_frame(key, id, version, &versions),
            ApiKey::SASL_HANDSHAKE => {
                response_frame(key, id, version, &SaslHandshakeResponse::default())
            }
            ApiKey::SASL_AUTHENTICATE => {
                let request: SaslAuthenticateRequest = decode_exact(body, version).unwrap();
                logins.lock().push((Instant::now(), request.auth_bytes));
                response_frame(key, id, version, &answer)
            }
            _ => {
                tokio::time::sleep(Duration::from_millis(2)).await;
                response_frame(key, id, version, &HeartbeatResponse::default())
            }
        };
        socket
            .write_all(&frame.unwrap().to_bytes().unwrap())
            .await?;
    }
}

fn lasting(session_lifetime_ms: i64) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        session_lifetime_ms,
        ..SaslAuthenticateResponse::default()
    }
}

#[tokio::test]
async fn a_shared_connection_logs_in_again_under_its_callers_at_most_once_a_second() {
    let (connection, logins) = open(PLAIN, lasting(1000)).await.unwrap();
    let handle = Handle::new(connection, None);
    let caller = || async {
        while logins.lock().len() < 3 {
            handle.call(&HeartbeatRequest::default()).await.unwrap();
        }
    };
    let all = async { tokio::join!(caller(), caller(), caller(), caller()) };
    tokio::time::timeout(Duration::from_secs(60), all)
        .await
        .unwrap();
    for pair in logins.lock().windows(2) {
        assert!(pair[1].0 - pair[0].0 >= Duration::from_secs(1));
    }
}

#[tokio::test]
async fn requests_are_pipelined_only_while_the_session_outlasts_their_wait() {
    for (lifetime_ms, may) in [
        (0, true),
        (-1, true),
        (i64::MAX, true),
        (3_600_000, true),
        (29_000, false),
    ] {
        let (connection, _) = open(PLAIN, lasting(lifetime_ms)).await.unwrap();
        assert_eq!(connection.may_pipeline(), may, "{lifetime_ms}");
    }
}

#[tokio::test]
async fn a_new_login_that_was_cancelled_ends_the_connection() {
    let (mut connection, _) = open(PLAIN, lasting(1)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    let request = HeartbeatRequest::default();
    tokio::select! {
        biased;
        _ = connection.call(&request) => panic!("answered without a wait"),
        () = std::future::ready(()) => {}
    }
    assert!(matches!(
        connection.call(&request).await,
        Err(ClientError::Closed { .. })
    ));
}

#[tokio::test]
async fn a_password_that_the_broker_quotes_gets_into_no_error() {
    let answer = SaslAuthenticateResponse {
        error_code: 58,
        error_message: Some(Str::from("hunter2 is wrong")),
        ..lasting(0)
    };
    let text = format!("{:?}", open(PLAIN, answer).await.unwrap_err());
    assert!(
        text.contains("SASL_AUTHENTICATION_FAILED") && !text.contains("hunter2"),
        "{text}"
    );
}

/// The signature itself is compared with Amazon's in `tarn-security`.
#[tokio::test]
async fn aws_msk_iam_signs_for_the_brokers_host_and_anew_for_each_login() {
    let jaas = "software.amazon.msk.auth.iam.IAMLoginModule required awsAccessKeyId=AKID \
                awsSecretAccessKey=hunter2 awsRegion=eu-west-1;";
    let answer = SaslAuthenticateResponse {
        auth_bytes: r#"{"version":"2020_10_22","request-id":"1"}"#.into(),
        ..lasting(1)
    };
    let (mut connection, logins) = open(["AWS_MSK_IAM", jaas], answer).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    connection.call(&HeartbeatRequest::default()).await.unwrap();
    let logins = logins.lock();
    assert_ne!(logins[0].1, logins[1].1);
    let message = str::from_utf8(&logins[1].1).unwrap();
    for part in [
        r#""version":"2020_10_22""#,
        r#""host":"127.0.0.1""#,
        r#""action":"kafka-cluster:Connect""#,
        r#""x-amz-credential":"AKID/20"#,
        "/eu-west-1/kafka-cluster/aws4_request",
    ] {
        assert!(
            message.contains(part) && !message.contains("hunter2"),
            "{message}"
        );
    }
}
