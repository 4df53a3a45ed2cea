//! The replica's effects on the application's process and build.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::{env, fs, io};

use headwater_tests::kit::shard;
use tokio::task::block_in_place;

use super::*;
use crate::fixtures::embedded::{assert_local, counts, over, start};

/// The RW's address, in the process that runs only the test below.
const RW_VARIABLE: &str = "TEST_EMBEDDED_RW";

fn lines(file: &str, patterns: &[&str]) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/self/{file}")).unwrap();
    text.lines()
        .filter(|line| patterns.iter().any(|pattern| line.contains(pattern)))
        .map(Into::into)
        .collect()
}

fn descriptors() -> Vec<String> {
    let targets = fs::read_dir("/proc/self/fd").unwrap().flat_map(|entry| entry?.path().read_link());
    targets.map(|target| target.display().to_string()).collect()
}

/// Asserts that a forked child gets errors, and drops its only handle there.
#[allow(unsafe_code)]
fn fork(replica: blocking::Replica) -> blocking::Replica {
    let map = replica.head_map("").unwrap();
    let (parent, mut command) = (Arc::new(Mutex::new(Some(replica))), Command::new("true"));
    let child = parent.clone();
    let in_child = move || {
        let replica = child.lock().unwrap().take().unwrap();
        let errors = [replica.head(&shard("s"), Eventual).err(), replica.session().delete(&shard("s")).err()];
        let is_clear =
            errors.iter().all(|error| error.as_ref().is_some_and(|e| e.to_string().contains("fork")));
        let is_clear =
            is_clear && map.blocking_read(Eventual).is_err_and(|error| error.to_string().contains("fork"));
        if is_clear && replica.status().problem.is_some() { Ok(()) } else { Err(io::ErrorKind::Other.into()) }
    };
    // SAFETY: no other thread uses the mutex, and the C library keeps its allocator usable after a fork.
    assert!(unsafe { command.pre_exec(in_child) }.status().unwrap().success());
    parent.lock().unwrap().take().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn it_survives_a_fork_and_leaves_nothing_behind() {
    let Ok(rw) = env::var(RW_VARIABLE) else {
        let ((cluster, _), mut test) = (start(&[]).await, Command::new(env::current_exe().unwrap()));
        test.arg("it_survives_a_fork_and_leaves_nothing_behind").env(RW_VARIABLE, cluster.rw.address());
        let output = String::from_utf8(test.output().unwrap().stdout).unwrap();
        return assert!(output.contains("ok. 1 passed"), "{output}");
    };
    let options = Options { nodes: vec![rw], deadline: PATIENCE, ..Options::default() };
    let signals = || lines("status", &["SigIgn", "SigCgt"]);
    let resources = || (lines("status", &["Threads"]), lines("maps", &["memfd:"]), descriptors());
    let before = (signals(), resources());
    for transport in [Choice::Shm, Choice::Tcp] {
        let replica = Replica::open(options.clone(), over(transport)).await.unwrap();
        assert_local(&replica, &replica.client().unwrap().session()).await;
        block_in_place(|| {
            let replica = fork(blocking::Replica::open(options.clone(), over(transport)).unwrap());
            let (seqno, _) = replica.session().append(&shard("s"), "parent".into()).unwrap();
            assert_eq!(replica.head(&shard("s"), Strong).unwrap().entry.unwrap().seqno, seqno);
            assert_eq!((counts(replica.status()), &signals()), ((1, 0), &before.0));
            for (table, listening, inode) in [("net/tcp", " 0A ", 9), ("net/unix", " 00010000 ", 6)] {
                for line in lines(table, &[listening]) {
                    let socket = format!("socket:[{}]", line.split_whitespace().nth(inode).unwrap());
                    assert!(!descriptors().contains(&socket), "a listener: {line}");
                }
            }
        });
        drop(replica);
        eventually("all resources are freed", async || (resources() == before.1).then_some(())).await;
    }
}

#[test]
fn it_needs_no_etcd_s3_sql_or_http_library() {
    let arguments = "tree --offline --package headwater-embedded --edges normal --prefix none";
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(arguments.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let tree = String::from_utf8_lossy(&output.stdout);
    assert!(tree.contains("headwater-replica"), "{output:?}");
    let unwanted = "etcd tonic s3 aws-sdk object_store sql pgwire postgres http hyper axum reqwest ureq";
    for package in tree.lines().filter_map(|line| line.split(' ').next()) {
        assert!(!unwanted.split(' ').any(|name| package.contains(name)), "it depends on {package}");
    }
}
