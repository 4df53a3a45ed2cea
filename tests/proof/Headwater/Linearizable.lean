import Headwater.Spec

/-! Linearizability as Herlihy and Wing define it, and a decision procedure for the counterexamples. -/

namespace Headwater
open List

/-- What clients observe. Each call has its own id, so any number of calls can be in progress.
In a history, an id has one request and then at most one response. -/
inductive Event | request (id : Nat) (operation : Operation) | response (id : Nat) (result : Result)
  deriving DecidableEq

structure Call where
  id : Nat
  operation : Operation
  result : Result

abbrev Call.request (call : Call) : Event := .request call.id call.operation
abbrev Call.response (call : Call) : Event := .response call.id call.result

/-- Executes the calls one at a time. Fails if the specification returns another result for one of them. -/
def Store.replay : Store → List Call → Option Store :=
  foldlM fun store call =>
    if (store.execute call.operation).1 = call.result then some (store.after call.operation) else none

/-- `order` explains `history`. A call without a response may or may not have taken effect. -/
abbrev Linearizes (order : List Call) (history : List Event) : Prop :=
  -- The specification gives these results in this order.
  (Store.replay {} order).isSome ∧
  -- It has only calls that were requested, and every response.
  (∀ call ∈ order, call.request ∈ history) ∧
  (∀ event ∈ history, event matches .response .. → ∃ call ∈ order, call.response = event) ∧
  -- No call occurs twice, or before a call that had ended when it began. `<+` is "is a subsequence of".
  order.Pairwise fun first second => first.id ≠ second.id ∧ ¬ [second.response, first.request] <+ history

def Linearizable (history : List Event) : Prop := ∃ order, Linearizes order history

/-- Every sequential execution of up to `length` different requests among `events`. -/
def orders (store : Store) (events : List Event) : (length : Nat) → List (List Call)
  | 0 => [[]]
  | length + 1 => [] :: events.flatMap fun
    | .response .. => []
    | .request id operation => (orders (store.after operation) (events.erase (.request id operation)) length).map
        (⟨id, operation, (store.execute operation).1⟩ :: ·)

theorem mem_orders {order : List Call} {store : Store} {events : List Event}
    (legal : (store.replay order).isSome) (requested : ∀ call ∈ order, call.request ∈ events)
    (distinct : order.Pairwise (·.id ≠ ·.id)) : order ∈ orders store events events.length := by
  induction order generalizing store events with
  | nil => cases events <;> simp [orders]
  | cons call rest ih =>
    have first := requested call mem_cons_self
    have ⟨result, legal⟩ : (store.execute call.operation).1 = call.result ∧
        ((store.after call.operation).replay rest).isSome := by
      simp only [Store.replay, foldlM_cons] at legal ⊢
      split at legal <;> simp_all
    have others := ih (events := events.erase call.request) legal (by grind [pairwise_cons]) distinct.of_cons
    rw [show events.length = (events.erase call.request).length + 1 by grind [length_pos_of_mem]]
    exact .tail _ (mem_flatMap.2 ⟨_, first, mem_map.2 ⟨rest, others, by rw [result]⟩⟩)

instance (history : List Event) : Decidable (Linearizable history) :=
  decidable_of_iff (∃ order ∈ orders {} history history.length, Linearizes order history)
    ⟨fun ⟨order, _, h⟩ => ⟨order, h⟩, fun ⟨order, h⟩ => ⟨order, mem_orders h.1 h.2.1 (h.2.2.2.imp (·.1)), h⟩⟩

end Headwater
