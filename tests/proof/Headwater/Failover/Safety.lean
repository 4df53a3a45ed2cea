import Headwater.Failover.Logs

/-!
No acknowledged record is lost.

An RW can acknowledge on old reports, long after its successors have started. The proof therefore fixes the
acknowledged log and its `k + 1` holders first. That commit was `Possible` in every earlier state, and every step
into such a state keeps the log `Protected`.
-/

namespace Headwater.Failover
open List
variable {n k : Nat} {s : State} {action : Action} {log : Log} {holders : List Nat}

theorem logs_invariant (reachable : (system ⟨n, k, none⟩).Reachable s) : Logs n k s := by
  induction reachable with
  | refl => exact .init
  | step _ _ enabled ih => exact ih.step enabled

/-- The evidence behind progress reports and acknowledgements. -/
structure Commits (n k : Nat) (s : State) : Prop where
  /-- A report confirms the records of its epoch, up to its LSN. -/
  progress : ∀ m ∈ s.progress, m.lsn ≤ (s.written m.epoch).length ∧
    ∀ log, log <+: s.written m.epoch → log.length ≤ m.lsn → lastEpoch log = m.epoch → s.Confirmed m.ro log
  /-- An acknowledged log was confirmed by its RW, and by `k + 1` members in all. -/
  acknowledged : ∀ log ∈ s.acknowledged, s.written (lastEpoch log) ≠ [] ∧
    ∃ holders, s.termRw (lastEpoch log / TERM) ∈ holders ∧
      Config.AreMembers ⟨n, k, none⟩ holders ∧ k < holders.length ∧ ∀ i ∈ holders, s.Confirmed i log

theorem confirmed_stays {i} (h : s.Confirmed i log) : (next s action).Confirmed i log := by
  cases action <;> first | exact h | exact .inl h

/-- A node confirms only a flushed log, of the epoch that it serves or follows. -/
theorem confirmed_step {c i} (enabled : Enabled c s action) : (next s action).Confirmed i log →
    s.Confirmed i log ∨ (s.node i).IsActive ∧ lastEpoch log = (s.node i).epoch ∧
      log <+: ((next s action).node i).disk := by
  cases action <;> first | exact .inl | unfold_step enabled; grind

theorem Commits.step (h : Commits n k s) (logs : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s action) :
    Commits n k (next s action) where
  progress m sent := by
    by_cases old : m ∈ s.progress
    · have ⟨within, confirms⟩ := h.progress m old
      have longer := (logs.grows enabled).longer m.epoch
      exact ⟨Nat.le_trans within longer.length_le, fun log has short epoch =>
        confirmed_stays (confirms log (prefix_of_prefix_length_le has longer (by omega)) short epoch)⟩
    cases action with
    | confirm i =>
      obtain rfl := (mem_cons.1 sent).resolve_right old
      have disk := (logs.node i).disk.trans (logs.node i).log
      exact ⟨disk.length_le, fun log has short epoch =>
        .inr ⟨rfl, prefix_of_prefix_length_le has disk short, epoch⟩⟩
    | _ => exact absurd sent old
  acknowledged log acked := by
    by_cases old : log ∈ s.acknowledged
    · have ⟨started, holders, rw, members, enough, all⟩ := h.acknowledged log old
      exact ⟨((logs.grows enabled).history _ started).1, holders, logs.termRw_step enabled _ started ▸ rw,
        members, enough, fun i holds => confirmed_stays (all i holds)⟩
    cases action with
    | acknowledge i lsn ros =>
      have same := (mem_cons.1 acked).resolve_right old
      obtain ⟨isRw, flushed, epoch, members, enough, reports⟩ := enabled
      simp only [reduceCtorEq, or_false, ← same] at flushed epoch
      have own : log <+: (s.node i).log ∧ log.length ≤ lsn := prefix_take_iff.1 (same ▸ prefix_rfl)
      have := prefix_of_prefix_length_le own.1 (logs.node i).disk (by omega)
      have := (logs.node i).rw isRw
      have := logs.serving i isRw
      have (ro) (counted : ro ∈ ros) : s.Confirmed ro log := by
        have ⟨m, sent, _⟩ := reports ro counted
        have := (h.progress m sent).2 log
        grind
      refine ⟨?_, i :: ros, ?_, members, ?_⟩ <;> dsimp only [next, State.noteConfirmed] <;> grind
    | _ => exact absurd acked old

theorem commits_invariant (reachable : (system ⟨n, k, none⟩).Reachable s) : Commits n k s := by
  induction reachable with
  | refl => exact ⟨nofun, nofun⟩
  | step _ before enabled ih => exact ih.step (logs_invariant before) enabled

/-- `log` has been acknowledged on the confirmations of `holders`, or still can be. -/
structure Possible (log : Log) (holders : List Nat) (s : State) : Prop where
  /-- A holder that a later promotion has fenced had confirmed the log before. -/
  ros : ∀ i ∈ holders, ∀ a, (s.driver a).phase = .accepted → i ∈ (s.driver a).reported →
    lastEpoch log < a.epoch → s.Confirmed i log
  /-- The RW of the log's term is a holder. -/
  holds : ∀ e, s.written e ≠ [] → e / TERM = lastEpoch log / TERM → s.termRw (e / TERM) ∈ holders
  /-- The log's epoch did not end before the acknowledgement. -/
  rw : let rw := s.node (s.termRw (lastEpoch log / TERM))
    s.written (lastEpoch log) ≠ [] → log ∈ s.acknowledged ∨ rw.role = .rw ∧ rw.epoch = lastEpoch log

theorem Possible.before (h : Possible log holders (next s action)) (logs : Logs n k s)
    (enabled : Enabled ⟨n, k, none⟩ s action) : Possible log holders s where
  ros i holds a accepted reported later := by
    have still : ((next s action).driver a).phase = .accepted ∧ i ∈ ((next s action).driver a).reported := by
      cases action <;> first | exact ⟨accepted, reported⟩ | unfold_step enabled; grind
    have := confirmed_step enabled (h.ros i holds a still.1 still.2 later)
    have := (logs.binding i a (by grind)).fenced reported
    grind
  holds e started := logs.termRw_step enabled e started ▸ h.holds e ((logs.grows enabled).history _ started).1
  rw started := by
    have after := h.rw ((logs.grows enabled).history _ started).1
    rw [logs.termRw_step enabled _ started] at after
    revert after
    cases action with
    | start => have := (logs.fresh enabled).1; unfold_step enabled; grind
    | acknowledge i => have := logs.serving i; unfold_step enabled; grind
    | _ => unfold_step enabled; grind

/-- No step has endangered `log` so far. -/
structure Protected (log : Log) (s : State) : Prop where
  /-- Every later epoch continues the log. -/
  later : ∀ e, lastEpoch log < e → s.written e ≠ [] → log <+: s.written e
  /-- A node that has confirmed the log keeps it on disk. -/
  kept : ∀ i, s.Confirmed i log → log <+: (s.node i).disk
  /-- It reports no earlier position to a later attempt. -/
  reported : ∀ i a, s.Confirmed i log → (s.driver a).phase ≠ .aborted → i ∈ (s.driver a).reported →
    lastEpoch log < a.epoch → (endOf log).AtMost ((s.driver a).position i)

theorem Logs.of_disk (logs : Logs n k s) {i} (has : log <+: (s.node i).disk) :
    log <+: s.written (lastEpoch log) ∧ lastEpoch log ≤ (s.node i).epoch ∧
    (endOf log).AtMost (endOf (s.node i).log) := by
  have own := has.trans (logs.node i).disk
  have whole := logs.tree _ _ (logs.node i).log
  have := logs.tree _ _ (own.trans whole.1)
  have := own.length_le
  grind [endOf]

/-- E4: a node whose position is at least the log's has the log. -/
theorem Protected.of_later (h : Protected log s) (logs : Logs n k s) {i}
    (known : log <+: s.written (lastEpoch log) ∨ lastEpoch log < lastEpoch (s.node i).log)
    (ahead : (endOf log).AtMost (endOf (s.node i).log)) : log <+: (s.node i).log := by
  have own := (logs.tree _ _ (logs.node i).log).1
  dsimp only [endOf, Position.AtMost] at ahead
  rcases ahead with later | ⟨same, longer⟩
  · have has := h.later _ later (by grind)
    refine (prefix_or_prefix_of_prefix has own).resolve_right fun behind => ?_
    have := (logs.tree _ _ (behind.trans (logs.tree _ _ has).1)).2
    omega
  · exact prefix_of_prefix_length_le (known.resolve_right (by omega)) (same ▸ own) longer

/-- F2 and F4: a node that starts a later epoch has the log. -/
theorem Protected.at_start {i e} (h : Protected log s) (logs : Logs n k s) (commits : Commits n k s)
    (possible : Possible log holders s) (members : Config.AreMembers ⟨n, k, none⟩ holders)
    (enough : k < holders.length) (enabled : Enabled ⟨n, k, none⟩ s (.start i e)) (later : lastEpoch log < e) :
    log <+: (s.node i).log := by
  by_cases earlier : lastEpoch log < lastEpoch (s.node i).log
  · exact h.of_later logs (.inr earlier) (.inl earlier)
  have fresh := (logs.fresh enabled).2.2
  obtain ⟨detached, guard⟩ := enabled
  split at guard
  next isCandidate =>
    obtain ⟨accepted, chosen, _, before, requested⟩ := logs.candidate i isCandidate
    obtain ⟨reported, startsTerm, ⟨voters, quorum⟩, -, votes, best⟩ := logs.chosen _ (.inr accepted)
    rw [chosen] at votes best
    rw [(logs.binding i _ (by simp [accepted])).frozen (reported i votes) requested before] at best
    obtain ⟨j, holds, voted⟩ : ∃ j ∈ holders, j ∈ (s.driver (s.node i).promises.current).voters := by
      rcases quorum with quorum | ⟨_, j, voted, nonempty, own, term⟩
      · exact members_intersect members voters (by simp [Config.quorum] at quorum; grind)
      · have ⟨started, author⟩ := logs.position _ j (reported j voted) nonempty
        have := best j voted
        have := possible.holds _ started (by dsimp only [Position.AtMost, endOf] at this; omega)
        exact ⟨j, by rwa [← author, own] at this, voted⟩
    have confirmed := possible.ros j holds _ accepted (reported j voted) (guard ▸ later)
    have := h.reported j _ confirmed (by simp [accepted]) (reported j voted) (guard ▸ later)
    have := best j voted
    exact h.of_later logs (.inl (logs.of_disk (h.kept j confirmed)).1) (by grind)
  next =>
    have : lastEpoch log = e - 1 := by omega
    have := commits.acknowledged log (by have := possible.rw; grind)
    exact (h.kept i (by grind)).trans (logs.node i).disk

theorem Protected.step (h : Protected log s) (logs : Logs n k s) (commits : Commits n k s)
    (possible : Possible log holders s) (members : Config.AreMembers ⟨n, k, none⟩ holders)
    (enough : k < holders.length) (enabled : Enabled ⟨n, k, none⟩ s action) : Protected log (next s action) where
  later e later := by
    have old := h.later e later
    cases action with
    | append i => have := (logs.node i).rw enabled; unfold_step enabled; grind [prefix_concat_iff]
    | start =>
      have := h.at_start logs commits possible members enough enabled
      unfold_step enabled; grind [prefix_concat_iff]
    | _ => exact old
  kept j confirmed := by
    refine (confirmed_step enabled confirmed).elim (fun old => ?_) (·.2.2)
    have onDisk := h.kept j old
    have inLog := onDisk.trans (logs.node j).disk
    cases action with
    | attach i keep =>
      have := logs.of_disk onDisk
      have := (Node.mayFollow enabled.2).1
      have := fun later => h.later _ later ((logs.node i).welcome enabled.1).1
      have : j = i → log <+: s.written (s.node i).upstream.epoch := by grind
      have := ((logs.verdict enabled.1).1 keep enabled.2).2 log
      unfold_step enabled; grind
    | _ => unfold_step enabled; grind [prefix_concat_iff]
  reported j a := by
    have old := h.reported j a
    have := fun live => (logs.binding j a live).fenced
    have := fun confirmed => (logs.of_disk (h.kept j confirmed)).2.2
    cases action <;> first | exact old | unfold_step enabled; (try unfold update); grind

theorem acknowledged_protected (reachable : (system ⟨n, k, none⟩).Reachable s)
    (acked : log ∈ s.acknowledged) : Protected log s := by
  obtain ⟨started, holders, rw, members, enough, all⟩ :=
    (commits_invariant reachable).acknowledged log acked
  have possible : Possible log holders s :=
    ⟨fun i holds _ _ _ _ => all i holds, fun _ _ same => same ▸ rw, fun _ => .inl acked⟩
  have positive := ((logs_invariant reachable).started _ started).2.2
  clear acked rw all started
  induction reachable with
  | refl => exact ⟨by grind [system, init], nofun, nofun⟩
  | step _ before enabled ih =>
    have logs := logs_invariant before
    have possible := possible.before logs enabled
    exact (ih possible).step logs (commits_invariant before) possible members enough enabled

theorem in_later_epochs {e} (reachable : (system ⟨n, k, none⟩).Reachable s)
    (acked : log ∈ s.acknowledged) (later : lastEpoch log ≤ e) (started : s.written e ≠ []) :
    log <+: s.written e := by
  have safe := acknowledged_protected reachable acked
  have ⟨_, _, rw, _, _, all⟩ := (commits_invariant reachable).acknowledged log acked
  rcases Nat.eq_or_lt_of_le later with rfl | later
  · exact ((logs_invariant reachable).of_disk (safe.kept _ (all _ rw))).1
  · exact safe.later e later started

/-- Every acknowledged record is in every later RW's log, after any number of epochs, attempts and crashes. -/
theorem no_lost_writes (n k : Nat) : NoLostWrites { n, k } := by
  intro s reachable log acked i isRw later
  have ⟨whole, nonempty⟩ := ((logs_invariant reachable).node i).rw isRw
  exact whole ▸ in_later_epochs reachable acked later (whole ▸ nonempty)

/-- All acknowledgements describe one log, including those of stale RWs. -/
theorem one_log (n k : Nat) (s) (reachable : (system { n, k }).Reachable s) :
    ∀ x ∈ s.acknowledged, ∀ y ∈ s.acknowledged, x <+: y ∨ y <+: x := by
  intro x first y second
  have started log acked := ((commits_invariant reachable).acknowledged log acked).1
  have : s.written (max (lastEpoch x) (lastEpoch y)) ≠ [] := by grind
  exact prefix_or_prefix_of_prefix (in_later_epochs reachable first (Nat.le_max_left ..) this)
    (in_later_epochs reachable second (Nat.le_max_right ..) this)

end Headwater.Failover
