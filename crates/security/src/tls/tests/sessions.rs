//! Bytes through a session of `tarn_transport`, which has no certificates of its own to test with.

use super::*;

#[tokio::test]
async fn bytes_pass_both_ways_at_once_in_pieces_of_any_size() {
    const SIZES: [usize; 8] = [1, 7, 8_192, 16_383, 16_384, 16_385, 262_144, 700_001];
    let files = Files::new();
    let bytes: Vec<u8> = (0..5_000_000_u32).map(|at| (at % 251) as u8).collect();
    let exchange = async |end: Result<Transport, String>| {
        let (mut reader, mut writer) = tokio::io::split(end.unwrap());
        let writing = async {
            let (mut rest, mut sizes) = (&bytes[..], SIZES.into_iter().cycle());
            while !rest.is_empty() {
                let piece = rest
                    .split_off(..rest.len().min(sizes.next().unwrap()))
                    .unwrap();
                writer.write_all(piece).await.unwrap();
            }
            writer.shutdown().await.unwrap();
        };
        let reading = async {
            let (mut got, mut piece) = (Vec::new(), vec![0; SIZES[7]]);
            for size in SIZES.into_iter().rev().cycle() {
                match reader.read(&mut piece[..size]).await.unwrap() {
                    0 => break,
                    len => got.extend_from_slice(&piece[..len]),
                }
            }
            assert!(got == bytes, "{} bytes came", got.len());
        };
        tokio::join!(writing, reading);
    };
    for keys in ["", "protocol=TLSv1.2"] {
        let target = files.target(keys, "localhost").await;
        let [client, server] = connect(&target, &files.server("")).await;
        tokio::join!(exchange(client), exchange(server));
    }
}

#[tokio::test]
async fn a_session_takes_little_for_a_peer_that_does_not_read() {
    let files = Files::new();
    let [_client, server] = connect(&files.target("", "localhost").await, &files.server("")).await;
    let mut server = server.unwrap();
    let (writer, bytes) = (server.split().1, vec![0; 1 << 20]);
    let taken: usize = (0..64).filter_map(|_| writer.try_write(&bytes).ok()).sum();
    // With what the kernel holds for both ends.
    assert!((1..4 << 20).contains(&taken), "{taken}");
    assert!(writer.try_flush().is_err() && writer.file_sender().is_none());
}

#[tokio::test]
async fn a_client_names_its_host_and_knows_a_port_without_tls() {
    let target = Files::new().target("", "broker.example.com").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, options) = (listener.local_addr().unwrap(), SocketOptions::default());
    for answer in ["", "HTTP/1.1 400 Bad Request\r\n"] {
        let answering = async {
            let (mut peer, mut hello) = (listener.accept().await.unwrap().0, vec![0; 4_096]);
            let len = peer.read(&mut hello).await.unwrap();
            assert!(String::from_utf8_lossy(&hello[..len]).contains("broker.example.com"));
            peer.write_all(answer.as_bytes()).await.unwrap();
        };
        let connecting = Transport::connect(address, Some(&target), &options);
        let outcome = tokio::join!(connecting, answering).0;
        let cause = outcome.map_err(|error| cause_at_client(&error).unwrap());
        assert_says(&cause, "security.protocol", answer);
    }
}
