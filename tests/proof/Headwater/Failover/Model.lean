import Headwater.System
import Headwater.Failover.Decisions

/-!
Replication, promotion and restarts with a fixed member list.

Sending a message and acting on it are separate steps, so it can be late or lost. There are no clocks, leases or
surveys: an attempt can start at any time, for any term, and a stale RW can run forever.

| Step | Rust function |
| --- | --- |
| `append`, `flush` | As in `Reads/Model.lean`, and on an RO the thread of `LogCopy::spawn` |
| `ship`, `receive`, `confirm` | `Shipper::ship`, `Applier::step`, `LogStream::report` |
| `acknowledge` | `Committer::advance`, `CommitCondition::is_met` |
| `welcome` | `Attacher::open` |
| `attach`, `decline`, `detach` | `Follower::handshake`, `detach` |
| `promise`, `release` | `Promises::promise`, `release` |
| `report`, `accept` | `Follower::report`, `accept_promotion` |
| `choose`, `refuse`, `abort` | `PromotionAttempt::choose`, `Steps::appoint`, `Steps::run` |
| `start` | `Wal::start_epoch`, `may_resume` |
| `restart` | `Node::role_from_disk`, and `hand_over` for a step-down |
-/

namespace Headwater.Failover

inductive Role
  | detached
  /-- Detached, with an RW's response to its handshake on the way. -/
  | attaching
  | following
  | rw
  deriving DecidableEq

structure Node where
  role : Role := .detached
  /-- Everything that it has appended or received. -/
  log : Log
  /-- The flushed part of `log`. -/
  disk : Log := log
  /-- An RO adopts the RW's history, so this may contain epochs that `log` has not reached. -/
  history : History := historyOf log
  /-- The latest epoch that it has served or followed. A restart recomputes it from the log. -/
  epoch : Nat := lastEpoch log
  /-- The epoch of its persisted member list. -/
  listEpoch : Nat
  promises : Promises
  /-- The attempts whose requests for a promise this process has granted. -/
  requests : List Attempt := []
  shorterOffer : ShorterOffer := none
  welcome : Welcome := {}
  /-- The RW's log, as far as it was shipped on the current link. -/
  shipped : Log := []

inductive Phase
  | collecting
  /-- The promotion is on its way to the candidate. It is sent once. -/
  | sent
  | accepted
  | aborted
  deriving DecidableEq

/-- The process that runs an attempt, and the messages to and from it. -/
structure Driver where
  phase : Phase := .collecting
  reported : List Nat := []
  position : Nat → Position := fun _ => endOf []
  voters : List Nat := []
  candidate : Nat := 0

/-- A message from `ro` to the node `rw` in `epoch`: it has flushed the log up to `lsn`. -/
structure Progress where
  (ro rw epoch lsn : Nat)

structure State where
  node : Nat → Node
  driver : Attempt → Driver := fun _ => {}
  progress : List Progress := []
  /-- Ghost, like the fields below: no guard reads it. For each acknowledgement, the log up to that record. -/
  acknowledged : List Log := []
  /-- The longest log that the RW of an epoch has had; empty until the epoch starts. -/
  written : Nat → Log
  /-- The node that started a term. -/
  termRw : Nat → Nat := fun _ => 0
  /-- The attempt that started a term. -/
  winner : Nat → Option Attempt := fun _ => none
  /-- The node has promised the attempt at some time. -/
  Promised : Nat → Attempt → Prop := fun _ _ => False
  /-- The node's flushed copy of this log may count toward a commit in the epoch of its last record. -/
  Confirmed : Nat → Log → Prop := fun _ _ => False

inductive Action
  /-- An RW appends a record in memory. -/
  | append (i value : Nat)
  /-- An RW or RO flushes its log up to `lsn`. -/
  | flush (i lsn : Nat)
  /-- RO `i` is sent the log of its RW, flushed or not. -/
  | ship (i : Nat)
  /-- An RO appends the next `count` shipped records in memory. -/
  | receive (i count : Nat)
  /-- An RO sends its flushed LSN to its RW. -/
  | confirm (i : Nat)
  /-- An RW acknowledges the records up to `lsn`, on reports of any age from `ros`. -/
  | acknowledge (i lsn : Nat) (ros : List Nat)
  /-- An RW responds to the handshake of RO `i`, which has applied any part of its log. -/
  | welcome (i rw applied : Nat)
  /-- The RO cuts its log to `keep`, adopts the RW's history and member list, and follows. -/
  | attach (i keep : Nat)
  /-- The RO closes the link instead, and may prepare a shorter offer. -/
  | decline (i : Nat) (next : ShorterOffer)
  /-- An RO's link or handshake ends, for any reason. The RW does not notice. -/
  | detach (i : Nat)
  /-- An RO persists a promise. Assumption: no request reaches it after it has responded to that attempt. -/
  | promise (i : Nat) (a : Attempt)
  /-- The RO responds with the end of its log, flushed or not. -/
  | report (i : Nat) (a : Attempt)
  /-- The driver sends the promotion to `i`, based on the responses of `voters`. -/
  | choose (i : Nat) (a : Attempt) (voters : List Nat)
  /-- The chosen node becomes the candidate. -/
  | accept (i : Nat) (a : Attempt)
  /-- The promotion certainly had no effect, so the driver may choose again. -/
  | refuse (a : Attempt)
  /-- A driver without a candidate gives up. -/
  | abort (a : Attempt)
  /-- An RO withdraws its promise to an aborted attempt. -/
  | release (i : Nat) (a : Attempt)
  /-- A candidate starts its term, or the last RW resumes without asking anyone. It flushes a start record. -/
  | start (i epoch : Nat)
  /-- A node crashes or steps down, and recovers from its disk. That may hold a later promise than its memory did:
  one that it stepped down for, was writing, or had just released. -/
  | restart (i : Nat) (persisted : Attempt)

def Node.upstream (node : Node) : EpochStart := newest node.welcome.history

def Node.verdict (node : Node) (dropped : Option Rule) : Verdict :=
  handshake dropped node.promises node.epoch node.shorterOffer node.history node.log.length node.welcome

def Enabled (c : Config) (s : State) : Action → Prop
  | .append i _ => (s.node i).role = .rw
  | .flush i lsn => (s.node i).disk.length ≤ lsn
  | .ship i => let ro := s.node i; let rw := s.node ro.upstream.rw
    ro.role = .following ∧ rw.role = .rw ∧ rw.epoch = ro.epoch
  | .receive i _ | .confirm i => (s.node i).role = .following
  | .acknowledge i lsn ros => let rw := s.node i
    rw.role = .rw ∧ (lsn ≤ rw.disk.length ∨ c.dropped = some .rwFlush) ∧
    (lastEpoch (rw.log.take lsn) = rw.epoch ∨ c.dropped = some .startRecord) ∧
    c.AreMembers (i :: ros) ∧ c.k ≤ ros.length ∧
    ∀ ro ∈ ros, ∃ m ∈ s.progress, m.ro = ro ∧ m.rw = i ∧ m.epoch = rw.epoch ∧ lsn ≤ m.lsn
  | .welcome i rw applied =>
    (s.node i).role = .detached ∧ (s.node rw).role = .rw ∧ (s.node i).log.take applied <+: (s.node rw).log
  | .attach i keep => (s.node i).role = .attaching ∧ (s.node i).verdict c.dropped = .follow keep
  | .decline i next => (s.node i).role = .attaching ∧ (s.node i).verdict c.dropped = .close next
  | .detach i => (s.node i).role ≠ .rw
  | .promise i a => let ro := s.node i
    ro.role ≠ .rw ∧ i ∉ (s.driver a).reported ∧ ro.promises.MayPromise a ro.epoch
  | .report i a => let ro := s.node i
    a ∈ ro.requests ∧ i ∉ (s.driver a).reported ∧ MayReport a ro.epoch (ro.role = .following) c.dropped
  | .choose i a voters => let d := s.driver a
    d.phase = .collecting ∧ (∀ j ∈ voters, j ∈ d.reported) ∧ MayChoose c a.epoch d.reported voters d.position i
  | .accept i a => let ro := s.node i
    (s.driver a).phase = .sent ∧ (s.driver a).candidate = i ∧ ro.role ≠ .rw ∧
    ro.promises.MayAccept a ro.epoch (ro.role = .following) c.dropped
  | .refuse a => (s.driver a).phase = .sent
  | .abort a => (s.driver a).phase = .collecting
  | .release i a => (s.driver a).phase = .aborted ∧ (s.node i).promises.MayRelease a
  | .start i epoch => let ro := s.node i
    ro.role = .detached ∧
    if ro.promises.isCandidate then epoch = ro.promises.current.epoch
    else MayResume i ro.log ro.listEpoch ro.promises.current.epoch ∧
      epoch = lastEpoch ro.log + 1 ∧ epoch % TERM ≠ 0
  | .restart i persisted => let held := (s.node i).promises.current
    persisted = held ∨ held.epoch < persisted.epoch

def State.setNode (s : State) (i : Nat) (node : Node) : State := { s with node := update s.node i node }

def State.setDriver (s : State) (a : Attempt) (driver : Driver) : State :=
  { s with driver := fun b => if b = a then driver else s.driver b }

/-- Changes ghost state only. -/
def State.noteConfirmed (s : State) (i : Nat) : State :=
  { s with Confirmed := fun j log =>
      s.Confirmed j log ∨ j = i ∧ log <+: (s.node i).disk ∧ lastEpoch log = (s.node i).epoch }

def next (s : State) : Action → State
  | .append i value => let rw := s.node i; let log := rw.log ++ [.write value]
    { s.setNode i { rw with log } with written := update s.written rw.epoch log }
  | .flush i lsn => s.setNode i { s.node i with disk := (s.node i).log.take lsn }
  | .ship i => s.setNode i { s.node i with shipped := (s.node (s.node i).upstream.rw).log }
  | .receive i count => let ro := s.node i
    s.setNode i { ro with log := ro.log ++ (ro.shipped.drop ro.log.length).take count }
  | .confirm i => let ro := s.node i
    { s.noteConfirmed i with progress := ⟨i, ro.upstream.rw, ro.epoch, ro.disk.length⟩ :: s.progress }
  | .acknowledge i lsn _ => { s.noteConfirmed i with acknowledged := (s.node i).log.take lsn :: s.acknowledged }
  | .welcome i rw applied => let ro := s.node i
    let hasOffer := ro.log.take (offer ro.shorterOffer ro.log.length) <+: (s.node rw).log
    s.setNode i { ro with role := .attaching, welcome := ⟨(s.node rw).history, hasOffer, applied⟩ }
  | .attach i keep => let ro := s.node i
    s.setNode i { ro with
      role := .following, log := ro.log.take keep, disk := ro.disk.take keep, history := ro.welcome.history
      epoch := ro.upstream.epoch, listEpoch := max ro.listEpoch ro.upstream.epoch
      shorterOffer := none, shipped := [] }
  | .decline i next => s.setNode i { s.node i with role := .detached, shorterOffer := next }
  | .detach i => s.setNode i { s.node i with role := .detached }
  | .promise i a => let ro := s.node i
    { s.setNode i { ro with promises := ro.promises.promise a ro.epoch, requests := a :: ro.requests } with
      Promised := fun j b => s.Promised j b ∨ j = i ∧ b = a }
  | .report i a => let d := s.driver a
    s.setDriver a { d with reported := i :: d.reported, position := update d.position i (endOf (s.node i).log) }
  | .choose i a voters => s.setDriver a { s.driver a with phase := .sent, voters, candidate := i }
  | .accept i a =>
    (s.setNode i { s.node i with promises.isCandidate := true }).setDriver a { s.driver a with phase := .accepted }
  | .refuse a => s.setDriver a { s.driver a with phase := .collecting }
  | .abort a => s.setDriver a { s.driver a with phase := .aborted }
  | .release i a => s.setNode i { s.node i with promises := (s.node i).promises.release a }
  | .start i epoch => let held := (s.node i).promises.current; let log := (s.node i).log ++ [.start epoch i]
    { s.setNode i { role := .rw, log, epoch, listEpoch := epoch, promises := { oldest := held } } with
      written := update s.written epoch log, termRw := update s.termRw (epoch / TERM) i
      winner := fun term => if epoch = term * TERM then some held else s.winner term }
  | .restart i persisted =>
    s.setNode i { log := (s.node i).disk, listEpoch := (s.node i).listEpoch, promises := { oldest := persisted } }

/-- Node 0 has bootstrapped the cluster, and the others are empty. -/
def init : State where
  node i :=
    if i = 0 then { role := .rw, log := [.start 1 0], listEpoch := 1, promises := { oldest := ⟨0, 0⟩ } }
    else { log := [], listEpoch := 0, promises := { oldest := ⟨0, 0⟩ } }
  written epoch := if epoch = 1 then [.start 1 0] else []

def system (c : Config) : System State Action := ⟨init, Enabled c, next⟩

instance (c : Config) (s : State) (a : Action) : Decidable ((system c).Enabled s a) := by
  cases a <;> dsimp only [system, Enabled] <;> infer_instance

/-- Every acknowledged record, with all records before it, is in the log of every RW of its own or a later
epoch. -/
def NoLostWrites (c : Config) : Prop :=
  ∀ s, (system c).Reachable s → ∀ log ∈ s.acknowledged, ∀ i,
    (s.node i).role = .rw → lastEpoch log ≤ (s.node i).epoch → log <+: (s.node i).log

end Headwater.Failover
