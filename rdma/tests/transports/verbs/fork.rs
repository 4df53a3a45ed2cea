//! Forked children. The parent is a process of its own, because no test may have used verbs in it.
#![allow(unsafe_code)]

use headwater_rdma::verbs::{inventory, why_unusable_here};

use super::*;

const PARENT: &str = "HEADWATER_RDMA_TEST_FORKS";

/// Runs `body` in a forked child.
fn in_child(body: impl Fn() + Send + Sync + 'static) {
    let body = move || {
        body();
        Ok(())
    };
    let mut command = Command::new("true");
    // SAFETY: the C library keeps its allocator usable after a fork, and no other thread holds a lock that `body` takes.
    assert!(unsafe { command.pre_exec(body) }.status().unwrap().success());
}

fn write_over_a_new_link() {
    assert_eq!(why_unusable_here(), None);
    inventory().unwrap();
    let log = export(LOG, 64, Access::Write);
    let (_owner, link) = crate::common::verbs(vec![log.clone()], vec![]);
    link.write(LOG, DATA, &[7]).unwrap();
    wait_for("the write", || word(&log.region, DATA) == 7);
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn a_child_can_use_verbs_only_if_its_parent_has_not() {
    if std::env::var_os(PARENT).is_none() {
        let mut parent = Command::new(std::env::current_exe().unwrap());
        parent.args(["--ignored", "--nocapture", "a_child_can_use_verbs"]).env(PARENT, "1");
        let output = parent.output().unwrap();
        return assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }
    verbs::protect_from_forks();
    assert_eq!(why_unusable_here(), None);
    in_child(write_over_a_new_link);

    write_over_a_new_link();
    let [near, far] = verbs_addresses();
    let inherited = Listener::bind((far, 0).into()).unwrap();
    inherited.stop();
    in_child(move || {
        let why = why_unusable_here().unwrap();
        assert!(why.contains("forked") && why.contains("spawn"), "{why}");
        let errors = [
            inventory().unwrap_err().to_string(),
            verbs::discover().unwrap_err().to_string(),
            verbs::devices().unwrap_err().to_string(),
            verbs::route_with_tos((far, 1).into(), Some(near), None, DEADLINE).err().unwrap().to_string(),
            Listener::bind((far, 0).into()).err().unwrap().to_string(),
            inherited.accept().err().unwrap().to_string(),
        ];
        assert!(errors.iter().all(|error| error.ends_with(why)), "{errors:?}");
    });
    write_over_a_new_link();
}
