import Headwater.Reads.Abstract
import Headwater.Reads.Invariant

/-! A forward simulation: the abstract system matches each step of the cluster with one step or none. -/

namespace Headwater.Reads
open List
variable {cfg : Config} {s t : State} {a : Abstract.State}

/-- Every timestamp that a read has, or may yet take, covers the log that was visible at its request. -/
@[grind] def Fresh (cfg : Config) (log : List Commit) (ro : Ro) (read : Read) (floor : Nat) : Prop :=
  (∀ slot lsn, (slot, lsn) ∈ read.timestamps → Covers cfg log floor slot lsn) ∧
  (∀ slot fetched, (slot, fetched) ∈ ro.sampled → fetched.serves read.arrival → Covers cfg log floor slot fetched.lsn) ∧
  (read.sawLease → floor ≤ ro.received)

/-- How a call of the cluster corresponds to an abstract one. -/
def Matches (cfg : Config) (log : List Commit) (ros : Nat → Ro) (visible : Nat) : Phase → Abstract.Phase → Prop
  | .unused, .unused | .done, .decided .. => True
  | .requested operation, .requested same floor => operation = same ∧ floor ≤ visible
  | .reading read, .requested operation floor =>
    operation = .read read.query ∧ floor ≤ visible ∧ Fresh cfg log (ros read.ro) read floor
  | .decided result awaited, .decided _ same lsn => result = same ∧ lsn ≤ max visible awaited
  | _, _ => False

/-- The simulation relation. A record becomes visible when the RW applies it. -/
structure Simulates (cfg : Config) (s : State) (a : Abstract.State) : Prop where
  reachable : Abstract.Reachable a
  log : a.log = s.log
  visible : a.visible = s.rw.applied
  history : a.history = s.history
  calls : ∀ id, Matches cfg s.log s.ros s.rw.applied (s.calls id) (a.calls id)

theorem Matches.mono {log log' ros ros' visible visible' phase abstract}
    (h : Matches cfg log ros visible phase abstract) (grows : visible ≤ visible')
    (fresh : ∀ read, ∀ floor ≤ visible,
      Fresh cfg log (ros read.ro) read floor → Fresh cfg log' (ros' read.ro) read floor) :
    Matches cfg log' ros' visible' phase abstract := by
  cases phase <;> cases abstract <;> simp_all [Matches] <;> omega

/-- R1: a fetch that was sent after a read's arrival samples the table after the read's request. -/
theorem Fresh.roStep {i action ro read floor} (h : Fresh cfg s.log (s.ros i) read floor) (nodes : Invariant cfg s)
    (visible : floor ≤ s.rw.applied) (step : (s.ros i).step cfg s action = some ro) :
    Fresh cfg s.log ro read floor := by
  have := nodes.rwTable
  have := nodes.rwPositions
  cases action <;> (first | obtain ⟨_, rfl⟩ := provided_eq_some.1 step | cases step) <;> first | exact h | grind

theorem Fresh.readStep {action read next floor} (h : Fresh cfg s.log (s.ros read.ro) read floor)
    (nodes : Invariant cfg s) (rules : cfg.dropped = none) (visible : floor ≤ s.rw.applied)
    (step : read.step cfg s action = some next) :
    next.query = read.query ∧ Fresh cfg s.log (s.ros next.ro) next floor := by
  have := nodes.rwPositions
  cases action <;> simp only [Read.step, Option.bind_eq_some_iff, provided_eq_some] at step
  case reuseFetch => have := nodes.cached; grind
  case load => have := nodes.rwTable; grind
  case checkLease => have := nodes.lease read.ro; grind [Report.leaseExpiry]
  case loadLeaseTable => have := nodes.roTable read.ro; grind

/-- R3: if the RO is behind `floor`, the records that it lacks do not affect the read. -/
theorem Fresh.result {log ro read floor applied} (h : Fresh cfg log ro read floor)
    (current : isCurrent cfg.pageSize (storeAt log applied).shards read.query fun key =>
      read.timestamps.any fun (slot, lsn) => slot = cfg.hash key ∧ lsn ≤ applied) :
    read.query.result (storeAt log (max floor applied)).shards = read.query.result (storeAt log applied).shards := by
  have ⟨level, isLevel, isApplied⟩ := any_eq_true.1 current
  refine (read_unchanged (by omega) isLevel fun index commit _ _ record key inLevel isStamped => ?_).2
  have ⟨(slot, lsn), known, _⟩ := any_eq_true.1 (all_eq_true.1 isApplied key inLevel)
  have : cfg.hash key ∈ cfg.slots log index := by simpa [Config.slots, record] using ⟨key, isStamped, rfl⟩
  have := h.1 slot lsn known index
  grind

/-- A call moves on, and the abstract system takes no step. -/
theorem Simulates.stutter {id phase} (h : Simulates cfg s a)
    (matched : Matches cfg s.log s.ros s.rw.applied phase (a.calls id)) : Simulates cfg (s.set id phase) a :=
  { h with calls := by have := h.calls; grind }

/-- A call that changes nothing takes effect at `lsn`. -/
theorem Simulates.observe {id operation floor result awaited} (h : Simulates cfg s a) (lsn : Nat)
    (pending : a.calls id = .requested operation floor)
    (executed : (storeAt s.log lsn).execute operation = (result, none))
    (bounds : floor ≤ lsn ∧ lsn ≤ s.log.length ∧ lsn ≤ max s.rw.applied awaited := by omega) :
    ∃ b, Simulates cfg (s.set id (.decided result awaited)) b := by
  have ⟨reachable, log, visible, history, calls⟩ := h
  exact ⟨_, reachable.observe lsn pending (by grind) (log ▸ executed), log, visible, history, by grind [Matches]⟩

theorem Simulates.callStep {id action} (h : Simulates cfg s a) (nodes : Invariant cfg s) (rules : cfg.dropped = none)
    (step : (s.calls id).step cfg s id action = some t) : ∃ b, Simulates cfg t b := by
  have ⟨reachable, log, visible, history, calls⟩ := h
  have positions := nodes.rwPositions
  have matched := calls id
  generalize s.calls id = phase at step matched
  unfold Phase.step at step
  split at step <;> cases abstract : a.calls id <;> rw [abstract] at matched <;> try contradiction
  next operation => -- request
    cases step
    exact ⟨_, reachable.request (operation := operation) abstract, log, visible, by simp [history], by grind [Matches]⟩
  next commit _ floor => -- append
    obtain ⟨rfl, _⟩ := matched
    simp only [rules, reduceCtorEq, if_false] at step
    split at step <;> cases step
    next executed =>
      refine ⟨_, reachable.write abstract (log ▸ executed), by simp [log], visible, history, fun other => ?_⟩
      have := (calls other).mono (log' := s.log ++ [commit]) (ros' := s.ros) (Nat.le_refl _) (by grind)
      grind [Matches]
    next executed =>
      exact h.observe (max floor (min (dependency (storeAt s.log s.log.length) commit) s.log.length)) abstract
        (write_unchanged (log ▸ reachable.effective) (by omega) executed (by omega))
  next => -- serveOnRw
    obtain ⟨rfl, _⟩ := matched
    cases step
    exact h.observe s.rw.applied abstract rfl
  next => -- arrive: no fetch so far serves the read.
    cases step
    have := nodes.sampled
    exact ⟨a, h.stutter (abstract ▸ ⟨matched.1.symm, matched.2, by grind [Fetched.serves]⟩)⟩
  next => -- obtain
    obtain ⟨rfl, bound, fresh⟩ := matched
    obtain ⟨_, inner, rfl⟩ := Option.map_eq_some_iff.1 step
    have ⟨query, fresh⟩ := fresh.readStep nodes rules bound inner
    exact ⟨a, h.stutter (abstract ▸ ⟨by rw [query], bound, fresh⟩)⟩
  next read _ floor => -- serveOnRo
    obtain ⟨rfl, _, fresh⟩ := matched
    obtain ⟨current, rfl⟩ := provided_eq_some.1 step
    have := nodes.roPositions read.ro
    exact h.observe (max floor (s.ros read.ro).applied) abstract (congrArg (·, none) (fresh.result current))
  next => -- respond
    obtain ⟨rfl, _⟩ := matched
    obtain ⟨_, rfl⟩ := provided_eq_some.1 step
    exact ⟨_, reachable.respond abstract (by omega), log, visible, by simp [history], by grind [Matches]⟩

theorem Simulates.step {action} (h : Simulates cfg s a) (nodes : Invariant cfg s) (rules : cfg.dropped = none)
    (step : s.step cfg action = some t) : ∃ b, Simulates cfg t b := by
  cases action with
  | call => exact h.callStep nodes rules step
  | rw action =>
    obtain ⟨rw, inner, rfl⟩ := Option.map_eq_some_iff.1 step
    have := (nodes.rwStep rules inner).rwPositions
    have grows : s.rw.applied ≤ rw.applied := by
      cases action <;> obtain ⟨_, rfl⟩ := provided_eq_some.1 inner <;> simp
    exact ⟨_, h.reachable.reveal rw.applied (by grind [Simulates]), h.log, rfl, h.history,
      fun id => (h.calls id).mono grows fun _ _ _ fresh => fresh⟩
  | ro i =>
    obtain ⟨ro, inner, rfl⟩ := Option.map_eq_some_iff.1 step
    refine ⟨a, { h with calls := fun id => (h.calls id).mono (Nat.le_refl _) fun read _ bound fresh => ?_ }⟩
    by_cases same : read.ro = i <;> simp only [update, same]
    · exact (same ▸ fresh).roStep nodes bound inner
    · exact fresh
  | elapse =>
    obtain ⟨_, rfl⟩ := provided_eq_some.1 step
    exact ⟨a, { h with calls := fun id => (h.calls id).mono (Nat.le_refl _) fun _ _ _ fresh => fresh }⟩

theorem simulation (rules : cfg.dropped = none) (h : (cluster cfg).Reachable s) :
    Invariant cfg s ∧ ∃ a, Simulates cfg s a := by
  induction h with
  | refl => exact ⟨.init, {}, .init, rfl, rfl, rfl, fun _ => trivial⟩
  | step action _ enabled ih =>
    have ⟨nodes, a, simulates⟩ := ih
    have ⟨t, step⟩ := Option.isSome_iff_exists.1 enabled
    simp only [step, Option.getD_some]
    exact ⟨nodes.step rules step, simulates.step nodes rules step⟩

/-- **Every execution is linearizable**, for any hash, page size, lease duration and number of ROs and clients. -/
theorem linearizable (rules : cfg.dropped = none) (h : (cluster cfg).Reachable s) : Linearizable s.history :=
  have ⟨_, _, simulates⟩ := simulation rules h
  simulates.history ▸ simulates.reachable.linearizable

/-- No node shows or acknowledges a record that the RW has not flushed. -/
theorem visible_is_flushed (rules : cfg.dropped = none) (h : (cluster cfg).Reachable s) (i : Nat) :
    s.rw.acknowledged ≤ s.rw.flushed ∧ s.rw.applied ≤ s.rw.flushed ∧ (s.ros i).applied ≤ s.rw.flushed := by
  have := (simulation rules h).1.rwPositions
  have := (simulation rules h).1.roPositions i
  omega

end Headwater.Reads
