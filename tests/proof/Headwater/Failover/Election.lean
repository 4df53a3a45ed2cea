import Headwater.Failover.Model
import Headwater.Failover.Lemmas

/-! Promises fence earlier epochs, and a candidate has the log that it reported (F5). -/

namespace Headwater.Failover
variable {n k : Nat} {s : State} {action : Action}

/-- Exposes an action's guard and effect. -/
macro "unfold_step" enabled:ident : tactic => `(tactic|
  dsimp only [Enabled, next, State.setNode, State.setDriver, State.noteConfirmed] at $enabled:ident ⊢)

abbrev Node.IsActive (node : Node) : Prop := node.role = .following ∨ node.role = .rw
abbrev Driver.HasChosen (d : Driver) : Prop := d.phase = .sent ∨ d.phase = .accepted

theorem Node.mayFollow {node : Node} {keep} (h : node.verdict none = .follow keep) :
    node.promises.MayFollow node.epoch node.upstream.epoch := by
  grind [Node.verdict, handshake, Node.upstream]

/-- What holds between node `i` and attempt `a`, unless `a` has been aborted. -/
structure Binding (s : State) (i : Nat) (a : Attempt) : Prop where
  /-- A promise survives restarts, later promises and their release. -/
  kept : s.Promised i a → (s.node i).promises.Keeps a ∧ 0 < a.epoch
  /-- A node promises each epoch once. -/
  once : ∀ b, s.Promised i a → s.Promised i b → (s.driver b).phase ≠ .aborted → a.epoch = b.epoch → a = b
  /-- A promise that was not read from disk was requested of this process. -/
  granted : (s.node i).promises.Granted a → a ∈ (s.node i).requests
  /-- Only an RO promises. -/
  requested : a ∈ (s.node i).requests → s.Promised i a ∧ (s.node i).role ≠ .rw
  /-- After its report, a node neither serves nor follows an earlier epoch. -/
  fenced : i ∈ (s.driver a).reported → s.Promised i a ∧ ((s.node i).IsActive → a.epoch ≤ (s.node i).epoch)
  /-- Its log stays as reported until it restarts or reaches the attempt's epoch. -/
  frozen : i ∈ (s.driver a).reported → a ∈ (s.node i).requests → (s.node i).epoch < a.epoch →
    (s.driver a).position i = endOf (s.node i).log

structure Election (c : Config) (s : State) : Prop where
  /-- The stack of promises is ordered by epoch. -/
  sorted : ∀ i, (s.node i).promises.Sorted
  /-- Only an abort frees a node from its promise. -/
  binding : ∀ i a, (s.driver a).phase ≠ .aborted → Binding s i a
  /-- The grounds for a choice remain true. -/
  chosen : ∀ a, let d := s.driver a
    d.HasChosen → (∀ j ∈ d.voters, j ∈ d.reported) ∧ MayChoose c a.epoch d.reported d.voters d.position d.candidate
  /-- A candidate is detached, and was chosen for the log that it has. -/
  candidate : ∀ i, let node := s.node i; let a := node.promises.current
    node.promises.isCandidate → (s.driver a).phase = .accepted ∧ (s.driver a).candidate = i ∧
      ¬node.IsActive ∧ node.epoch < a.epoch ∧ a ∈ node.requests

theorem Election.init {c} : Election c init := by
  refine ⟨?_, fun _ _ _ => ⟨?_, ?_, ?_, ?_, ?_, ?_⟩, ?_, ?_⟩ <;>
    grind [Failover.init, Promises.Sorted, Promises.Granted, List.Pairwise.nil]

theorem Election.binding_step (h : Election ⟨n, k, none⟩ s) (enabled : Enabled ⟨n, k, none⟩ s action) (j b)
    (live : ((next s action).driver b).phase ≠ .aborted) : Binding (next s action) j b := by
  obtain ⟨kept, once, granted, requested, fenced, frozen⟩ := h.binding j b (by
    revert live; cases action <;> unfold_step enabled <;> grind)
  have top := Promises.current_spec (h.sorted j)
  cases action with
  | promise i a =>
    have := Promises.promise_spec (h.sorted i) enabled.2.2
    have := fun a live => (h.binding j a live).kept
    constructor <;> revert live <;> unfold_step enabled <;> grind
  | release i a =>
    have := Promises.release_spec (h.sorted i) enabled.2
    constructor <;> revert live <;> unfold_step enabled <;> grind
  | attach => have := Node.mayFollow enabled.2; constructor <;> unfold_step enabled <;> grind
  | accept | start | restart => constructor <;> unfold_step enabled <;> grind [Promises.Keeps, Promises.Granted]
  | report => constructor <;> unfold_step enabled <;> (try unfold update) <;> grind
  | _ => clear top; constructor <;> unfold_step enabled <;> first | assumption | grind

theorem Election.step (h : Election ⟨n, k, none⟩ s) (enabled : Enabled ⟨n, k, none⟩ s action) :
    Election ⟨n, k, none⟩ (next s action) where
  binding := h.binding_step enabled
  sorted j := by
    have sorted := h.sorted j
    cases action with unfold_step enabled
    | promise i a => have := (Promises.promise_spec (h.sorted i) enabled.2.2).1; grind
    | release i a => have := (Promises.release_spec (h.sorted i) enabled.2).1; grind
    | accept | start | restart => grind [Promises.Sorted, List.Pairwise.nil]
    | _ => grind
  chosen b := by
    have chosen := h.chosen b
    cases action <;> first | exact chosen | unfold_step enabled; split <;> first | exact chosen | grind
  candidate j := by
    have candidate := h.candidate j
    cases action with unfold_step enabled
    | promise i a => have := Promises.promise_spec (h.sorted i) enabled.2.2; grind
    | release i a => have := Promises.release_spec (h.sorted i) enabled.2; grind
    | attach => have := Node.mayFollow enabled.2; grind
    | accept i a =>
      have := (h.binding i a (by grind)).granted
      have := (Promises.current_spec (h.sorted i)).2.1
      grind [Promises.current]
    | _ => grind

end Headwater.Failover
