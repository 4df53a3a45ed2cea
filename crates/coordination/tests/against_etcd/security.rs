//! TLS and authentication.

use std::fs;

use etcd_client::{Client, ConnectOptions};
use headwater_coordination::{Coordinator, Security};
use headwater_tests::cluster::{eventually, free_port};

use crate::etcd::Etcd;
use crate::{LONG, acquire, candidate, coordinator, renewed};

async fn secured(endpoint: &str, security: &Security) -> Coordinator {
    Coordinator::connect_with(&[endpoint.into()], "test", LONG, security.clone())
        .await
        .expect("valid settings")
}

async fn rejection(coordinator: &Coordinator) -> String {
    coordinator.last().await.expect_err("the request is rejected").to_string()
}

async fn root(etcd: &Etcd) -> Client {
    let options = ConnectOptions::new().with_user("root", "sesame");
    Client::connect([etcd.endpoint()], Some(options)).await.expect("root can authenticate")
}

#[tokio::test]
async fn tls_verifies_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    let [(server, server_key), (client, client_key)] = ["server", "client"].map(|name| {
        let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let (cert, key) = (dir.path().join(name), dir.path().join(format!("{name}.key")));
        fs::write(&cert, pair.cert.pem()).unwrap();
        fs::write(&key, pair.signing_key.serialize_pem()).unwrap();
        (cert, key)
    });
    let url = format!("https://127.0.0.1:{}", free_port());
    let _etcd = Etcd::start_with(&[
        &format!("--listen-client-urls={url}"),
        &format!("--cert-file={}", server.display()),
        &format!("--key-file={}", server_key.display()),
        &format!("--trusted-ca-file={}", client.display()),
        "--client-cert-auth",
    ])
    .await;
    let anonymous = Security { ca: Some(server), ..Security::default() };
    let mut security = anonymous.clone();
    (security.cert, security.key) = (Some(client.clone()), Some(client_key));
    renewed(&acquire(&secured(&url, &security).await, "a", 1).await).await;

    let mut marked = security.clone();
    for path in [&mut marked.ca, &mut marked.cert, &mut marked.key].into_iter().flatten() {
        let pem = fs::read_to_string(&path).unwrap();
        path.as_mut_os_string().push(".bom");
        fs::write(path, format!("\u{feff}{pem}")).unwrap();
    }
    assert_eq!(secured(&url, &marked).await.last().await.unwrap(), Some(candidate("a", 1)));

    rejection(&secured(&url, &anonymous).await).await;
    security.ca = Some(client);
    let error = rejection(&secured(&url, &security).await).await;
    assert!(error.contains("invalid peer certificate"), "{error}");
}

#[tokio::test]
async fn the_lease_survives_enabling_auth_a_restart_and_a_new_password() {
    let mut etcd = Etcd::start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "sesame\n").unwrap();
    let mut security = Security::default();
    (security.user, security.password_file) = (Some("ann".into()), Some(file.path().into()));
    let ann = secured(etcd.endpoint(), &security).await;
    let lease = acquire(&ann, "a", 1).await;
    let works = async || {
        renewed(&lease).await;
        assert_eq!(ann.last().await.unwrap(), Some(candidate("a", 1)));
    };
    etcd.enable_auth("ann", "sesame").await.unwrap();
    works().await;
    etcd.kill();
    etcd.restart().await;
    works().await;
    for (saved, password) in [("rotated", "rotated"), ("\u{feff}a\r\n", "a"), ("\u{feff}b", "\u{feff}b")] {
        fs::write(&file, saved).unwrap();
        root(&etcd).await.user_change_password("ann", password).await.unwrap();
        works().await;
    }

    for userinfo in ["", "ann:sesame@"] {
        let error = rejection(&coordinator(&[&format!("{userinfo}{}", etcd.endpoint())], LONG).await).await;
        assert!(error.contains("etcd_password_file") && !error.contains("sesame"), "{error}");
    }
}

#[tokio::test]
async fn an_expired_token_is_replaced_within_the_request() {
    // Unlike etcd's simple tokens, a JWT expires even while it is in use.
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, "signing key").unwrap();
    let jwt = format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=2s", key.path().display());
    let etcd = Etcd::start_with(&[&jwt]).await;
    etcd.enable_auth("ann", "sesame").await.unwrap();
    let ann = coordinator(&[&format!("http://ann:sesame@{}", etcd.endpoint())], LONG).await;
    ann.last().await.unwrap();
    let mut later = root(&etcd).await;
    eventually("a later token has expired", async || later.get("/", None).await.err()).await;
    ann.last().await.unwrap();
}
