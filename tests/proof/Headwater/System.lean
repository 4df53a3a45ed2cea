/-! Transition systems and their executions. -/

namespace Headwater

/-- `f`, with the value at `i` replaced. -/
@[grind] def update {α : Type} (f : Nat → α) (i : Nat) (value : α) (j : Nat) : α :=
  if j = i then value else f j

/-- Any enabled action may happen next. Nothing is assumed about scheduling or fairness. -/
structure System (State Action : Type) where
  init : State
  Enabled : State → Action → Prop
  next : State → Action → State

namespace System
variable {State Action : Type} (sys : System State Action)

/-- The second state follows the first after any number of steps. -/
inductive Leads (s : State) : State → Prop
  | refl : Leads s s
  | step {t : State} (a : Action) : Leads s t → sys.Enabled t a → Leads s (sys.next t a)

abbrev Reachable : State → Prop := sys.Leads sys.init

/-- The state after `actions`, if each is enabled in its turn. -/
def run [∀ s a, Decidable (sys.Enabled s a)] (s : State) : List Action → Option State
  | [] => some s
  | a :: actions => if sys.Enabled s a then run (sys.next s a) actions else none

variable {sys}

theorem Leads.trans {s t u : State} (first : sys.Leads s t) (second : sys.Leads t u) : sys.Leads s u := by
  induction second with
  | refl => exact first
  | step a _ enabled ih => exact ih.step a enabled

/-- Proves that a state can be reached, by running `actions` in Lean's kernel. -/
theorem by_running [∀ s a, Decidable (sys.Enabled s a)] {P : State → Prop} [DecidablePred P] {s : State}
    (actions : List Action) (h : (sys.run s actions).any (P ·) := by decide +kernel) :
    ∃ t, sys.Leads s t ∧ P t := by
  induction actions generalizing s with
  | nil => exact ⟨s, .refl, by simpa [run] using h⟩
  | cons a actions ih =>
    by_cases enabled : sys.Enabled s a <;> simp only [run, enabled] at h
    · have ⟨t, leads, holds⟩ := ih h
      exact ⟨t, (Leads.refl.step a enabled).trans leads, holds⟩
    · simp at h

end System
end Headwater
