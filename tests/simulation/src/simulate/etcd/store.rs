//! etcd's keys, revisions and leases.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use etcd_client::CompareOp;
use etcd_client::proto::*;
use tonic::Status;

use super::unsupported;

pub(super) struct Store {
    keys: BTreeMap<Vec<u8>, PbKeyValue>,
    revision: i64,
    leases: BTreeMap<i64, Lease>,
    last_lease: i64,
}

struct Lease {
    ttl: Duration,
    expires: Instant,
}

fn lease_not_found() -> Status {
    Status::not_found("etcdserver: requested lease not found")
}

impl Store {
    pub(super) fn new(incarnation: i64) -> Store {
        Store { keys: BTreeMap::new(), revision: 1, leases: BTreeMap::new(), last_lease: incarnation << 32 }
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    fn header(&self) -> Option<PbResponseHeader> {
        Some(PbResponseHeader { revision: self.revision, ..Default::default() })
    }

    pub(super) fn range(&self, request: &PbRangeRequest) -> PbRangeResponse {
        let PbRangeRequest { key, range_end, .. } = request;
        let is_wanted = |kv: &&PbKeyValue| kv.key == *key || (key..range_end).contains(&&kv.key);
        let kvs = Vec::from_iter(self.keys.values().filter(is_wanted).cloned());
        PbRangeResponse { header: self.header(), count: kvs.len() as i64, kvs, more: false }
    }

    /// Executes one branch atomically. Its changes share one new revision.
    pub(super) fn txn(&mut self, txn: PbTxnRequest) -> Result<PbTxnResponse, Status> {
        let succeeded =
            txn.compare.iter().try_fold(true, |all, test| self.holds(test).map(|one| all && one))?;
        let branch = if succeeded { txn.success } else { txn.failure };
        let (keys, revision) = (self.keys.clone(), self.revision + 1);
        let responses = branch.into_iter().map(|operation| self.execute(operation, revision)).collect();
        match responses {
            Ok(responses) => {
                self.revision += i64::from(self.keys != keys);
                Ok(PbTxnResponse { header: self.header(), succeeded, responses })
            }
            Err(error) => {
                self.keys = keys;
                Err(error)
            }
        }
    }

    /// A missing key compares as if its numbers were 0.
    fn holds(&self, test: &PbCompare) -> Result<bool, Status> {
        let kv = self.keys.get(&test.key).cloned().unwrap_or_default();
        let order = match test.target_union {
            Some(PbTargetUnion::Version(version)) => kv.version.cmp(&version),
            Some(PbTargetUnion::ModRevision(revision)) => kv.mod_revision.cmp(&revision),
            Some(PbTargetUnion::Lease(lease)) => kv.lease.cmp(&lease),
            _ => return unsupported("this comparison"),
        };
        Ok(match test.result() {
            CompareOp::Equal => order.is_eq(),
            CompareOp::NotEqual => order.is_ne(),
            CompareOp::Less => order.is_lt(),
            CompareOp::Greater => order.is_gt(),
        })
    }

    fn execute(&mut self, operation: PbTxnRequestOp, revision: i64) -> Result<PbResponseOp, Status> {
        let response = match operation.request {
            Some(PbTxnOpRequest::RequestRange(range)) => PbTxnOpResponse::ResponseRange(self.range(&range)),
            Some(PbTxnOpRequest::RequestPut(PbPutRequest { key, value, lease, .. })) => {
                if lease != 0 && !self.leases.contains_key(&lease) {
                    return Err(lease_not_found());
                }
                let created =
                    PbKeyValue { key: key.clone(), create_revision: revision, ..Default::default() };
                let kv = self.keys.entry(key).or_insert(created);
                (kv.value, kv.lease, kv.mod_revision, kv.version) = (value, lease, revision, kv.version + 1);
                PbTxnOpResponse::ResponsePut(PbPutResponse::default())
            }
            Some(PbTxnOpRequest::RequestDeleteRange(delete)) if delete.range_end.is_empty() => {
                let deleted = self.keys.remove(&delete.key).is_some().into();
                PbTxnOpResponse::ResponseDeleteRange(PbDeleteResponse { deleted, ..Default::default() })
            }
            _ => return unsupported("this operation"),
        };
        Ok(PbResponseOp { response: Some(response) })
    }

    pub(super) fn grant(&mut self, seconds: i64, now: Instant) -> i64 {
        let ttl = Duration::from_secs(seconds.unsigned_abs());
        self.last_lease += 1;
        self.leases.insert(self.last_lease, Lease { ttl, expires: now + ttl });
        self.last_lease
    }

    /// Returns the TTL in seconds, or 0 if the lease is unknown or has expired.
    pub(super) fn renew(&mut self, id: i64, now: Instant) -> i64 {
        let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.expires > now) else { return 0 };
        lease.expires = now + lease.ttl;
        lease.ttl.as_secs() as i64
    }

    pub(super) fn time_to_live(&self, id: i64, now: Instant) -> PbLeaseTimeToLiveResponse {
        let seconds = |lease: &Lease| ((lease.expires - now).as_secs() as i64, lease.ttl.as_secs() as i64);
        let (ttl, granted_ttl) = self.leases.get(&id).map_or((-1, 0), seconds);
        PbLeaseTimeToLiveResponse { id, ttl, granted_ttl, ..Default::default() }
    }

    /// Ends a lease, and deletes its keys.
    pub(super) fn revoke(&mut self, id: i64) -> Result<(), Status> {
        self.leases.remove(&id).ok_or_else(lease_not_found)?;
        let before = self.keys.len();
        self.keys.retain(|_, kv| kv.lease != id);
        self.revision += i64::from(self.keys.len() != before);
        Ok(())
    }

    pub(super) fn expire(&mut self, now: Instant) {
        while let Some((&id, _)) = self.leases.iter().find(|(_, lease)| lease.expires <= now) {
            self.revoke(id).expect("the lease exists");
        }
    }
}
