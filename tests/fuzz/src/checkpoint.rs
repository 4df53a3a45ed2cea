//! Corrupt checkpoints, and recovery from them.

use headwater_wal::{checkpoint, turn_flushing_off};

use crate::edits::edit;
use crate::recovery::recover;
use crate::written::{FILES, NAMES, data_dir, seal_checkpoint, seal_segments};

/// The first byte says whether the checksums are made right again, which no accident does; the others change the files.
pub(crate) fn run(input: &[u8]) {
    turn_flushing_off();
    let (sealed, edits) =
        input.split_first().map_or((false, input), |(first, edits)| (first % 2 == 1, edits));
    // The checkpoint first: it is what most of the edits are for.
    let mut files = [FILES[2].to_vec(), FILES[0].to_vec(), FILES[1].to_vec()];
    edit(&mut files[..if sealed { 3 } else { 1 }], edits);
    files.rotate_left(1);
    if sealed {
        seal_segments(&mut files[..2]);
        seal_checkpoint(&mut files[2]);
    }
    let (folder, dir) = data_dir(&files);
    let path = folder.path().join(NAMES[2]);
    let inspected = checkpoint::inspect(&path);
    let Ok((log, found)) = dir.load_checkpoint() else { return };
    let Some((about, _)) = found else {
        assert!(sealed || files[2] != FILES[2], "a valid checkpoint is refused: {inspected:?}");
        return;
    };
    assert!(sealed || files[2] == FILES[2], "a corrupt checkpoint is accepted");
    assert!(log.entries() >= log.len() as u64);
    if let Some(recovered) = recover(&dir, Some(&about)) {
        assert!(about.from.lsn <= recovered.applied.lsn && recovered.applied.lsn <= recovered.end.lsn);
    }
}
