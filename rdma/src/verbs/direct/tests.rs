use std::net::{IpAddr, TcpListener, TcpStream};

use super::*;
use crate::verbs::{Listener, Side, open, route_with_tos};
use crate::{Access, BELL_WORDS, Export, Region};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn e3_a_queue_pair_for_direct_reads_carries_no_write() {
    let addresses = std::env::var("RDMA_ADDRESSES").unwrap();
    let [near, far] =
        <[&str; 2]>::from(addresses.split_once(',').unwrap()).map(|ip| ip.parse::<IpAddr>().unwrap());
    let (tcp, rdma) = (TcpListener::bind("127.0.0.1:0").unwrap(), Listener::bind((far, 0).into()).unwrap());
    let route = route_with_tos(rdma.address().unwrap(), Some(near), None, TIMEOUT).unwrap().embedded();
    let link = |side, stream: TcpStream| {
        let export = Export { id: 1, region: Region::create("test", 64).unwrap(), access: Access::Write };
        open(side, stream.into(), vec![export], Instant::now() + TIMEOUT, TIMEOUT).unwrap()
    };
    let (replica, rw) = std::thread::scope(|scope| {
        let rw =
            scope.spawn(|| link(Side::Accepting(rdma.accept().unwrap().unwrap()), tcp.accept().unwrap().0));
        let stream = TcpStream::connect(tcp.local_addr().unwrap()).unwrap();
        (link(Side::Connecting(route, Default::default()), stream), rw.join().unwrap())
    });
    let reader = &replica.shared.direct.readers[0];
    for (link, pair) in [(&replica, &reader.pair), (&rw, &rw.shared.direct.responders[1])] {
        let (own, to) = (&link.shared._registered[0], link.shared.peer[0].start.plus(BELL_WORDS));
        own.region().words()[63].store(7, Ordering::SeqCst);
        let work = Work::Write { from: own.local(63), words: 1, to };
        pair.post::<1>(&[WorkRequest { number: 0, signaled: true, work }]).unwrap();
        // A responder reports to the link's own completion queue, where an error closes the link.
        let began = Instant::now();
        while reader.poll() == State::Posted && rw.shared.with_queue(|queue| queue.progress()).is_ok() {
            assert!(began.elapsed() < TIMEOUT, "the write did not fail");
        }
    }
    for link in [replica, rw] {
        assert_eq!(link.shared.closing.exports()[0].region.words()[BELL_WORDS].load(Ordering::SeqCst), 0);
    }
}
