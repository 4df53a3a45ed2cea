//! Each TLS mistake is reported with its cause.

use headwater_protocol::frame::OPENING_BYTES;
use headwater_security::{Certificate, Guard, Stream};
use headwater_tests::kit::cli;
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};

use super::*;

/// What `headwater` prints when it cannot connect over TLS.
fn client_error(node: &Node, ca: &Path) -> String {
    let output =
        cli(&["head", "s", "--nodes", node.address(), "--tls-ca", ca.to_str().unwrap()]).run_blocking();
    assert_ne!(output.code, 0);
    output.stderr
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_certificate_is_explained_by_the_node_and_by_its_clients() {
    async fn check(files: &Files, expected: &str) {
        let mut node = files.rw();
        node.start().await;
        let error = client_error(&node, &files.path("ca"));
        assert!(error.contains(expected) && error.contains(node.address()), "{error}");
        node.logged(expected).await;
    }
    type Mistake = fn(&mut CertificateParams);
    let mistakes: [(Mistake, &str); 6] = [
        (
            |params| *params = CertificateParams::new(["db.example".into(), "192.0.2.1".into()]).unwrap(),
            "valid for db.example, 192.0.2.1, not for 127.0.0.1",
        ),
        (|params| params.subject_alt_names.clear(), "has no subjectAltName"),
        (|params| params.not_after = date_time_ymd(2001, 2, 3), "expired at 2001-02-03T00:00:00Z"),
        (|params| params.not_before = date_time_ymd(3001, 2, 3), "not valid before 3001-02-03"),
        (|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "is a CA certificate"),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "not a server"),
    ];
    let files = Files::new();
    for (mistake, expected) in mistakes {
        files.certify(mistake);
        check(&files, expected).await;
    }
    files.certify(|_| ());
    fs::copy(Files::new().path("ca"), files.path("ca")).unwrap();
    check(&files, "not signed by a trusted CA").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_with_the_wrong_file() {
    let files = Files::new();
    let [cert, key, ca] = ["cert", "key", "ca"].map(|name| files.read(name));
    for (flag, contents, expected) in [
        ("tls-cert", key.clone(), "wrong: expected a PEM certificate, but the file holds a private key"),
        ("tls-ca", key.clone(), "wrong: expected a PEM certificate, but the file holds a private key"),
        ("tls-key", cert.clone(), "wrong: expected a PEM private key, but the file holds a certificate"),
        ("tls-cert", String::new(), "wrong: expected a PEM certificate, but the file is empty"),
        ("tls-key", "\n".into(), "wrong: expected a PEM private key, but the file is empty"),
        ("tls-key", key.replace('\n', " "), "truncated or malformed"),
        ("tls-key", key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "decrypt it"),
        ("tls-cert", cert.replace("CERTIFICATE", "CERTIFICATE REQUEST"), "signing request"),
        ("tls-key", Files::new().read("key"), "wrong: the private key does not match"),
        ("tls-cert", ca + &cert, "does not match the first certificate"),
    ] {
        fs::write(files.path("wrong"), contents).unwrap();
        let mut node = files.rw();
        let earlier = node.log().len();
        node.set(flag, files.path("wrong").display()).spawn();
        assert!(!node.exited().await.success());
        let log = &node.log()[earlier..];
        assert!(log.contains(expected) && !log.contains(key.lines().nth(1).unwrap()), "{flag}: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_client_is_told_that_the_node_has_tls_off() {
    let cluster = Cluster::start(&[], &[]).await;
    let error = client_error(&cluster.rw, &Files::new().path("ca"));
    assert!(error.contains("has TLS off"), "{error}");
}

/// A node accepts plaintext on loopback, so a stand-in gives its guard a remote peer address.
#[tokio::test]
async fn a_plaintext_client_is_told_to_use_tls() {
    let files = Files::new();
    let certificate = Some(Certificate::open(&files.path("cert"), &files.path("key")).unwrap());
    let guard = Guard { users: None, certificate };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = async {
        let (mut stream, mut preamble) =
            (Stream::Plain(listener.accept().await.unwrap().0), [0; OPENING_BYTES]);
        stream.read_exact(&mut preamble).await.unwrap();
        preamble[FLAGS_AT] = guard.flags(&stream, "192.0.2.1:1".parse().unwrap(), &preamble).0;
        stream.write_all(&preamble).await.unwrap();
    };
    let error = tokio::join!(Connection::open(&address, PATIENCE), node).0.err().unwrap().to_string();
    assert!(error.contains("requires TLS") && error.contains("--tls-ca"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ros_attach_again_after_the_rw_was_paused_during_their_handshake() {
    let files = Files::new();
    let cluster = files.cluster(&["shm", "tcp"]).await;
    cluster.rw.pause();
    for ro in &cluster.ros {
        ro.logged("the handshake timed out").await;
    }
    cluster.rw.resume();
    for ro in &cluster.ros {
        ro.attached().await;
    }
}
