//! Schemathesis generates requests from the OpenAPI document, and checks the responses against it.
//!
//! `openapi/` has its settings, and the reason for each exception. For a longer run, set `SCHEMATHESIS_ARGS` to
//! `--seed 2 --max-examples 200`. It covers neither TLS, restricted users nor streams that stay open.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::flags::{API, HTTP};
use headwater_tests::kit::{NodeExt, cli, http_get, shard};
use serde_json::Value;

/// Returns the output of a command that must succeed.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");
    stdout.trim().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_with_authentication_conforms_to_its_document() {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("schemathesis");
    assert!(installed.exists(), "Schemathesis is missing: run scripts/install-deps --schemathesis");
    let settings = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster/openapi");
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();

    let (secret_file, users) = (path("secret"), path("users.toml"));
    fs::write(&secret_file, "the secret of the test cluster").unwrap();
    let secret = run(&mut cli("user ann --role admin --file").arg(&users).into_command());
    let flags = [
        HTTP,
        ("http-api", "on"),
        ("secret-file", &secret_file),
        ("users", &users),
        // A busy machine must not cause a 503.
        ("lease", "10s"),
        ("deadline", "30s"),
    ];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let example = shard("orders-1");
    cluster.client().await.append(&example, "placed".into()).await.unwrap();
    let ro = cluster.ros[0].http_address().await;

    // Given a URL, Schemathesis would skip the operation that serves the document.
    let (_, document) =
        http_get(&ro, "/v1/openapi.json", &format!("Authorization: Bearer ann:{secret}\r\n")).await;
    fs::write(path("openapi.json"), &document).unwrap();
    let report = run(Command::new("python3")
        .args(["-B", "-m", "schemathesis.cli", "--config-file"])
        .arg(settings.join("schemathesis.toml"))
        .args(["run", "openapi.json", "--url", &format!("http://{ro}")])
        .args(env::var("SCHEMATHESIS_ARGS").unwrap_or_default().split_whitespace())
        .env("PYTHONPATH", env::join_paths([installed, settings]).unwrap())
        .envs([("SECRET", &*secret), ("PYTHONHASHSEED", "0"), ("no_proxy", "127.0.0.1")])
        .current_dir(&dir));
    println!("{report}");

    let succeeded = fs::read_to_string(path("succeeded")).unwrap();
    let document: Value = serde_json::from_str(&document).unwrap();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            let operation = format!("{} {path}", method.to_uppercase());
            assert!(succeeded.lines().any(|line| line == operation), "{operation} never returned data");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_typescript_and_python_clients_have_types_and_work() {
    let installed = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("api-generators");
    assert!(installed.exists(), "the generators are missing: run scripts/install-deps --schemathesis");
    let cluster = Cluster::start(&API, &[]).await;
    let dir = tempfile::tempdir().unwrap();
    let address = cluster.rw.http_address().await;
    for (name, text) in [
        ("openapi.json", &*http_get(&address, "/v1/openapi.json", "").await.1),
        ("app.mts", include_str!("openapi/app.mts")),
        ("app.py", include_str!("openapi/app.py")),
        ("settings.json", r#"{"post_hooks": []}"#),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    std::os::unix::fs::symlink(installed.join("node_modules"), dir.path().join("node_modules")).unwrap();
    let script = "node_modules/.bin/openapi-typescript openapi.json -o api.d.ts
        node_modules/.bin/tsc --strict --skipLibCheck --module nodenext app.mts
        node app.mjs
        python3 -m openapi_python_client generate --path openapi.json --config settings.json --meta none --fail-on-warning
        python3 app.py";
    run(Command::new("sh")
        .args(["-ec", script])
        .env("PYTHONPATH", installed.join("python"))
        .envs([("API", &*format!("http://{address}")), ("no_proxy", "127.0.0.1")])
        .current_dir(&dir));
    assert_eq!(cluster.rw.status().await.entries, 5);
}
