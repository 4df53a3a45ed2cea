import Headwater.Reads.Model
import Headwater.Reads.Unchanged

/-! What holds for the nodes in every reachable state: their positions, their tables and their read leases. -/

namespace Headwater.Reads
open List
variable {cfg : Config} {s t : State}

/-- `timestamp` is at least the LSN of every record up to `lsn` that stamps `slot`. -/
@[grind] def Covers (cfg : Config) (log : List Commit) (lsn slot timestamp : Nat) : Prop :=
  ∀ index < lsn, slot ∈ cfg.slots log index → index < timestamp

@[grind =] theorem slots_append {log commit index} (h : index < log.length) :
    cfg.slots (log ++ [commit]) index = cfg.slots log index := by
  simp [Config.slots, getElem?_append_left h, storeAt_append (Nat.le_of_lt h)]

structure Invariant (cfg : Config) (s : State) : Prop where
  rwPositions : s.rw.acknowledged ≤ s.rw.published ∧ s.rw.published ≤ s.rw.applied ∧
    s.rw.applied ≤ s.rw.batchEnd ∧ s.rw.batchEnd ≤ s.rw.flushed ∧ s.rw.flushed ≤ s.log.length
  /-- S3. -/
  roPositions : ∀ i, (s.ros i).applied ≤ s.rw.published ∧ (s.ros i).received ≤ s.log.length
  /-- W3, R4: a record lacks a stamp only while no client can see it. -/
  rwTable : ∀ index < s.rw.batchEnd, ∀ slot ∈ cfg.slots s.log index,
    index < s.rw.table slot ∨ s.rw.applied ≤ index ∧ (slot, index + 1) ∈ s.rw.unstamped
  /-- L8. -/
  roTable : ∀ i, ∀ index < (s.ros i).received, ∀ slot ∈ cfg.slots s.log index, index < (s.ros i).table slot
  sent : ∀ i, ∀ sentAt ∈ (s.ros i).sent, sentAt ≤ (s.ros i).fetchClock
  sampled : ∀ i slot fetched, (slot, fetched) ∈ (s.ros i).sampled → fetched.sentAt ≤ (s.ros i).fetchClock
  /-- R2: a cached value has the send time of its own fetch. -/
  cached : ∀ i slot fetched, (s.ros i).cache slot = some fetched → (slot, fetched) ∈ (s.ros i).sampled
  requests : ∀ i, (s.ros i).released ≤ (s.ros i).request ∧ (s.ros i).request ≤ (s.ros i).leaseClock
  now : ∀ i, (s.rw.leaseClock, (s.ros i).leaseClock) ∈ (s.ros i).instants
  /-- L1 to L7: while an RO may use its last grant, it has every committed record, and commits wait for it until
  1.25 leases after an instant that followed its request. -/
  lease : ∀ i, let grant := (s.rw.holders i).grant
    (s.ros i).released < grant → (s.ros i).leaseClock < grant + cfg.leaseDuration →
    i < cfg.holderCount ∧ s.rw.batchEnd ≤ (s.ros i).received ∧
      ∃ granted ∈ (s.ros i).instants, grant ≤ granted.2 ∧ granted.2 ≤ (s.ros i).leaseClock ∧
        let expiry := granted.1 + cfg.leaseDuration + cfg.leaseDuration / 4
        (s.rw.holders i).expiry = some expiry ∧ s.rw.leaseClock < expiry

theorem provided_eq_some {α : Type} {condition : Prop} [Decidable condition] {a b : α} :
    provided condition a = some b ↔ condition ∧ a = b := by simp

theorem Invariant.rwStep {action rw} (h : Invariant cfg s) (rules : cfg.dropped = none)
    (step : s.rw.step cfg s action = some rw) : Invariant cfg { s with rw } := by
  obtain ⟨_, _, _, _, _, _, _, requests, now, lease⟩ := h
  cases action <;> obtain ⟨enabled, rfl⟩ := provided_eq_some.1 step <;> clear step <;>
    constructor <;> try assumption
  case takeBatch.rwTable => simp only [mem_flatMap, mem_map, mem_range'_1]; grind
  case grant.lease =>
    intro j
    have := lease j; have := now j; have := requests j
    simp only [update, Holder.renew]
    grind
  all_goals dsimp only; grind [raise, Holder.expire]

theorem Invariant.roStep {i action ro} (h : Invariant cfg s) (rules : cfg.dropped = none)
    (step : (s.ros i).step cfg s action = some ro) : Invariant cfg { s with ros := update s.ros i ro } := by
  cases h
  cases action <;> (first | obtain ⟨enabled, rfl⟩ := provided_eq_some.1 step | cases step) <;>
    constructor <;> try assumption
  all_goals
    intro j
    by_cases same : j = i <;> simp only [update, same, ↓reduceIte, Nat.lt_succ_iff_lt_or_eq]
    · grind [raise, mayApply, Fetched.cache.eq_def]
    · apply_assumption

/-- Of the nodes' state, a call changes only the end of the log. -/
theorem callStep_nodes {phase : Phase} {id action} (step : phase.step cfg s id action = some t) :
    t.rw = s.rw ∧ t.ros = s.ros ∧ (t.log = s.log ∨ ∃ commit, t.log = s.log ++ [commit]) := by
  unfold Phase.step at step
  split at step <;> grind [Option.map_eq_some_iff]

theorem Invariant.step {action} (h : Invariant cfg s) (rules : cfg.dropped = none)
    (step : s.step cfg action = some t) : Invariant cfg t := by
  cases action with
  | rw => obtain ⟨_, inner, rfl⟩ := Option.map_eq_some_iff.1 step; exact h.rwStep rules inner
  | ro => obtain ⟨_, inner, rfl⟩ := Option.map_eq_some_iff.1 step; exact h.roStep rules inner
  | call =>
    have ⟨rw, ros, log⟩ := callStep_nodes step
    cases h
    constructor <;> simp only [rw, ros] <;> first | assumption | grind
  | elapse =>
    obtain ⟨rate, rfl⟩ := provided_eq_some.1 step
    refine { h with requests := by have := h.requests; grind, now := by simp, lease := fun i valid early => ?_ }
    have ⟨holder, received, granted, past, _⟩ := h.lease i valid (Nat.lt_of_add_right_lt early)
    have := rate.resolve_left (by simp [rules]) i holder granted past
    exact ⟨holder, received, granted, .tail _ past, by grind⟩

theorem Invariant.init : Invariant cfg {} := by constructor <;> simp

end Headwater.Reads
