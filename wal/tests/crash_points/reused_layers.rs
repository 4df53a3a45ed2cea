//! H3: a quarantined layer is staged only if it is intact, and the new log contains its horizon.

use headwater_protocol::EpochStart;
use headwater_protocol::replication::layers::Lineage;
use headwater_wal::layers;

use super::adopted_layers::evicted;
use super::*;

/// The record at the layers' horizon, in the second epoch.
const HORIZON: usize = 8;

/// Quarantines a log with two layers.
fn quarantined(dir: &Path, why: &str) -> Opened {
    let log = three_copied_epochs(dir);
    evicted(dir, &[160, 400], log.records[HORIZON].lsn);
    DataDir::open(dir).unwrap().quarantine(why).unwrap();
    log
}

/// A log that continues with another epoch after the record `keep`.
fn fork(log: &Opened, keep: usize) -> Lineage {
    let (last, mut history) = (log.records[keep], log.identity_at(log.records[keep]).history);
    let (previous_end, previous_chain, start) = (last.lsn, last.chain, Lsn::new(1 << 30));
    history.0.push(EpochStart { epoch: PROMOTED, start, previous_end, previous_chain, ..history.0[0] });
    Lineage::new(log.identity.cluster_id, history)
}

/// The number of staged layers after a reuse.
fn reuse(dir: &Path, lineage: &Lineage) -> usize {
    let dir = DataDir::open(dir).unwrap();
    dir.reuse_quarantined(lineage, Lsn::ZERO, &|| false).unwrap();
    layers::list(dir.staging().dir()).unwrap().len()
}

fn reuse_afresh(dir: &Path, lineage: &Lineage) -> usize {
    DataDir::open(dir).unwrap().staging().discard().unwrap();
    reuse(dir, lineage)
}

#[test]
fn h3_only_intact_layers_from_before_the_fork_are_reused() {
    let (_serial, temp) = (crashes::SERIAL.lock(), tempfile::tempdir().unwrap());
    let (dir, log) = (temp.path(), quarantined(temp.path(), "diverged"));
    assert_eq!([HORIZON - 1, HORIZON, 11].map(|keep| reuse_afresh(dir, &fork(&log, keep))), [0, 2, 2]);
    let [mut other_cluster, mut twin] = [(); 2].map(|()| fork(&log, HORIZON));
    other_cluster.cluster_id = Uuid::new_v4();
    // A copy of the directory has started an equal second epoch, and written other records.
    twin.history.0[2].previous_chain ^= 1;
    let running_twin = Lineage::new(twin.cluster_id, log.identity_at(log.records[HORIZON]).history);
    assert_eq!([other_cluster, twin, running_twin].map(|other| reuse_afresh(dir, &other)), [0; 3]);

    let history = dir.join("diverged-1").join(layers::DIRECTORY);
    fs::write(history.join(layers::list(&history).unwrap()[0].to_string()), "corrupt").unwrap();
    assert_eq!(reuse_afresh(dir, &fork(&log, HORIZON)), 1);
}

#[test]
fn h3_a_damaged_log_vouches_only_for_the_epochs_that_it_still_names() {
    let (_serial, temp) = (crashes::SERIAL.lock(), tempfile::tempdir().unwrap());
    let (dir, log) = (temp.path(), quarantined(temp.path(), "damaged"));
    let quarantine = dir.join("damaged-1");
    let until =
        |last: usize| Lineage::new(log.identity.cluster_id, log.identity_at(log.records[last]).history);
    // Without an id, the other log's second epoch may be a twin.
    assert_eq!([until(HORIZON), fork(&log, HORIZON)].map(|other| reuse_afresh(dir, &other)), [0, 2]);
    for record in &log.records[FIRST_EPOCHS_END + 1..] {
        let _ = fs::remove_file(segment(&quarantine, record.lsn));
    }
    // Both logs now seem to have only the first epoch, but the layers are from the second.
    assert_eq!(reuse_afresh(dir, &until(MIDDLE)), 0);
    let mut about = log.identity.clone().metadata(log.records[HORIZON]);
    about.history.0[1].id = Some(std::num::NonZeroU32::MIN);
    write_checkpoint(&quarantine, &about);
    assert_eq!(reuse_afresh(dir, &Lineage::new(about.cluster_id, about.history)), 2);
}

#[test]
fn h3_an_interrupted_reuse_can_be_repeated_for_any_log() {
    let prepare = |dir: &Path| {
        let log = quarantined(dir, "diverged");
        fs::write(dir.join("rw.json"), serde_json::to_vec(&fork(&log, HORIZON)).unwrap()).unwrap();
        log
    };
    let change = |dir: &Path| {
        reuse(dir, &serde_json::from_slice(&fs::read(dir.join("rw.json")).unwrap()).unwrap());
    };
    check_every_crash(Disk::Roomy, prepare, change, |dir, log, _| {
        assert_eq!(reuse(dir, &fork(log, HORIZON)), 2);
        let staging = DataDir::open(dir).unwrap().staging();
        staging.prepare(&fork(log, MIDDLE)).unwrap();
        assert_eq!(layers::list(staging.dir()).unwrap(), []);
        assert_eq!(layers::list(&dir.join("diverged-1").join(layers::DIRECTORY)).unwrap().len(), 2);
    });
}
