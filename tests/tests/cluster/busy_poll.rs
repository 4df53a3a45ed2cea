//! The setting `busy_poll`, by counts of system calls. A sleep and a wake-up are both one.

use crate::fixtures::polling::assert_an_ro_polls;

#[tokio::test(flavor = "multi_thread")]
async fn an_shm_link_makes_no_system_calls_until_it_is_idle() {
    assert_an_ro_polls("shm").await;
}
