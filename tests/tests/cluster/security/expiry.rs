//! Certificates are reported before they expire.

use std::time::{Duration, SystemTime};

use headwater_protocol::status::ProblemKind::CertificateExpiring;
use headwater_tests::kit::until_cleared;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate_is_reported_until_it_is_renewed() {
    let files = Files::new();
    files.certify(|params| params.not_after = (SystemTime::now() + Duration::from_secs(29 * 86_400)).into());
    let mut rw = Node::rw(files.0.path(), "rw");
    rw.set("tls-cert", files.path("cert").display()).set("tls-key", files.path("key").display());
    rw.start().await;
    let problems = rw.status().await.problems();
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert_eq!(problem.kind, CertificateExpiring);
    assert!(problem.detail.contains("/cert: the certificate expires at 2"), "{problem:?}");
    files.certify(|_| ());
    until_cleared(&rw, CertificateExpiring).await;
}
