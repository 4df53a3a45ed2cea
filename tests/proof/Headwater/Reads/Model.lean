import Headwater.Linearizable
import Headwater.Reads.Decisions

/-!
One epoch of a cluster, from an empty log: an RW, its ROs and their clients.

A node that reads another's word may get any value up to the current one, which covers every delay and
reordering. Fetches stay in the network forever, so they may be delayed, lost or delivered twice. A node that
stops takes no further step, and an RO that attaches again is a new one.

| Step | Rust function |
| --- | --- |
| `append` | `Writer::compare_and_set`, `begin`, `truncate`, `commit` |
| `flush` | The thread of `spawn_flusher` |
| `takeBatch` | `Committer::advance` |
| The RW's `stamp`, `apply`, `publish`, `acknowledge` | `Committer::commit_batch` |
| `respond` | `Committer::submit` |
| An RO's `receive`, `apply` | `Applier::step` |
| `sendFetch`, `sample`, `completeFetch` | `ReplicaState::serve_queue`, `Link::read_many`, `LamportTimestamp::publish` |
| `arrive`, `reuseFetch`, `load` | `ReplicaState::nanos`, `Upstream::fetched_since` and `fetched_by`, `Upstream::load` and `read_directly` |
| `requestLease`, `release` | `Requester::step`, `release` |
| `grant`, `expire` | `Holder::step` |
| `checkLease`, `loadLeaseTable` | `ReadLease::table`, `ReceivedTable::timestamp` |
| `serveOnRo`, `serveOnRw` | `ReplicaState::serve`, `HeadQuery`, `RangeQuery` |
-/

namespace Headwater.Reads

/-- The rules that a counterexample can drop. -/
inductive Rule
  | R1 | R4 | S3 | W4 | L1 | clockRate
  /-- The part of R1 that rejects a fetch with the read's own clock value. -/
  | R1Ties
  /-- Each of these is one pair of steps in W3's order. -/
  | W3StampBeforeApply | W3ApplyBeforePublish | W3ApplyBeforeAcknowledge
  deriving DecidableEq

structure Config where
  /-- The ROs below this number may hold read leases. All others only fetch. -/
  holderCount : Nat
  /-- Any keys may share a slot, even those of different levels. -/
  hash : Key → Nat
  pageSize : Nat
  leaseDuration : Nat
  dropped : Option Rule := none

/-- The slots of the record that ends at LSN `index + 1`. -/
def Config.slots (cfg : Config) (log : List Commit) (index : Nat) : List Nat :=
  log[index]?.elim [] fun commit => (stamped cfg.pageSize (storeAt log index).shards commit.changes).map cfg.hash

/-- `published` is the commit LSN. The RW holds the commit lock while `published < batchEnd`. -/
structure Rw where
  flushed : Nat := 0
  batchEnd : Nat := 0
  /-- The `(slot, LSN)` pairs that the batch has yet to stamp. -/
  unstamped : List (Nat × Nat) := []
  table : Nat → Nat := fun _ => 0
  applied : Nat := 0
  published : Nat := 0
  acknowledged : Nat := 0
  holders : Nat → Holder := fun _ => {}
  leaseClock : Nat := 0

/-- An RO has the first `received` records of the RW's log (S2), and its state is that at `applied`. -/
structure Ro extends Report where
  applied : Nat := 0
  /-- The timestamps of the received records (L8). -/
  table : Nat → Nat := fun _ => 0
  leaseClock : Nat := 0
  /-- The RW's lease clock and this one, at every instant so far. Only the clock assumption uses them. -/
  instants : List (Nat × Nat) := [(0, 0)]
  fetchClock : Nat := 0
  /-- The send times of its fetches. -/
  sent : List Nat := []
  /-- The slots that the RW's host has read for those fetches. -/
  sampled : List (Nat × Fetched) := []
  cache : Nat → Option Fetched := fun _ => none

/-- A strong read on an RO. -/
structure Read where
  ro : Nat
  query : Query
  arrival : Nat
  sawLease : Bool := false
  /-- The `(slot, LSN)` pairs that it has obtained. -/
  timestamps : List (Nat × Nat) := []

inductive Phase
  | unused | requested (operation : Operation) | reading (read : Read)
  /-- The response waits until `lsn` is acknowledged. -/
  | decided (result : Result) (lsn : Nat)
  | done

structure State where
  log : List Commit := []
  rw : Rw := {}
  ros : Nat → Ro := fun _ => {}
  calls : Nat → Phase := fun _ => .unused
  /-- What the clients have observed. No step depends on it. -/
  history : List Event := []

inductive RwAction
  | flush (lsn : Nat) | takeBatch (lsn : Nat) | stamp (slot lsn : Nat) | apply | publish | acknowledge
  | grant (ro : Nat) (report : Report) | expire (ro : Nat) (report : Report)

/-- The report may be out of date. -/
abbrev Report.IsFrom (report : Report) (ro : Ro) : Prop :=
  report.request ≤ ro.request ∧ report.released ≤ ro.released ∧ report.received ≤ ro.received

/-- A step that is enabled only under `condition`. -/
abbrev provided {α : Type} (condition : Prop) [Decidable condition] (next : α) : Option α :=
  if condition then some next else none

def Rw.step (cfg : Config) (s : State) (rw : Rw) : RwAction → Option Rw
  | .flush lsn => provided (rw.flushed ≤ lsn ∧ lsn ≤ s.log.length) { rw with flushed := lsn }
  -- A commit mode only delays this step.
  | .takeBatch lsn =>
    provided (rw.published = rw.batchEnd ∧ rw.published < lsn ∧ lsn ≤ rw.flushed ∧
        (cfg.dropped = some .L1 ∨ ∀ i < cfg.holderCount, (rw.holders i).expiry.isSome → lsn ≤ (s.ros i).received))
      { rw with
        batchEnd := lsn
        unstamped := (List.range' rw.published (lsn - rw.published)).flatMap fun index =>
          (cfg.slots s.log index).map (·, index + 1) }
  -- One slot at a time, in any order.
  | .stamp slot lsn => provided ((slot, lsn) ∈ rw.unstamped)
      { rw with
        unstamped := rw.unstamped.filter (· ≠ (slot, lsn))
        table := if cfg.dropped = some .R4 then update rw.table slot lsn else raise rw.table [slot] lsn }
  | .apply => provided (rw.applied < rw.batchEnd ∧ (rw.unstamped = [] ∨ cfg.dropped = some .W3StampBeforeApply))
      { rw with applied := rw.applied + 1 }
  | .publish =>
    provided (rw.applied = rw.batchEnd ∨ cfg.dropped = some .W3ApplyBeforePublish ∧ rw.unstamped = [])
      { rw with published := rw.batchEnd }
  | .acknowledge =>
    provided (rw.published = rw.batchEnd ∨ cfg.dropped = some .W3ApplyBeforeAcknowledge ∧ rw.unstamped = [])
      { rw with acknowledged := rw.batchEnd }
  | .grant i report => provided (i < cfg.holderCount ∧ report.IsFrom (s.ros i) ∧ rw.published = rw.batchEnd)
      { rw with
        holders := update rw.holders i ((rw.holders i).renew report rw.published cfg.leaseDuration rw.leaseClock) }
  | .expire i report => provided (report.IsFrom (s.ros i))
      { rw with holders := update rw.holders i ((rw.holders i).expire report rw.leaseClock) }

inductive RoAction
  | receive (extraSlots : List Nat) | apply (commitLsn : Nat)
  | sendFetch | sample (slot sentAt : Nat) | completeFetch (slot : Nat) (fetched : Fetched)
  | requestLease | release | tick

def Ro.step (cfg : Config) (s : State) (ro : Ro) : RoAction → Option Ro
  -- The RW ships a record before it has flushed it (W2). An RO may stamp more slots than the RW does.
  | .receive extraSlots => provided (ro.received < s.log.length)
      { ro with
        received := ro.received + 1
        table := raise ro.table (cfg.slots s.log ro.received ++ extraSlots) (ro.received + 1) }
  | .apply commitLsn =>
    provided ((commitLsn ≤ s.rw.published ∨ cfg.dropped = some .S3) ∧ mayApply ro.applied ro.received commitLsn)
      { ro with applied := ro.applied + 1 }
  | .sendFetch => some { ro with sent := ro.fetchClock :: ro.sent }
  -- The slots of one fetch are read at different times.
  | .sample slot sentAt => provided (sentAt ∈ ro.sent)
      { ro with sampled := (slot, ⟨s.rw.table slot, sentAt⟩) :: ro.sampled }
  | .completeFetch slot fetched =>
    let dated := if cfg.dropped = some .R1 then { fetched with sentAt := ro.fetchClock } else fetched
    provided ((slot, fetched) ∈ ro.sampled)
      { ro with cache := update ro.cache slot (some (dated.cache (ro.cache slot))) }
  | .requestLease => some { ro with request := ro.leaseClock }
  | .release => some { ro with released := ro.request }
  | .tick => some { ro with fetchClock := ro.fetchClock + 1 }

inductive ReadAction
  | reuseFetch (slot : Nat) | load (slot : Nat) | checkLease (grant : Nat) | loadLeaseTable (slot : Nat)

def Read.step (cfg : Config) (s : State) (read : Read) : ReadAction → Option Read
  | .reuseFetch slot => ((s.ros read.ro).cache slot).bind fun fetched =>
    provided (fetched.serves read.arrival ∨ cfg.dropped = some .R1Ties ∧ fetched.sentAt = read.arrival)
      { read with timestamps := (slot, fetched.lsn) :: read.timestamps }
  -- Over shared memory, or by an RDMA READ that no other read shares.
  | .load slot => some { read with timestamps := (slot, s.rw.table slot) :: read.timestamps }
  | .checkLease grant => provided (grant ≤ (s.rw.holders read.ro).grant ∧
        (s.ros read.ro).leaseClock < (s.ros read.ro).leaseExpiry grant cfg.leaseDuration)
      { read with sawLease := true }
  -- The lease may have ended since the check.
  | .loadLeaseTable slot => provided read.sawLease
      { read with timestamps := (slot, (s.ros read.ro).table slot) :: read.timestamps }

inductive CallAction
  | request (operation : Operation) | append | serveOnRw | arrive (ro : Nat) | obtain (action : ReadAction)
  | serveOnRo | respond

abbrev State.set (s : State) (id : Nat) (phase : Phase) : State := { s with calls := update s.calls id phase }

def Phase.step (cfg : Config) (s : State) (id : Nat) : Phase → CallAction → Option State
  | .unused, .request operation =>
    some { s.set id (.requested operation) with history := s.history ++ [.request id operation] }
  -- W1: a write is checked against every appended record, committed or not.
  | .requested (.write commit), .append =>
    let store := storeAt s.log s.log.length
    match store.execute (.write commit) with
    | (result, some _) => some { s.set id (.decided result (s.log.length + 1)) with log := s.log ++ [commit] }
    | (result, none) =>
      some (s.set id (.decided result (if cfg.dropped = some .W4 then 0 else dependency store commit)))
  | .requested (.read query), .serveOnRw =>
    some (s.set id (.decided (query.result (storeAt s.log s.rw.applied).shards) 0))
  | .requested (.read query), .arrive ro => some (s.set id (.reading { ro, query, arrival := (s.ros ro).fetchClock }))
  | .reading read, .obtain action => (read.step cfg s action).map fun read => s.set id (.reading read)
  | .reading read, .serveOnRo =>
    let applied := (s.ros read.ro).applied
    let shards := (storeAt s.log applied).shards
    provided (isCurrent cfg.pageSize shards read.query fun key =>
        read.timestamps.any fun (slot, lsn) => slot = cfg.hash key ∧ lsn ≤ applied)
      (s.set id (.decided (read.query.result shards) 0))
  | .decided result lsn, .respond => provided (lsn ≤ s.rw.acknowledged)
      { s.set id .done with history := s.history ++ [.response id result] }
  | _, _ => none

/-- The clock assumption, for any interval: if it is 1.25 leases long on the RW, it is a lease long on a holder. -/
abbrev KeepsPace (duration onRw onRo : Nat) : Prop := duration + duration / 4 ≤ onRw → duration ≤ onRo

/-- It holds if the RW's clock is at most 25 % faster. -/
theorem keepsPace_of_rate {duration onRw onRo : Nat} (rate : 4 * onRw ≤ 5 * onRo) : KeepsPace duration onRw onRo := by
  unfold KeepsPace; omega

inductive Action
  | rw (action : RwAction) | ro (i : Nat) (action : RoAction) | call (id : Nat) (action : CallAction)
  | elapse (onRw : Nat) (onRo : Nat → Nat)

def State.step (cfg : Config) (s : State) : Action → Option State
  | .rw action => (s.rw.step cfg s action).map fun rw => { s with rw }
  | .ro i action => ((s.ros i).step cfg s action).map fun ro => { s with ros := update s.ros i ro }
  | .call id action => (s.calls id).step cfg s id action
  | .elapse onRw onRo =>
    let rwNow := s.rw.leaseClock + onRw
    let roNow i := (s.ros i).leaseClock + onRo i
    provided (cfg.dropped = some .clockRate ∨ ∀ i < cfg.holderCount, ∀ earlier ∈ (s.ros i).instants,
        KeepsPace cfg.leaseDuration (rwNow - earlier.1) (roNow i - earlier.2))
      { s with
        rw.leaseClock := rwNow
        ros := fun i => { s.ros i with leaseClock := roNow i, instants := (rwNow, roNow i) :: (s.ros i).instants } }

abbrev cluster (cfg : Config) : System State Action :=
  ⟨{}, fun s action => (s.step cfg action).isSome, fun s action => (s.step cfg action).getD s⟩

end Headwater.Reads
