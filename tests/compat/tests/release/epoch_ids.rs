//! An epoch id is stored in one word with the lease.

use std::time::Duration;

use headwater_wal::{check_log, checkpoint};

use crate::support::unpack;

/// The id in the name of the second epoch's directory in the archive.
const STORED_ID: u32 = 0x78bb_3794;

#[test]
fn a_stored_epoch_with_an_id_has_only_the_lease_in_lease_ms() {
    let dir = unpack("format-4-1cc7b16e.tar.gz");
    let mut histories = Vec::new();
    for name in crate::stored_data::NODES {
        let data = dir.path().join(name);
        histories.push(check_log(&data, |_, _, _, _| {}).unwrap().history);
        for (_, path) in checkpoint::list(&data).unwrap() {
            histories.push(checkpoint::inspect(&path).unwrap().0.history);
        }
    }
    let promoted = Vec::from_iter(histories.iter().filter_map(|history| history.0.get(1)));
    assert!(!promoted.is_empty());
    for epoch in promoted {
        assert_eq!(epoch.id.map(u32::from), Some(STORED_ID));
        assert_eq!(Duration::from_millis(epoch.lease_ms.into()), epoch.lease());
    }
}
