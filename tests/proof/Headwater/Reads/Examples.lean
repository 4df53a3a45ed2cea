import Headwater.Reads.Model

/-! Executions that show that the cluster works, and that it needs each `Rule` to be linearizable. -/

namespace Headwater.Reads
open Headwater.System

/-- Slot 0 is global, each shard has an odd slot, and all shards share the even slots for their pages. -/
def small (dropped : Option Rule) : Config where
  hash | .global => 0 | .shard name => 2 * name + 1 | .page _ page => 2 * page + 2
  holderCount := 1
  pageSize := 2
  leaseDuration := 100
  dropped

/-! ## Sequences of steps. They use RO 0, and shard 0 unless they say otherwise. -/

def write (id : Nat) (commit : Commit := compareAndSet 0 none 7) : List Action :=
  [.call id (.request (.write commit)), .call id .append]
def take (lsn : Nat) : List Action := [.rw (.flush lsn), .rw (.takeBatch lsn)]
def stamp (lsn : Nat) (slots : List Nat := [2, 1, 0]) : List Action := slots.map fun slot => .rw (.stamp slot lsn)
def finish (id : Nat) : List Action := [.rw .apply, .rw .publish, .rw .acknowledge, .call id .respond]
def firstWrite : List Action := write 0 ++ take 1 ++ stamp 1 ++ finish 0
def ship (lsn : Nat) : List Action := [.ro 0 (.receive []), .ro 0 (.apply lsn)]
def sampleGlobal (sentAt : Nat) : List Action := [.ro 0 .sendFetch, .ro 0 (.sample 0 sentAt)]
def lease : List Action := [.elapse 1 fun _ => 1, .ro 0 .requestLease, .rw (.grant 0 { request := 1 })]
def arrive (id : Nat) (query : Query := .head 0) : List Action :=
  [.call id (.request (.read query)), .call id (.arrive 0)]
def serve (id : Nat) (timestamps : List ReadAction) : List Action :=
  (timestamps.map CallAction.obtain ++ [CallAction.serveOnRo, .respond]).map (.call id)
def readOnRo (id : Nat) : List Action := arrive id ++ serve id [.load 0]
def readByLease (id : Nat) : List Action := arrive id ++ serve id [.checkLease 1, .loadLeaseTable 0]
def readOnRw (id : Nat) : List Action := [.request (.read (.head 0)), .serveOnRw, .respond].map (.call id)

/-! ## With every rule -/

abbrev CanReach (P : State → Prop) : Prop := ∃ s, (cluster (small none)).Reachable s ∧ P s

theorem commits_one_of_two_writes : CanReach fun s =>
    .response 0 (.committed [.appended 0]) ∈ s.history ∧ .response 1 (.conflict 0 (.live 0)) ∈ s.history :=
  by_running (write 0 ++ write 1 ++ take 1 ++ stamp 1 ++ finish 0 ++ [.call 1 .respond])

theorem commits_atomically : CanReach fun s => .response 2 (.heads [none, some (8, 0)]) ∈ s.history :=
  by_running (firstWrite ++ write 1 ⟨[(0, .version 1)], [(0, .delete), (1, .append 8)]⟩ ++ take 2 ++
    stamp 2 [2, 1, 3, 0] ++ finish 1 ++ ship 2 ++ ship 2 ++ arrive 2 (.heads [0, 1]) ++ serve 2 [.load 0])

theorem reuses_a_fetch : CanReach fun s =>
    (s.ros 0).sent.length = 1 ∧ ∀ id ∈ [1, 2], .response id (.heads [some (7, 0)]) ∈ s.history :=
  by_running (firstWrite ++ ship 1 ++ arrive 1 ++ arrive 2 ++ [.ro 0 .tick] ++ sampleGlobal 1 ++
    [.ro 0 (.completeFetch 0 ⟨1, 1⟩)] ++ serve 1 [.reuseFetch 0] ++ serve 2 [.reuseFetch 0])

/-- The RO lacks a truncate of page 0. It serves a scan of page 1, and the head of another shard. -/
theorem reads_by_page_and_shard : CanReach fun s => (s.ros 0).applied < s.rw.acknowledged ∧
    .response 2 (.scanned [(9, 2)] false) ∈ s.history ∧ .response 3 (.heads [none]) ∈ s.history :=
  by_running (write 0 ⟨[], [(0, .append 7), (0, .append 8), (0, .append 9)]⟩ ++ take 1 ++ stamp 1 [2, 4, 1, 0] ++
    finish 0 ++ ship 1 ++ write 1 (truncate 0 2) ++ take 2 ++ stamp 2 ++ finish 1 ++
    arrive 2 (.scan 0 2 5) ++ serve 2 [.load 4] ++ arrive 3 (.head 1) ++ serve 3 [.load 3])

theorem reads_by_lease : CanReach fun s => .response 1 (.heads [some (7, 0)]) ∈ s.history :=
  by_running (lease ++ write 0 ++ [.ro 0 (.receive [])] ++ take 1 ++ stamp 1 ++ finish 0 ++ [.ro 0 (.apply 1)] ++
    readByLease 1)

theorem commits_without_a_failed_holder : CanReach fun s =>
    (s.rw.holders 0).grant = 1 ∧ (s.ros 0).received < s.rw.acknowledged :=
  by_running (lease ++ [.elapse 125 fun _ => 100, .rw (.expire 0 {})] ++ firstWrite)

/-! ## Counterexamples -/

abbrev Needs (rule : Rule) : Prop := ∃ s, (cluster (small (some rule))).Reachable s ∧ ¬ Linearizable s.history

/-- A fetch that completes after the read's arrival, but was sent before it, misses a write. -/
theorem needs_R1 : Needs .R1 :=
  by_running (sampleGlobal 0 ++ firstWrite ++ [.ro 0 .tick] ++ arrive 1 ++
    [.ro 0 .tick, .ro 0 (.completeFetch 0 ⟨0, 0⟩)] ++ serve 1 [.reuseFetch 0])

/-- A fetch, a write and a read happen within one tick of the RO's clock. -/
theorem needs_R1_ties : Needs .R1Ties :=
  by_running (sampleGlobal 0 ++ [.ro 0 (.completeFetch 0 ⟨0, 0⟩)] ++ firstWrite ++ arrive 1 ++
    serve 1 [.reuseFetch 0])

/-- Two shards share page slot 2, and the stamp of the earlier record overwrites that of the later one.
This needs stamps out of order, which `Table` allows. The RW itself stamps in order. -/
theorem needs_R4 : Needs .R4 :=
  by_running (firstWrite ++ write 1 (compareAndSet 1 none 8) ++ write 2 (compareAndSet 0 (some 0) 9) ++ take 3 ++
    stamp 2 [3, 0] ++ stamp 3 ++ stamp 2 [2] ++ [.rw .apply] ++ finish 2 ++ ship 2 ++ ship 2 ++
    arrive 3 ++ serve 3 [.load 2])

/-- An RO shows an uncommitted record, and a later read on the RW does not. -/
theorem needs_S3 : Needs .S3 := by_running (write 0 ++ ship 1 ++ readOnRo 1 ++ readOnRw 2)

/-- The RW shows a record that it has not stamped, and a later read on an RO does not. -/
theorem needs_W3_stamp_before_apply : Needs .W3StampBeforeApply :=
  by_running (write 0 ++ take 1 ++ [.rw .apply] ++ readOnRw 1 ++ readOnRo 2)

theorem needs_W3_apply_before_publish : Needs .W3ApplyBeforePublish :=
  by_running (write 0 ++ take 1 ++ stamp 1 ++ [.rw .publish] ++ ship 1 ++ readOnRo 1 ++ readOnRw 2)

theorem needs_W3_apply_before_acknowledge : Needs .W3ApplyBeforeAcknowledge :=
  by_running (write 0 ++ take 1 ++ stamp 1 ++ [.rw .acknowledge, .call 0 .respond] ++ readOnRw 1)

/-- A conflict reveals an uncommitted record. -/
theorem needs_W4 : Needs .W4 := by_running (write 0 ++ write 1 ++ [.call 1 .respond] ++ readOnRw 2)

/-- The RW commits a record that a lease holder has not received. -/
theorem needs_L1 : Needs .L1 := by_running (lease ++ firstWrite ++ readByLease 1)

/-- The clock assumption is tight: 125 ticks on the RW take only 99 on the holder. -/
theorem needs_clock_rate : Needs .clockRate :=
  by_running (lease ++ [.elapse 125 fun _ => 99, .rw (.expire 0 {})] ++ firstWrite ++ readByLease 1)

end Headwater.Reads
