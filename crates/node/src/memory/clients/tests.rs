use futures_util::FutureExt;

use super::*;
use crate::memory::Plan;

const MIB: u64 = 1 << 20;

fn memory(buffers: u64, lendable: u64) -> Memory {
    Memory::new(Plan { buffers, lendable, ..Plan::default() })
}

fn holding(memory: &Memory, bytes: u64) -> (Account, BufferCharge) {
    let account = memory.account().unwrap();
    let mut charge = account.charge();
    charge.raise_to(bytes).unwrap();
    (account, charge)
}

/// Starts to wait for the shedding of an account whose grace period has passed.
async fn sheddable(account: &Account) -> tokio::task::JoinHandle<Error> {
    account.0.balance.lock().large_since = Some(Instant::now() - 2 * GRACE);
    let (waiting, sheddable) = (account.clone(), &account.0.memory.0.sheddable);
    let listed = sheddable.lock().len();
    let shed = tokio::spawn(async move { waiting.until_shed(false).await });
    while sheddable.lock().len() == listed {
        tokio::task::yield_now().await;
    }
    shed
}

#[test]
fn charges_share_one_budget_until_they_are_dropped() {
    let memory = memory(8 * MIB, 0);
    let (first, mut second) = (holding(&memory, 4 * MIB), holding(&memory, 0).1);
    assert!(matches!(second.raise_to(4 * MIB), Err(Error::Overloaded(_))));
    assert!(matches!(second.raise_to(8 * MIB), Err(Error::MemoryQuota(_))));
    drop(first);
    second.raise_to(6 * MIB).unwrap();
    drop(second);
    assert_eq!(memory.client_bytes(), (0, 8 * MIB));
}

#[test]
fn large_accounts_leave_room_for_connections_and_those_for_small_requests() {
    let memory = memory(8 * MIB, 0);
    let (account, mut large) = holding(&memory, MIB);
    large.add(account.room()).unwrap();
    large.add(1).unwrap_err();
    let connections = Vec::from_iter(std::iter::from_fn(|| memory.account().ok()));
    assert_eq!(connections.len(), 96);
    let mut small = connections[0].charge();
    assert_eq!(connections[0].room(), 16 << 10);
    small.raise_to(232 << 10).unwrap();
    small.add(1).unwrap_err();
    // A connection's first 8 KiB are granted even during an overdraft.
    large.set(100 * MIB);
    connections[1].charge().raise_to(8 << 10).unwrap();
}

#[tokio::test]
async fn a_refused_request_sheds_only_the_largest_accounts_that_are_much_larger() {
    let memory = memory(64 * MIB, 0);
    let (largest, other) = (holding(&memory, 36 * MIB), holding(&memory, 19 * MIB + MIB / 2));
    let (shed, spared) = (sheddable(&largest.0).await, sheddable(&other.0).await);
    let (_, mut request) = holding(&memory, 0);
    request.raise_to(5 * MIB).unwrap_err();
    tokio::task::yield_now().await;
    assert!(!shed.is_finished());
    for _ in 0..2 {
        request.raise_to(MIB).unwrap_err();
    }
    assert!(shed.await.unwrap().to_string().contains("held the most"));
    drop(largest);
    request.raise_to(MIB).unwrap();
    assert!(spared.now_or_never().is_none());
}

#[tokio::test]
async fn an_idle_account_is_shed_for_a_larger_request() {
    let memory = memory(8 * MIB, 0);
    let (idle, (_, mut request)) = (holding(&memory, 2 * MIB), holding(&memory, 0));
    let shed = sheddable(&idle.0).await;
    memory.0.sheddable.lock().values_mut().for_each(|(_, idle_at)| *idle_at -= SILENT_MAX);
    request.raise_to(6 * MIB).unwrap_err();
    tokio::task::yield_now().await;
    assert!(shed.is_finished());
    drop(idle);
    request.raise_to(6 * MIB).unwrap();
}

#[tokio::test]
async fn clients_borrow_unused_memory_until_data_needs_it() {
    let memory = memory(8 * MIB, 20 * MIB);
    let (account, _charge) = holding(&memory, 15 * MIB);
    let shed = sheddable(&account).await;
    memory.observe(4 * MIB);
    tokio::task::yield_now().await;
    assert!(!shed.is_finished());
    memory.observe(8 * MIB);
    shed.await.unwrap();
}

#[test]
fn connections_leave_room_for_one_large_request() {
    let memory = memory(8 * MIB, 0);
    let connections = Vec::from_iter(std::iter::from_fn(|| memory.account().ok()));
    connections[0].enlarge(1).unwrap_err();
    connections[0].charge().raise_to(2 * MIB).unwrap();
    assert_eq!(connections.len(), 256);
}

#[test]
fn data_closes_the_largest_and_newest_small_connections_once() {
    let memory = memory(8 * MIB, 8 * MIB);
    let (largest, _charge) = holding(&memory, 200 << 10);
    let others = Vec::from_iter((0..360).map(|_| memory.account().unwrap()));
    for stored in [8 * MIB, 12 * MIB] {
        memory.observe(stored);
        assert!(largest.closed().now_or_never().is_some());
        assert_eq!(others.iter().position(|account| account.close_reason().is_some()), Some(256));
    }
}

#[test]
fn a_request_in_progress_does_not_count_if_only_the_connections_are_too_many() {
    let memory = memory(8 * MIB, 8 * MIB);
    let (writer, _charge) = holding(&memory, 200 << 10);
    let idle = Vec::from_iter((0..300).map(|_| memory.account().unwrap()));
    memory.observe(8 * MIB);
    assert_eq!(writer.close_reason(), None);
    assert_eq!(idle.iter().position(|account| account.close_reason().is_some()), Some(255));
}

#[tokio::test]
async fn a_stream_waits_for_memory_unless_its_reply_can_never_fit() {
    let memory = memory(8 * MIB, 0);
    let (other, (_, mut charge)) = (holding(&memory, 6 * MIB), holding(&memory, 0));
    assert!(matches!(charge.wait_for(8 * MIB).now_or_never().unwrap(), Err(Error::MemoryQuota(_))));
    let mut waiting = Box::pin(charge.wait_for(4 * MIB));
    assert!((&mut waiting).now_or_never().is_none());
    drop(other);
    waiting.now_or_never().unwrap().unwrap();
    assert_eq!(charge.bytes(), 4 * MIB);
}

#[tokio::test]
async fn a_stream_stops_waiting_if_no_stream_gets_memory() {
    let (memory, began) = (memory(8 * MIB, 0), Instant::now());
    let (_other, (_, mut charge)) = (holding(&memory, 6 * MIB), holding(&memory, 0));
    let result = tokio::time::timeout(SILENT_MAX, charge.wait_unless_stalled(4 * MIB, GRACE)).await.unwrap();
    assert!(matches!(result, Err(Error::Overloaded(_))));
    assert!(began.elapsed() >= GRACE);
}

#[tokio::test]
async fn a_send_queue_is_charged_until_it_is_read_or_memory_is_short() {
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    let (memory, listener) = (memory(64 * MIB, 0), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (socket, account) = (listener.accept().await.unwrap().0, memory.account().unwrap());
    let mut meter = SocketMeter::new(&socket, false, &account);
    let fill = async |meter: &mut SocketMeter| {
        let mut total = 0;
        while tokio::time::timeout(Duration::from_millis(500), socket.writable()).await.is_ok() {
            let bytes = socket.try_write(&[0; 16 << 10]).unwrap_or(0);
            meter.wrote(bytes);
            total += bytes;
        }
        total
    };
    let total = fill(&mut meter).await;
    assert!(memory.client_bytes().0 > 2 * CONNECTION_BYTES);
    client.read_exact(&mut vec![0; total]).await.unwrap();
    while meter.has_backlog() {
        tokio::time::timeout(Duration::from_millis(10), meter.stalled()).await.unwrap_err();
    }
    assert_eq!(memory.client_bytes().0, CONNECTION_BYTES);

    fill(&mut meter).await;
    let (_, mut other) = holding(&memory, 0);
    other.set(60 * MIB);
    tokio::time::timeout(SILENT_MAX, meter.stalled()).await.unwrap();
    drop((meter, socket));
    let end = client.read_to_end(&mut Vec::new()).await;
    assert_eq!(end.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}
