//! Hosts whose MTUs differ, whose addresses and ports change, or whose connection packets are lost.

use headwater_rdma::Post;
use headwater_rdma::verbs::{bind_listener, inventory, mtu_of, resolve_route};

use super::failures::interface;
use super::*;

/// A change of the network, which is undone on drop.
struct Change(String);

impl Change {
    fn new(apply: &str, undo: &str) -> Change {
        run(apply);
        Change(undo.into())
    }

    fn mtu(interface: &str, mtu: u32) -> Change {
        let before = std::fs::read_to_string(format!("/sys/class/net/{interface}/mtu")).unwrap();
        Change::new(
            &format!("ip link set {interface} mtu {mtu}"),
            &format!("ip link set {interface} mtu {before}"),
        )
    }

    fn address(interface: &str, ip: IpAddr) -> Change {
        let command = |verb| format!("ip address {verb} {ip}/32 dev {interface}");
        Change::new(&command("add"), &command("del"))
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        run(&self.0);
    }
}

fn run(command: &str) {
    let words = Vec::from_iter(command.split_whitespace());
    assert!(Command::new(words[0]).args(&words[1..]).status().unwrap().success(), "{command}");
}

/// Whether the devices are those of `scripts/soft-roce`, whose network a test may change.
fn is_virtual() -> bool {
    verbs_addresses().map(interface) == ["port0", "port1"]
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn a_link_uses_the_lower_mtu_in_both_directions() {
    const WORDS: usize = 4_096;
    let [small, large] = verbs_addresses();
    let _jumbo = is_virtual().then(|| ["port1", "plug1", "plug0"].map(|name| Change::mtu(name, 9000)));
    let mtu = |ip| mtu_of(&inventory().unwrap(), ip);
    if is_virtual() {
        assert_eq!([small, large].map(mtu), [Some(1024), Some(4096)]);
    }
    for (near, far, peer_mtu) in
        [(large, small, mtu(small)), (small, large, mtu(large)), (large, small, Some(300))]
    {
        let listener = Listener::bind((far, 0).into()).unwrap();
        let (stream, accepted) = tcp_sockets();
        let route =
            resolve_route(listener.address().unwrap(), Some(near), Some(106), peer_mtu, DEADLINE).unwrap();
        let logs = [(); 2].map(|()| export(LOG, DATA + WORDS, Access::Write));
        let table = export(TABLE, 64, Access::Read);
        table.region.words()[DATA].store(5, Ordering::SeqCst);
        let link = |side, stream, log: &Export| {
            verbs::link_with_lease(side, stream, vec![log.clone(), table.clone()], DEADLINE, DEADLINE)
                .unwrap()
        };
        let links = thread::scope(|scope| {
            let connecting =
                scope.spawn(|| link(Side::Connecting(route.embedded(), TOKEN), stream, &logs[1]));
            let request = listener.accept().unwrap().unwrap();
            assert_eq!(request.type_of_service(), Some(106));
            let accepting = link(Side::Accepting(request), accepted, &logs[0]);
            [connecting.join().unwrap(), accepting]
        });
        for (link, log) in links.iter().zip(&logs) {
            let write = Post::Write { region: LOG, at_word: DATA, words: &[7; WORDS] };
            link.post(&[write, Post::Ring { region: LOG }]).unwrap();
            wait_for("the doorbell", || log.region.rings() > 0);
            assert!((DATA..DATA + WORDS).all(|i| word(&log.region, i) == 7), "{}", close_reason(&**link));
        }
        wait_for("a direct read", || links[0].read_directly(TABLE, DATA) == Some(5));
    }
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn the_inventory_is_reused_until_the_host_changes() {
    let reused = || {
        let mut last = inventory().unwrap();
        wait_for("reuse", || Arc::ptr_eq(&std::mem::replace(&mut last, inventory().unwrap()), &last));
        last
    };
    let [near, _] = verbs_addresses();
    assert!(reused().usable().iter().any(|address| address.ip == near));
    if !is_virtual() {
        return;
    }
    let added = IpAddr::from([10, 9, 0, 21]);
    // Each with whether it is visible when `ip` exits. The kernel defers the loss of a carrier.
    let changes: [(&dyn Fn() -> Change, bool); 3] = [
        (&|| Change::address("port0", added), true),
        (&|| Change::mtu("port0", 2200), true),
        (&|| Change::new("ip link set plug0 down", "ip link set plug0 up"), false),
    ];
    let described = |inventory: &verbs::Inventory| format!("{inventory:?}");
    for (change, is_immediate) in changes {
        let cached = reused();
        let before = described(&cached);
        let change = change();
        assert!(!is_immediate || !Arc::ptr_eq(&cached, &inventory().unwrap()));
        wait_for("the change", || described(&inventory().unwrap()) != before);
        drop(change);
        wait_for("its reversal", || described(&inventory().unwrap()) == before);
    }
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn a_listener_for_one_device_accepts_at_its_new_address_and_on_no_other_device() {
    let [near, far] = verbs_addresses();
    let device_of = |ip| {
        let inventory = inventory().unwrap();
        inventory.usable().iter().find(|address| address.ip == ip).map(|address| address.device.clone())
    };
    let listener = bind_listener("[::]:0".parse().unwrap(), Some(&device_of(far).unwrap())).unwrap();
    let added = if is_virtual() { IpAddr::from([10, 9, 0, 22]) } else { far };
    let _added = is_virtual().then(|| Change::address("port1", added));
    wait_for("the address", || device_of(added).is_some());
    let connect = |from, to: IpAddr, token| {
        let to = (to, listener.address().unwrap().port()).into();
        let route = verbs::route_with_tos(to, Some(from), None, DEADLINE).unwrap();
        let (stream, _far) = tcp_sockets();
        // The test drops each request that it receives, so both attempts fail.
        assert!(
            verbs::link_with_lease(Side::Connecting(route, token), stream, vec![], DEADLINE, DEADLINE)
                .is_err()
        );
    };
    thread::scope(|scope| {
        let tokens =
            scope.spawn(|| Vec::from_iter(std::iter::from_fn(|| Some(listener.accept().unwrap()?.token))));
        connect(far, near, [1; TOKEN_BYTES]);
        connect(near, added, TOKEN);
        listener.stop();
        assert_eq!(tokens.join().unwrap(), [TOKEN]);
    });
}

#[test]
#[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
fn a_link_opens_although_the_last_connection_packet_is_lost() {
    let [near, far] = verbs_addresses();
    let (stream, accepted) = tcp_sockets();
    let listener = Listener::bind((far, 0).into()).unwrap();
    let route = verbs::route_with_tos(listener.address().unwrap(), Some(near), None, DEADLINE).unwrap();
    let logs = [(); 2].map(|()| export(LOG, 64, Access::Write));
    let link = |side, stream, log: &Export| {
        verbs::link_with_lease(side, stream, vec![log.clone()], DEADLINE, DEADLINE).unwrap()
    };
    let links = thread::scope(|scope| {
        let connecting = scope.spawn(|| link(Side::Connecting(route.embedded(), TOKEN), stream, &logs[1]));
        let request = listener.accept().unwrap().unwrap();
        // The reply arrives, but not its confirmation. A `Cut` would make rdma_cm abort the attempt.
        let _loss = is_virtual()
            .then(|| Change::new("tc qdisc add dev plug1 root pfifo limit 0", "tc qdisc del dev plug1 root"));
        let accepting = link(Side::Accepting(request), accepted, &logs[0]);
        [connecting.join().unwrap(), accepting]
    });
    assert!(links[0].direct_readers() > 0);
    for (link, log) in links.iter().zip(&logs) {
        link.post(&[Post::Write { region: LOG, at_word: DATA, words: &[7] }, Post::Ring { region: LOG }])
            .unwrap();
        wait_for("the doorbell", || log.region.rings() > 0);
        assert_eq!(word(&log.region, DATA), 7);
    }
    links[1].close();
    wait_for("the initiator's side closes", || links[0].closed());
}
