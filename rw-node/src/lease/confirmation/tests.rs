use std::os::unix::net::UnixStream;

use headwater_rdma::{Access, Export, Region, shm};

use super::*;

fn later() -> Instant {
    std::thread::sleep(Duration::from_micros(1));
    Instant::now()
}

#[test]
fn only_reads_that_were_sent_after_the_arrival_confirm_it() {
    let confirmations = Confirmations::new(2, Arc::default());
    let [first, second] = [(); 2].map(|()| confirmations.replicas.add_fake(true));
    let joining = confirmations.replicas.add_fake(false);
    let before = later();
    let arrival = later();
    confirmations.record(&first, later());
    confirmations.record(&joining, later());
    assert!(!confirmations.hold(arrival), "only one of them counts");
    for too_early in [before, arrival] {
        confirmations.record(&second, too_early);
        assert!(!confirmations.hold(arrival));
    }
    confirmations.record(&second, later());
    assert!(confirmations.hold(arrival));
    // The slow echo of an earlier heartbeat takes nothing back.
    confirmations.record(&second, before);
    assert!(confirmations.hold(arrival) && !confirmations.hold(later()));
}

#[test]
fn a_voter_on_this_host_confirms_at_once_but_only_while_it_follows() {
    let region = Region::create("test", following::WORDS).unwrap();
    let exports = vec![Export { id: region::FOLLOWING, region: region.clone(), access: Access::Read }];
    let (near, far) = UnixStream::pair().unwrap();
    let patience = Duration::from_secs(60);
    let voter = std::thread::spawn(move || shm::link(far, exports, patience).unwrap());
    let confirmations = Confirmations::new(1, Arc::default());
    confirmations.replicas.add_fake_over(shm::link(near, Vec::new(), patience).unwrap());
    let _voter = voter.join().unwrap();
    assert!(!confirmations.are_immediate());
    for follows in [true, false, true] {
        region.words()[following::IS_FOLLOWING].store(follows.into(), Ordering::SeqCst);
        assert_eq!(confirmations.hold(later()), follows);
        assert_eq!(confirmations.are_immediate(), follows);
    }
    assert!(Confirmations::new(0, Arc::default()).are_immediate());
}

#[tokio::test]
async fn one_confirmation_ends_the_waits_of_all_earlier_requests() {
    let confirmations = Confirmations::new(1, Arc::default());
    let voter = confirmations.replicas.add_fake(true);
    let deadline = Instant::now() + Duration::from_secs(600);
    let wait = || Box::pin(confirmations.obtain(later(), deadline));
    let mut earlier = [wait(), wait()];
    let sent = later();
    let mut next = wait();
    assert!(earlier.iter_mut().all(|wait| wait.now_or_never().is_none()));
    confirmations.record(&voter, sent);
    assert!(earlier.iter_mut().all(|wait| wait.now_or_never().is_some()));
    assert!((&mut next).now_or_never().is_none());
}

/// A voter of release db3af3b2 exports no word to read.
#[tokio::test]
async fn a_voter_that_cannot_be_read_confirms_by_echoing_a_heartbeat_that_follows_the_request() {
    let confirmations = Arc::new(Confirmations::new(1, Arc::default()));
    let voter = confirmations.replicas.add_fake(true);
    let echo = |clock_us| voter.progress.words()[progress::CLOCK_ECHO].store(clock_us, Ordering::SeqCst);
    tokio::spawn(confirmations.clone().ask(Arc::downgrade(&voter)));
    for _ in 0..2 {
        let arrival_us = lease_clock_us();
        let arrival = later();
        let deadline = arrival + Duration::from_secs(30);
        let respond = async {
            let wanted_us = || confirmations.replicas.schedule.heartbeat_wanted_us();
            while wanted_us() <= arrival_us {
                assert!(Instant::now() < deadline, "no heartbeat was requested");
                sleep(ECHO_POLL).await;
            }
            echo(wanted_us());
            sleep(ECHO_POLL * 5).await;
            assert!(!confirmations.hold(arrival), "that heartbeat may be older than the request");
            echo(wanted_us() + 1);
        };
        tokio::join!(confirmations.obtain(arrival, deadline), respond);
        assert!(confirmations.hold(arrival));
    }
}
