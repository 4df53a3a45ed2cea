import Headwater.System
import Headwater.Failover.Lemmas

/-!
E3: no lease of an earlier epoch is valid when the promoted node serves, although it counts its voters' silence as waiting.

Time is that of the lease holders, and the time 0 stands for "never". The durations that the voters and the candidate measure
may be a quarter too long. An RW counts as echoing its own clock, so any member may be an earlier RW, and several may be.

| Step | Rust function |
| --- | --- |
| `echo` | `LogStream::report` |
| `renew` | `QuorumLease::as_of_us` |
| `grant` | `ShipState::echo_us` |
| `promise`, `report` | `State::promise`, `Contact::silence` |
| `accept` | `PromotionAttempt::choose`, `accept_promotion` |
| `serve` | The end of the wait in `accept_promotion` |
-/

namespace Headwater.Failover.Leases
open Headwater.System

structure Config where
  (n k lease : Nat)
  /-- For the counterexample: the candidate takes the longest silence of a voter, not the shortest. -/
  takesLongest : Bool := false

abbrev Config.members (c : Config) : Failover.Config := ⟨c.n, c.k, none⟩

structure State where
  now : Nat := 1
  /-- The latest clock value of an earlier RW that each member has echoed. -/
  echoed : Nat → Nat := fun _ => 0
  /-- When it last echoed a new value, or started. -/
  contact : Nat → Nat := fun _ => 0
  promised : Nat → Bool := fun _ => false
  /-- The silence that each voter has reported after its promise. -/
  silence : Nat → Option Nat := fun _ => none
  /-- When the latest quorum lease or epoch lease began. -/
  leaseStart : Nat := 0
  /-- When the candidate accepted, and the silence that it counts. -/
  accepted : Option (Nat × Nat) := none
  serves : Bool := false

inductive Action
  | tick
  /-- Member `i` echoes a clock value of any age. -/
  | echo (i clock : Nat)
  /-- An RW starts its quorum lease at `clock`, on echoes of any age from itself and `k` ROs. -/
  | renew (clock : Nat) (members : List Nat)
  /-- An RO's epoch lease starts no later than the quorum lease. -/
  | grant (start : Nat)
  | promise (i : Nat)
  | report (i silence : Nat)
  /-- A `silence` of 0 is a promotion that waits in full. -/
  | accept (voters : List Nat) (silence : Nat)
  /-- The candidate serves, once it has measured `waited` since it accepted. -/
  | serve (waited : Nat)

def Enabled (c : Config) (s : State) : Action → Prop
  | .tick | .promise _ => True
  | .echo i clock => s.promised i = false ∧ clock ≤ s.now
  | .renew clock members => c.members.AreMembers members ∧ c.k < members.length ∧ ∀ i ∈ members, clock ≤ s.echoed i
  | .grant start => start ≤ s.leaseStart
  | .report i silence => s.promised i = true ∧ 4 * silence + 5 * s.contact i ≤ 5 * s.now
  | .accept voters silence => c.members.AreMembers voters ∧ c.members.quorum ≤ voters.length ∧ s.accepted = none ∧
    if c.takesLongest then ∃ i ∈ voters, (s.silence i).any (silence ≤ ·)
    else ∀ i ∈ voters, (s.silence i).any (silence ≤ ·)
  | .serve waited => s.accepted.any fun (time, silence) =>
    4 * waited + 5 * time ≤ 5 * s.now ∧ 5 * c.lease ≤ 4 * (waited + silence)

def next (s : State) : Action → State
  | .tick => { s with now := s.now + 1 }
  | .echo i clock => { s with
    echoed := update s.echoed i (max clock (s.echoed i))
    contact := update s.contact i (if clock ≤ s.echoed i then s.contact i else s.now) }
  | .renew start _ | .grant start => { s with leaseStart := max s.leaseStart start }
  | .promise i => { s with promised := update s.promised i true }
  | .report i silence => { s with silence := update s.silence i (some silence) }
  | .accept _ silence => { s with accepted := some (s.now, silence) }
  | .serve _ => { s with serves := true }

def system (c : Config) : System State Action := ⟨{}, Enabled c, next⟩

instance (c : Config) (s : State) (a : Action) : Decidable ((system c).Enabled s a) := by
  cases a <;> dsimp only [system, Enabled] <;> infer_instance

abbrev State.HasLease (c : Config) (s : State) : Prop := 0 < s.leaseStart ∧ s.now < s.leaseStart + c.lease

/-- The `voters` have promised, and echoed no clock value later than `silence` before `time`. -/
abbrev State.Fences (c : Config) (s : State) (voters : List Nat) (time silence : Nat) : Prop :=
  c.members.AreMembers voters ∧ c.members.quorum ≤ voters.length ∧
  ∀ i ∈ voters, s.promised i = true ∧ 4 * silence + 5 * s.echoed i ≤ 5 * time

structure Invariant (c : Config) (s : State) : Prop where
  echoed : ∀ i, s.echoed i ≤ s.contact i
  reported : ∀ i silence, s.silence i = some silence → s.promised i = true ∧ 4 * silence + 5 * s.echoed i ≤ 5 * s.now
  confirmed : s.leaseStart = 0 ∨
    ∃ members, c.members.AreMembers members ∧ c.k < members.length ∧ ∀ i ∈ members, s.leaseStart ≤ s.echoed i
  fenced : ∀ time silence, s.accepted = some (time, silence) → ∃ voters, s.Fences c voters time silence
  waited : s.serves = true → ∃ time silence, s.accepted = some (time, silence) ∧
    5 * time + 5 * c.lease ≤ 5 * s.now + 4 * silence

variable {c : Config} {s : State} {action : Action}

theorem Invariant.step (h : Invariant c s) (rules : c.takesLongest = false) (enabled : Enabled c s action) :
    Invariant c (next s action) where
  echoed j := by
    have := h.echoed j
    cases action <;> dsimp only [Enabled, next] at enabled ⊢ <;> grind
  reported j silence := by
    have := h.reported j silence
    have := h.echoed j
    cases action <;> dsimp only [Enabled, next] at enabled ⊢ <;> grind
  confirmed := by
    cases action with
    | echo i clock =>
      refine h.confirmed.imp id fun ⟨members, all⟩ => ⟨members, ?_⟩
      dsimp only [next]; grind
    | renew clock members =>
      by_cases later : s.leaseStart ≤ clock
      · exact .inr ⟨members, by simpa only [next, Nat.max_eq_right later, Enabled] using enabled⟩
      · simpa only [next, Nat.max_eq_left (Nat.le_of_not_le later)] using h.confirmed
    | grant start => simpa only [next, Nat.max_eq_left (show start ≤ s.leaseStart from enabled)] using h.confirmed
    | _ => exact h.confirmed
  fenced time silence accepted := by
    cases action with
    | accept voters counted =>
      simp only [Enabled, rules, Bool.false_eq_true, if_false] at enabled
      refine ⟨voters, enabled.1, enabled.2.1, fun i voted => ?_⟩
      have ⟨own, reported, longer⟩ := (Option.any_eq_true _ _).1 (enabled.2.2.2 i voted)
      have := h.reported i own reported
      grind [next]
    | echo | promise =>
      have ⟨voters, fences⟩ := h.fenced time silence accepted
      exact ⟨voters, by dsimp only [State.Fences, Enabled, next] at enabled ⊢; grind⟩
    | _ => exact h.fenced time silence accepted
  waited serves := by
    cases action with
    | serve waited =>
      have ⟨(time, silence), accepted, enough⟩ := (Option.any_eq_true _ _).1 enabled
      exact ⟨time, silence, accepted, by grind [next]⟩
    | _ =>
      have ⟨time, silence, _⟩ := h.waited (by grind [next])
      exact ⟨time, silence, by grind [next, Enabled]⟩

theorem invariant (rules : c.takesLongest = false) (reachable : (system c).Reachable s) : Invariant c s := by
  induction reachable with
  | refl => exact ⟨fun _ => Nat.le_refl 0, nofun, .inl rfl, nofun, nofun⟩
  | step _ _ enabled ih => exact ih.step rules enabled

/-- Once the promoted node serves, every quorum lease and epoch lease of an earlier epoch has expired. -/
theorem leases_expired (n k lease : Nat) (s) (reachable : (system { n, k, lease }).Reachable s) :
    s.serves = true → ¬s.HasLease { n, k, lease } := by
  intro serves ⟨started, valid⟩
  have h := invariant rfl reachable
  obtain ⟨time, silence, accepted, waited⟩ := h.waited serves
  obtain ⟨voters, areMembers, quorum, silent⟩ := h.fenced time silence accepted
  obtain ⟨members, confirmers, enough, echoed⟩ := h.confirmed.resolve_left (by omega)
  have ⟨i, voted, confirmed⟩ := members_intersect areMembers confirmers (by grind [Config.quorum])
  have := silent i voted
  have := echoed i confirmed
  grind

private def ticks (count : Nat) : List Action := List.replicate count .tick
private def confirm (clock ro : Nat) : List Action := [.echo 0 clock, .echo ro clock, .renew clock [0, ro]]

/-- After a silence of 1.25 leases, the candidate serves without a wait. -/
theorem can_serve_at_once : ∃ s, (system { n := 3, k := 1, lease := 4 }).Reachable s ∧
    s.serves = true ∧ s.leaseStart = 1 ∧ s.accepted = some (s.now, 5) :=
  by_running (confirm 1 1 ++ ticks 5 ++ [.promise 1, .promise 2, .report 1 5, .report 2 5, .accept [1, 2] 5, .serve 0])

/-- Node 1 has long lost the RW, which node 2 has just confirmed. -/
theorem needs_shortestSilence : ∃ s, (system ⟨3, 1, 4, true⟩).Reachable s ∧
    s.serves = true ∧ s.HasLease ⟨3, 1, 4, true⟩ :=
  by_running (ticks 5 ++ confirm 6 2 ++ [.promise 1, .promise 2, .report 1 5, .report 2 0, .accept [1, 2] 5, .serve 0])

end Headwater.Failover.Leases
