//! Lowers the MTU of a resolved path. No I/O.
//!
//! rdma_cm does not negotiate: both sides use the MTU in the connection request. On RoCE that is the initiator's own,
//! so a peer with a lower one would drop every large packet.

use rdma_sys::{ibv_path_data, ibv_path_record, ibv_sa_path_rec};

/// The flags of a primary path, for management packets and for data in both directions. The kernel accepts no other.
const PRIMARY_BIDIRECTIONAL: u32 = 0b10_1011;
/// The selector "exactly", in the top bits of the MTU, the rate and the packet lifetime.
const EXACTLY: u8 = 2 << 6;

/// `path` with the largest MTU that `peer_mtu` bytes allow, in the form that the kernel takes. `None` if the path's own
/// MTU fits, or if none does.
pub(super) fn lowered(path: &ibv_sa_path_rec, peer_mtu: u32) -> Option<ibv_path_data> {
    // `ibv_mtu` encodes 256 bytes as 1, 512 as 2, and so on up to 4096.
    let mtu = (1..=5).rfind(|mtu| 128 << mtu <= peer_mtu).filter(|mtu| *mtu < path.mtu)?;
    let path = ibv_path_record {
        service_id: 0,
        dgid: path.dgid,
        sgid: path.sgid,
        dlid: path.dlid,
        slid: path.slid,
        flowlabel_hoplimit: (u32::from_be(path.flow_label) << 8 | u32::from(path.hop_limit)).to_be(),
        tclass: path.traffic_class,
        reversible_numpath: u8::from(path.reversible != 0) << 7 | 1,
        pkey: path.pkey,
        qosclass_sl: u16::from(path.sl).to_be(),
        mtu: EXACTLY | mtu,
        rate: EXACTLY | path.rate,
        packetlifetime: EXACTLY | path.packet_life_time,
        preference: 0,
        reserved: [0; 6],
    };
    Some(ibv_path_data { flags: PRIMARY_BIDIRECTIONAL, reserved: 0, path })
}

#[cfg(test)]
mod tests {
    use rdma_sys::ibv_gid;

    use super::*;

    /// A path with an MTU of 4096.
    fn path() -> ibv_sa_path_rec {
        ibv_sa_path_rec {
            dgid: ibv_gid { raw: [1; 16] },
            sgid: ibv_gid { raw: [2; 16] },
            dlid: 3,
            slid: 4,
            raw_traffic: 0,
            flow_label: 0xa_bcde_u32.to_be(),
            hop_limit: 64,
            traffic_class: 106,
            reversible: 1,
            numb_path: 1,
            pkey: 0xffff,
            sl: 5,
            mtu_selector: 2,
            mtu: 5,
            rate_selector: 2,
            rate: 16,
            packet_life_time_selector: 2,
            packet_life_time: 18,
            preference: 0,
        }
    }

    #[test]
    fn the_mtu_is_the_largest_that_both_sides_allow() {
        let mtu = |peer_mtu| lowered(&path(), peer_mtu).map(|data| 128 << (data.path.mtu & !EXACTLY));
        assert_eq!([256, 1023, 1024, 1500, 4095].map(mtu), [256, 512, 1024, 1024, 2048].map(Some));
        assert_eq!([0, 255, 4096, 9000, u32::MAX].map(mtu), [None; 5]);
    }

    #[test]
    fn the_rest_of_the_path_stays() {
        let path = lowered(&path(), 1024).expect("it is lower").path;
        assert_eq!((u32::from_be(path.flowlabel_hoplimit), u16::from_be(path.qosclass_sl)), (0x0abc_de40, 5));
        assert_eq!((path.dlid, path.slid, path.pkey, path.tclass), (3, 4, 0xffff, 106));
        assert_eq!((path.reversible_numpath, path.rate, path.packetlifetime), (0x81, 0x90, 0x92));
    }
}
