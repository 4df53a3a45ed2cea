import Headwater.Linearizable
import Headwater.Reads.Unchanged

/-!
The abstract system: one log, without nodes, timestamps or clocks. All its executions are linearizable.

An RO may serve a state that the RW has left behind, so a read can take effect before the step that decides its
result. A call may therefore observe any LSN from the one that was visible when it began.
-/

namespace Headwater.Reads.Abstract
open List

inductive Phase
  | unused
  | requested (operation : Operation) (floor : Nat)
  | decided (operation : Operation) (result : Result) (lsn : Nat)

structure State where
  log : List Commit := []
  visible : Nat := 0
  calls : Nat → Phase := fun _ => .unused
  history : List Event := []
  /-- The calls that took effect at each LSN: the record's write, and then its observers. -/
  takenAt : Nat → List Call := fun _ => []

abbrev State.decide (s : State) (call : Call) (lsn : Nat) : State :=
  { s with
    calls := update s.calls call.id (.decided call.operation call.result lsn)
    takenAt := update s.takenAt lsn (s.takenAt lsn ++ [call]) }

inductive Reachable : State → Prop
  | init : Reachable {}
  | request {s id operation} : Reachable s → s.calls id = .unused →
    Reachable { s with
      calls := update s.calls id (.requested operation s.visible)
      history := s.history ++ [.request id operation] }
  | write {s id commit floor result next} : Reachable s → s.calls id = .requested (.write commit) floor →
    (storeAt s.log s.log.length).execute (.write commit) = (result, some next) →
    Reachable { s.decide ⟨id, .write commit, result⟩ (s.log.length + 1) with log := s.log ++ [commit] }
  | observe {s id operation floor result} (lsn) : Reachable s → s.calls id = .requested operation floor →
    floor ≤ lsn ∧ lsn ≤ s.log.length → (storeAt s.log lsn).execute operation = (result, none) →
    Reachable (s.decide ⟨id, operation, result⟩ lsn)
  | reveal {s} (lsn) : Reachable s → s.visible ≤ lsn ∧ lsn ≤ s.log.length → Reachable { s with visible := lsn }
  | respond {s id operation result lsn} : Reachable s → s.calls id = .decided operation result lsn →
    lsn ≤ s.visible → Reachable { s with history := s.history ++ [.response id result] }

theorem Reachable.effective {s} (h : Reachable s) : Effective s.log := by
  induction h with
  | init => simp [Effective]
  | write _ _ changed ih => exact ih.append (congrArg (·.2) changed)
  | _ => assumption

/-- The calls of each LSN lead from the previous store to that LSN's, with the specification's results. -/
theorem Reachable.legal {s} (h : Reachable s) (lsn : Nat) :
    if lsn ≤ s.log.length then (storeAt s.log (lsn - 1)).replay (s.takenAt lsn) = some (storeAt s.log lsn)
    else s.takenAt lsn = [] := by
  induction h with
  | init => simp [Store.replay, storeAt]
  | @write s _ _ _ _ _ _ _ executed ih =>
    by_cases lsn = s.log.length + 1
    · simp_all [update, Store.replay, storeAt_succ, storeAt_append, Nat.not_succ_le_self]
    · grind [storeAt_append]
  | observe point _ _ _ executed ih =>
    by_cases lsn = point <;> simp_all [update, Store.replay, Store.after]
  | _ => assumption

def Before (history : List Event) (a b : Event) : Prop := [a, b] <+ history

@[grind =] theorem before_append {history a b last} :
    Before (history ++ [last]) a b ↔ Before history a b ∨ a ∈ history ∧ b = last := by
  simp only [Before, ← reverse_sublist (l₁ := [a, b])]
  simp [sublist_cons_iff, and_assoc, and_comm]

@[grind →] theorem Before.mem {history a b} (h : Before history a b) : a ∈ history ∧ b ∈ history := by
  simpa using Sublist.subset h

/-- The order of LSNs, and that within an LSN, agree with real time. -/
structure Ordered (s : State) : Prop where
  visible : s.visible ≤ s.log.length
  taken : ∀ call lsn, call ∈ s.takenAt lsn ↔ s.calls call.id = .decided call.operation call.result lsn
  requested : ∀ id op floor, s.calls id = .requested op floor → .request id op ∈ s.history ∧ floor ≤ s.visible
  decided : ∀ id op result lsn, s.calls id = .decided op result lsn → .request id op ∈ s.history
  responded : ∀ id result, .response id result ∈ s.history →
    ∃ op lsn, s.calls id = .decided op result lsn ∧ lsn ≤ s.visible
  realTime : ∀ a opA result lsn b op, s.calls a = .decided opA result lsn →
    Before s.history (.response a result) (.request b op) →
    match s.calls b with | .unused => True | .requested _ later | .decided _ _ later => lsn ≤ later
  within : ∀ lsn, (s.takenAt lsn).Pairwise fun a b => a.id ≠ b.id ∧ ¬ Before s.history b.response a.request

theorem Ordered.decide {s call floor lsn} (h : Ordered s) (pending : s.calls call.id = .requested call.operation floor)
    (late : floor ≤ lsn) : Ordered (s.decide call lsn) := by
  cases h
  constructor <;> dsimp only <;> grind [cases Call]

theorem Reachable.ordered {s} (h : Reachable s) : Ordered s := by
  induction h with
  | init => constructor <;> simp
  | @write s id commit _ result _ _ pending _ ih =>
    have h := ih.decide (call := ⟨id, _, result⟩) (lsn := s.log.length + 1) pending (by grind [Ordered])
    exact { h with visible := by grind [Ordered] }
  | observe _ _ pending bounds _ ih => exact ih.decide pending bounds.1
  | request _ _ ih | reveal _ _ _ ih | respond _ _ _ ih =>
    have within := ih.within
    cases ih
    constructor <;> dsimp only
    case within => exact fun lsn => (within lsn).imp_of_mem (by grind)
    all_goals grind

theorem Reachable.linearizable {s} (h : Reachable s) : Linearizable s.history := by
  have ordered := h.ordered
  have legal (lsn) (bound : lsn ≤ s.log.length + 1) :
      Store.replay {} ((range lsn).flatMap s.takenAt) = some (storeAt s.log (lsn - 1)) := by
    induction lsn with
    | zero => rfl
    | succ lsn ih =>
      have := h.legal lsn
      have := ih (by omega)
      simp_all [range_succ, Store.replay]
  refine ⟨(range (s.log.length + 1)).flatMap s.takenAt, by simp [legal], by grind [Ordered], ?_, ?_⟩
  · intro | .response id result, responded, _ => ?_
    have ⟨op, lsn, decided, _⟩ := ordered.responded id result responded
    exact ⟨⟨id, op, result⟩, mem_flatMap.2 ⟨lsn, by grind [Ordered], (ordered.taken ..).2 decided⟩, rfl⟩
  · refine pairwise_flatMap.2 ⟨fun lsn _ => ordered.within lsn, pairwise_lt_range.imp fun _ a _ b _ => ?_⟩
    show _ ∧ ¬ Before ..
    grind [Ordered]

end Headwater.Reads.Abstract
