//! The durable list of voters, used to find (E5) and promote (E4) the next RW.
//!
//! `headwater_failover::membership` decides when a member counts toward the commit quorum (F10).
//!
//! An RO's own list contains all earlier members, because the RW persists the list before it accepts the RO.
//! The list also records which members count. A restarted RW reuses that information. A promoted RW uses the
//! last list it received, which never counts too many.
//!
//! Each member's log format is stored and distributed with the list, so it is known while the member is down.

mod absence;

use std::collections::HashMap;
use std::sync::Arc;

use headwater_failover::membership::{counted, enroll, missing_confirmations};
use headwater_protocol::annotations::Annotations;
use headwater_protocol::formats::{Formats, NEWEST};
use headwater_protocol::replication::{Hello, Member, MemberList, Members as List};
use headwater_protocol::{History, Lsn};
use headwater_wal::{DataDir, FileError, OpenError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;
use uuid::Uuid;

use crate::replication::replicas::Replicas;

/// Further ROs can attach, but do not become members.
const MEMBERS_MAX: usize = 64;

/// The RW's member list, and the revision that each member has acknowledged.
pub(crate) struct Members {
    dir: Arc<DataDir>,
    replicas: Arc<Replicas>,
    /// *k*: the number of ROs that the default commit mode requires.
    needed: usize,
    /// The progress word of the default commit mode, and the end of the recovered log.
    pub(crate) recovered: Option<(usize, Lsn)>,
    inner: Mutex<Inner>,
    /// Serializes changes, and is taken before `inner`. Only this lock is held during the disk write, so readers of the
    /// list never wait for the disk.
    changing: Mutex<()>,
    /// Wakes the reconciler when a member may lack the latest revision.
    needs_distribution: Notify,
    /// Wakes the reconciler when an absent member has attached.
    pub(crate) returned: Notify,
    /// Wakes the reconciler when the commit mode may be due to follow the voters.
    pub(crate) changed: Notify,
}

/// How an epoch's quorums differ from those of the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum QuorumChange {
    None,
    /// *k* has changed.
    Mode,
    /// This member is removed, and *k* may have changed.
    Without(Uuid),
}

struct Inner {
    list: List,
    /// The newest log format that each member reads. Changing one creates a new revision of `list`.
    formats: Formats,
    annotations: Annotations,
    /// The latest revision that changed more than the annotations.
    nodes_revision: u64,
    /// The highest revision that each member is known to have persisted in this epoch.
    known: HashMap<Uuid, u64>,
    /// The members that a stored absence of this epoch may name.
    absent: Vec<Uuid>,
    /// Whether the last write of the absence has failed.
    is_absence_unsaved: bool,
}

impl Inner {
    fn stored(&self) -> MemberList {
        MemberList {
            members: self.list.clone(),
            formats: self.formats.clone(),
            annotations: self.annotations.clone(),
        }
    }

    fn has_latest(&self, member: &Member) -> bool {
        self.known.get(&member.node) == Some(&self.list.revision)
    }

    /// How many more acknowledgements are needed before all members count, and the members that can supply them.
    ///
    /// An annotation leaves the earlier ones valid. One of them may be the failed RW's, which cannot be repeated.
    fn lacking(&self, needed: usize) -> (usize, Vec<&Member>) {
        let has_nodes = |member: &Member| self.known.get(&member.node) >= Some(&self.nodes_revision);
        missing_confirmations(&self.list, needed, has_nodes)
    }
}

impl Members {
    /// Continues the stored list in a new epoch. `own` is this node's entry.
    ///
    /// After a `change`, the members derive promotion quorums from the old *k* or the old list. So none counts until the new
    /// list, which they receive with the mode, is acknowledged.
    pub(crate) fn open(
        dir: Arc<DataDir>,
        own: Member,
        history: &History,
        replicas: Arc<Replicas>,
        needed: usize,
        change: QuorumChange,
    ) -> Result<Members, OpenError> {
        let MemberList { members: List { epoch: before, mut nodes, .. }, formats, mut annotations } =
            dir.member_list()?;
        // A candidate stores its loss before it accepts, and that promotion may have failed.
        annotations.losses.retain(|loss| history.0.iter().any(|start| start.epoch == loss.epoch));
        let own = Member { counts: nodes.is_empty(), ..own };
        nodes.retain(|member| change != QuorumChange::Without(member.node));
        let is_same_mode = change == QuorumChange::None;
        nodes.iter_mut().for_each(|member| member.counts &= is_same_mode);
        // The RW that wrote the stored list knows all its members. Unless this node is new to the list or *k* has
        // changed, that RW need not acknowledge the first revision.
        let author = history.0.iter().find(|epoch| epoch.epoch == before).map(|epoch| epoch.node);
        let author = author.filter(|_| is_same_mode && nodes.iter().any(|member| member.node == own.node));
        enroll(&mut nodes, own);
        let epoch = history.epoch();
        // An RW whose log was rolled back can repeat an epoch.
        let absence = dir.absence()?.filter(|absence| absence.epoch == epoch);
        let inner = Inner {
            list: List { epoch, ..List::default() },
            formats,
            annotations,
            nodes_revision: 0,
            known: HashMap::new(),
            is_absence_unsaved: false,
            absent: absence.map(|absence| absence.nodes).unwrap_or_default(),
        };
        let members = Members {
            dir,
            replicas,
            needed,
            recovered: None,
            inner: Mutex::new(inner),
            changing: Mutex::default(),
            needs_distribution: Notify::new(),
            returned: Notify::new(),
            changed: Notify::new(),
        };
        members.change(Some((members.dir.node(), NEWEST)), |_, list| {
            *list = nodes;
            true
        })?;
        let revision = members.list().revision;
        members.inner.lock().known.extend(author.map(|author| (author, revision)));
        Ok(members)
    }

    /// All members, including this node.
    pub(crate) fn list(&self) -> List {
        self.inner.lock().list.clone()
    }

    /// The list as it is sent to ROs.
    pub(crate) fn member_list(&self) -> MemberList {
        self.inner.lock().stored()
    }

    /// The name of a member that is not known to read the current format. Whatever such a member could not apply, or must
    /// not see, has to wait until there is none.
    pub(crate) fn first_not_upgraded(&self) -> Option<String> {
        let inner = self.inner.lock();
        let member = inner.list.nodes.iter().find(|member| inner.formats.of(member.node) < NEWEST)?;
        Some(member.name.clone())
    }

    /// Changes the annotations durably, in a new revision.
    pub(crate) fn annotate(&self, change: impl FnOnce(&mut Annotations)) -> Result<(), FileError> {
        let _changing = self.changing.lock();
        let before = self.member_list();
        let mut stored = before.clone();
        change(&mut stored.annotations);
        if stored == before {
            return Ok(());
        }
        stored.members.revision += 1;
        self.persist(stored)
    }

    /// Enrolls an attaching RO, if it is a voter. Returns the list that it must persist.
    /// Fails if the list cannot be persisted here, except that an existing member may attach while the disk is full.
    pub(crate) fn join(&self, hello: &Hello) -> Result<MemberList, FileError> {
        let format = hello.formats.of(hello.node);
        let member = Member {
            node: hello.node,
            name: hello.name.clone(),
            address: hello.address.clone(),
            counts: false,
        };
        let joins = |inner: &Inner, nodes: &mut Vec<Member>| {
            // F3: if another node with this id is attached, keep that node's entry.
            let is_taken = self.replicas.rival(hello.node, &hello.name, &hello.address).is_some();
            let has_other_format = inner.formats.of(hello.node) != format;
            hello.keeps_log
                && !is_taken
                && (enroll(nodes, member) || has_other_format)
                && nodes.len() <= MEMBERS_MAX
        };
        let joined = self.change(Some((hello.node, format)), joins);
        let list = self.member_list();
        match joined {
            Err(error)
                if !error.is_out_of_resources()
                    || list.members.nodes.iter().all(|member| member.node != hello.node) =>
            {
                Err(error)
            }
            _ => Ok(list),
        }
    }

    /// Records that `node` has persisted `revision`. Returns whether more members now count toward the commit quorum.
    pub(crate) fn acknowledge(&self, node: Uuid, revision: u64) -> bool {
        let all_may_count = |inner: &Inner| {
            inner.list.nodes.iter().any(|member| !member.counts)
                && inner.lacking(self.needed).0 == 0
                && self.protects_earlier_writes(&inner.list)
        };
        {
            let mut inner = self.inner.lock();
            let known = inner.known.entry(node).or_default();
            *known = revision.max(*known);
            if *known < inner.list.revision {
                self.needs_distribution.notify_one();
            }
            self.changed.notify_one();
            if inner.absent.contains(&node) {
                self.returned.notify_one();
            }
            if !all_may_count(&inner) {
                return false;
            }
        }
        let counted = self.change(None, |inner, nodes| {
            nodes.iter_mut().for_each(|member| member.counts = true);
            all_may_count(inner)
        });
        counted.unwrap_or_else(|error| {
            warn!(
                %error,
                "cannot persist the member list; the new RO does not count yet"
            );
            false
        })
    }

    /// F21. Once the members count after a change of *k*, promotions use the new quorum. So the writes of the previous
    /// mode must first meet the new one.
    fn protects_earlier_writes(&self, list: &List) -> bool {
        counted(list, self.dir.node()).next().is_some()
            || self.recovered.is_none_or(|(word, end)| self.replicas.have_reached(self.needed, word, end))
    }

    /// Completes when a member may lack the latest revision.
    pub(crate) async fn needs_distribution(&self) {
        self.needs_distribution.notified().await;
    }

    /// The attached members that have acknowledged a revision in this epoch, but not the latest.
    pub(crate) fn outdated(&self) -> Vec<Member> {
        let inner = self.inner.lock();
        let lacks = |member: &&Member| inner.known.contains_key(&member.node) && !inner.has_latest(member);
        let outdated: Vec<_> = inner.list.nodes.iter().filter(lacks).cloned().collect();
        drop(inner);
        outdated.into_iter().filter(|member| self.replicas.has(member.node)).collect()
    }

    /// How many members are not known to have the latest revision.
    pub(crate) fn uninformed(&self) -> usize {
        let inner = self.inner.lock();
        inner.list.nodes.iter().filter(|member| !inner.has_latest(member)).count()
    }

    /// The detached members whose address now belongs to a later member, as after the loss of a disk, and those
    /// that have returned as non-voters (F20).
    pub(crate) fn replaced(&self) -> Vec<Member> {
        let List { nodes, .. } = self.list();
        let is_here = |member: &Member| member.node == self.dir.node() || self.replicas.has(member.node);
        let is_replaced = |(at, member): &(usize, &Member)| {
            let takes_its_place = |later: &Member| later.address == member.address && is_here(later);
            self.replicas.has_non_voter(member.node)
                || (!is_here(member) && nodes[at + 1..].iter().any(takes_its_place))
        };
        nodes.iter().enumerate().filter(is_replaced).map(|(_, member)| member.clone()).collect()
    }

    /// Why `node` does not count toward the commit quorum, for the status; empty if it does.
    pub(crate) fn uncounted(&self, node: Uuid) -> String {
        if self.replicas.has_non_voter(node) {
            return "not a member: it keeps no log, or has `voter` off".into();
        }
        let inner = self.inner.lock();
        if inner.absent.contains(&node) {
            return "the RW must first record that it has returned".into();
        }
        if counted(&inner.list, self.dir.node()).any(|counted| counted == node) {
            return String::new();
        }
        match inner.list.nodes.iter().find(|member| member.node == node) {
            Some(_) if !self.protects_earlier_writes(&inner.list) && inner.lacking(self.needed).0 == 0 => {
                "the ROs must first catch up".into()
            }
            Some(_) => {
                let (more, lack) = inner.lacking(self.needed);
                let lack: Vec<_> =
                    lack.iter().map(|member| format!("{} at {}", member.name, member.address)).collect();
                format!("{more} of these members must first receive the new member list: {}", lack.join(", "))
            }
            None => {
                format!("not a member: the cluster already has {MEMBERS_MAX} members")
            }
        }
    }

    /// Clears the acknowledgement of `node`, so that [`Members::finish_removal`] notices if it attaches in between.
    /// Returns false, and changes nothing, if it is attached.
    pub(crate) fn begin_removal(&self, node: Uuid) -> bool {
        let mut inner = self.inner.lock();
        let is_gone = !self.replicas.has(node);
        if is_gone {
            inner.known.remove(&node);
        }
        is_gone
    }

    /// Removes `node` durably. Returns false, and changes nothing, if it has attached since [`Members::begin_removal`].
    pub(crate) fn finish_removal(&self, node: Uuid) -> Result<bool, FileError> {
        self.change(None, |inner, nodes| {
            nodes.retain(|member| member.node != node);
            !inner.known.contains_key(&node) && !self.replicas.has(node)
        })
    }

    /// Persists the changed list if `change` returns true, and returns that value. `reported` is a member's current
    /// log format.
    fn change(
        &self,
        reported: Option<(Uuid, u32)>,
        change: impl FnOnce(&Inner, &mut Vec<Member>) -> bool,
    ) -> Result<bool, FileError> {
        let _changing = self.changing.lock();
        let stored = {
            let inner = self.inner.lock();
            let List { epoch, revision, mut nodes } = inner.list.clone();
            if !change(&inner, &mut nodes) {
                return Ok(false);
            }
            let format = |&Member { node, .. }: &Member| {
                reported.filter(|(reporter, _)| *reporter == node).unwrap_or((node, inner.formats.of(node)))
            };
            let formats = nodes.iter().map(format).collect();
            let mut stored = inner.stored();
            (stored.members, stored.formats) = (List { epoch, revision: revision + 1, nodes }, formats);
            stored
        };
        self.persist(stored).map(|()| true)
    }

    /// Stores and distributes a new revision. The caller holds `changing`.
    fn persist(&self, stored: MemberList) -> Result<(), FileError> {
        self.dir.set_member_list(&stored)?;
        let MemberList { members: list, formats, annotations } = stored;
        let mut inner = self.inner.lock();
        inner.known.insert(self.dir.node(), list.revision);
        if (&inner.list.nodes, &inner.formats) != (&list.nodes, &formats) {
            inner.nodes_revision = list.revision;
        }
        (inner.list, inner.formats, inner.annotations) = (list, formats, annotations);
        self.publish_counted(&inner);
        self.needs_distribution.notify_one();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
