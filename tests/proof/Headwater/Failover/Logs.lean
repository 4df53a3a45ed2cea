import Headwater.Failover.Election

/-! No epoch starts twice, and every node has a prefix of the log of the epoch that it last served or followed. -/

namespace Headwater.Failover
open List
variable {n k : Nat} {s : State} {action : Action}

/-- The RW's response describes the log of its epoch, however that has grown since. -/
abbrev Node.HasTrueWelcome (node : Node) (rw : Log) : Prop :=
  rw ≠ [] ∧ node.welcome.history = historyOf rw ∧ node.log.take node.welcome.applied <+: rw ∧
  (node.welcome.hasOffer ↔ node.log.take (offer node.shorterOffer node.log.length) <+: rw)

/-- How one node relates to the logs of all epochs. -/
structure Node.Matches (node : Node) (written : Nat → Log) : Prop where
  /-- Records are flushed in order. -/
  disk : node.disk <+: node.log
  /-- The log has no record that the RW of the node's epoch lacks. -/
  log : node.log <+: written node.epoch
  /-- The history describes the log, or an extension of it. -/
  history : node.role ≠ .following ∧ node.history = historyOf node.log ∨
    written node.epoch ≠ [] ∧ node.history = historyOf (written node.epoch)
  /-- An RW has everything that its epoch has written. -/
  rw : node.role = .rw → node.log = written node.epoch ∧ node.log ≠ []
  /-- A link carries the log of one epoch. -/
  shipped : node.role = .following → node.shipped <+: written node.epoch
  /-- A response in flight stays true. -/
  welcome : node.role = .attaching → node.HasTrueWelcome (written node.upstream.epoch)
  /-- F12: a shorter offer leaves out nothing that its RW has. -/
  shorter : ∀ rw lsn, node.shorterOffer = some (rw, lsn) →
    ¬node.IsActive ∧ written rw.epoch ≠ [] ∧ KeepsShared node.log (written rw.epoch) lsn

structure Logs (n k : Nat) (s : State) : Prop extends Election ⟨n, k, none⟩ s where
  /-- Logs that share an epoch agree up to where one of them ends it. -/
  tree : IsTree s.written
  /-- Every node's log lies in that tree. -/
  node : ∀ i, (s.node i).Matches s.written
  /-- An epoch's log ends in that epoch. Its term is the first, or has a winner. -/
  started : ∀ e, s.written e ≠ [] → lastEpoch (s.written e) = e ∧ (e < TERM ∨ s.winner (e / TERM) ≠ none) ∧ 0 < e
  /-- One node writes all records of a term. -/
  author : ∀ e log, log <+: s.written e → log ≠ [] → lastRw log = s.termRw (lastEpoch log / TERM)
  /-- Only that node serves in the term. -/
  serving : ∀ i, (s.node i).role = .rw → s.termRw ((s.node i).epoch / TERM) = i
  /-- Its member list and its promise keep it from repeating an epoch, even if its log has been cut. -/
  remembered : ∀ e, let rw := s.node (s.termRw (e / TERM))
    s.written e ≠ [] → e ≤ rw.listEpoch ∧ e / TERM * TERM ≤ rw.promises.oldest.epoch
  /-- The attempt that started a term has used up its promotion. -/
  winner : ∀ term a, s.winner term = some a → a.epoch = term * TERM ∧ (s.driver a).phase = .accepted ∧
    ∀ i, (s.node i).promises.isCandidate → (s.node i).promises.current ≠ a
  /-- A report names the RW of its last record's term. -/
  position : ∀ a, ∀ i ∈ (s.driver a).reported, let p := (s.driver a).position i
    0 < p.lsn → s.written p.epoch ≠ [] ∧ p.rw = s.termRw (p.epoch / TERM)

/-- F5: at most one attempt per epoch has a promotion in flight or accepted. -/
theorem Logs.one_winner (h : Logs n k s) (a b : Attempt)
    (first : (s.driver a).HasChosen) (second : (s.driver b).HasChosen) (same : a.epoch = b.epoch) : a = b := by
  obtain ⟨reportedA, _, quorumA, ownerA, _⟩ := h.chosen a first
  obtain ⟨reportedB, _, quorumB, ownerB, _⟩ := h.chosen b second
  obtain ⟨i, inA, inB⟩ : ∃ i ∈ (s.driver a).reported, i ∈ (s.driver b).reported := by
    by_cases split : Config.CanSplit { n, k }
    · exact ⟨_, ownerA split, same ▸ ownerB split⟩
    obtain ⟨i, inA, inB⟩ := quorums_intersect rfl split quorumA (same ▸ quorumB) fun i inA j inB => by
      have := h.position a i (reportedA i inA)
      have := h.position b j (reportedB j inB)
      grind
    exact ⟨i, reportedA i inA, reportedB i inB⟩
  have binding := h.binding i a (by grind)
  exact binding.once b (binding.fenced inA).1 ((h.binding i b (by grind)).fenced inB).1 (by grind) same

/-- E2: a new epoch is unused. A candidate's whole term is, and a resuming node's term is its own. -/
theorem Logs.fresh {i e} (h : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s (.start i e)) :
    s.written e = [] ∧ lastEpoch (s.node i).log < e ∧
    if (s.node i).promises.isCandidate then e % TERM = 0 ∧ ∀ f, f / TERM = e / TERM → s.written f = []
    else s.termRw (e / TERM) = i ∧ s.written (e - 1) ≠ [] ∧ (e - 1) / TERM = e / TERM := by
  have inTree := h.tree _ _ (h.node i).log
  dsimp only [Enabled] at enabled
  split
  next isCandidate =>
    have candidate := h.candidate i isCandidate
    have := (h.chosen _ (.inr candidate.1)).2.1
    have : s.winner (e / TERM) = none := Option.eq_none_iff_forall_ne_some.2 fun a won => by
      have winner := h.winner _ a won
      exact winner.2.2 i isCandidate (h.one_winner _ a (.inr candidate.1) (.inr winner.2.1) (by grind))
    have := h.started
    grind
  next =>
    have := h.author _ _ inTree.1
    have := h.remembered e
    have : (e - 1) / TERM = e / TERM ∧ e - 1 = lastEpoch (s.node i).log := by grind
    grind

/-- How one step changes the logs of the epochs. -/
structure Grows (old new : Nat → Log) : Prop where
  longer : ∀ e, old e <+: new e
  history : ∀ e, old e ≠ [] → new e ≠ [] ∧ historyOf (new e) = historyOf (old e)
  /-- An appended record is new: no existing log has it. -/
  same : ∀ e f log, old e ≠ [] → log <+: old f → (log <+: new e ↔ log <+: old e)

theorem Logs.grows (h : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s action) :
    Grows s.written (next s action).written := by
  cases action with
  | append i value =>
    have := (h.node i).rw enabled
    have := h.started (s.node i).epoch
    have := fun f isOld => (h.tree f ((s.node i).log ++ [.write value]) isOld).1.length_le
    constructor <;> unfold_step enabled <;> grind [prefix_concat_iff]
  | start => have := (h.fresh enabled).1; constructor <;> unfold_step enabled <;> grind
  | _ => exact ⟨fun _ => prefix_rfl, fun _ started => ⟨started, rfl⟩, fun _ _ _ _ _ => .rfl⟩

theorem Node.Matches.grow {node : Node} {old new} (h : node.Matches old) (grows : Grows old new)
    (own : node.role = .rw → new node.epoch = old node.epoch) : node.Matches new where
  disk := h.disk
  log := h.log.trans (grows.longer _)
  history := by have := h.history; have := grows.history node.epoch; grind
  rw isRw := own isRw ▸ h.rw isRw
  shipped follows := (h.shipped follows).trans (grows.longer _)
  welcome attaching := by
    obtain ⟨started, rest⟩ := h.welcome attaching
    have same lsn := grows.same _ _ _ started ((take_prefix lsn _).trans h.log)
    simpa [Node.HasTrueWelcome, same, grows.history _ started] using rest
  shorter rw lsn offered :=
    have ⟨idle, started, keeps⟩ := h.shorter rw lsn offered
    ⟨idle, (grows.history _ started).1, fun log own has =>
      keeps log own ((grows.same _ _ _ started (own.trans h.log)).1 has)⟩

/-- F12: an RO keeps exactly the records that it shares with the RW. -/
theorem Logs.verdict (h : Logs n k s) {i} (attaching : (s.node i).role = .attaching) :
    let ro := s.node i; let rw := s.written ro.upstream.epoch
    (∀ keep, ro.verdict none = .follow keep → ro.log.take keep <+: rw ∧ KeepsShared ro.log rw keep) ∧
    ∀ meant lsn, ro.verdict none = .close (some (meant, lsn)) →
      meant = ro.upstream ∧ KeepsShared ro.log rw lsn := by
  intro ro rw
  obtain ⟨started, history, applied, hasOffer⟩ : ro.HasTrueWelcome rw := (h.node i).welcome attaching
  have own : ro.Matches s.written := h.node i
  have rejected (lacks : ¬ro.welcome.hasOffer) : KeepsShared ro.log rw
      (sharedBefore none (offer ro.shorterOffer ro.log.length) ro.history (historyOf rw)) := by
    rcases own.history with ⟨_, described⟩ | ⟨_, described⟩ <;> rw [described]
    · exact sharedBefore_keeps h.tree prefix_rfl own.log (h.started _ started).1 (mt hasOffer.2 lacks)
    · exact sharedBefore_keeps h.tree own.log prefix_rfl (h.started _ started).1 (mt hasOffer.2 lacks)
  have offered : ¬ro.shorterOffer.any (·.1 ≠ newest ro.welcome.history) →
      KeepsShared ro.log rw (offer ro.shorterOffer ro.log.length) := by
    match shorter : ro.shorterOffer with
    | none => exact fun _ _ inOwn _ => inOwn.length_le
    | some (meant, lsn) => have := own.shorter _ _ shorter; simp [offer]; rintro rfl; exact this.2.2
  have mono {x y} (keeps : KeepsShared ro.log rw x) (le : x ≤ y) : KeepsShared ro.log rw y :=
    fun log inOwn inRw => Nat.le_trans (keeps log inOwn inRw) le
  simp only [Node.verdict, handshake, Node.upstream]
  grind

/-- Proves each field of `Node.Matches` from the fields before the step. -/
local macro "by_fields" before:term "," enabled:ident : tactic => `(tactic| (
  obtain ⟨_, _, _, _, _, _, _⟩ := $before
  constructor <;> unfold_step $enabled <;> first | assumption | grind [Node.upstream]))

theorem Logs.node_step (h : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s action) :
    ∀ j, ((next s action).node j).Matches (next s action).written := by
  have changed {i} {node : Node} (own : node.Matches (next s action).written)
      (others : ∀ j ≠ i, (s.node j).role = .rw →
        (next s action).written (s.node j).epoch = s.written (s.node j).epoch) (j) :
      (update s.node i node j).Matches (next s action).written := by
    unfold update; split
    · exact own
    · exact (h.node j).grow (h.grows enabled) (others j ‹_›)
  cases action with
  | confirm | acknowledge | report | choose | refuse | abort => exact h.node
  | promise i | release i | accept i => exact changed { h.node i with } fun _ _ _ => rfl
  | flush i => exact changed { h.node i with disk := take_prefix .. } fun _ _ _ => rfl
  | append i =>
    refine changed ?_ (by have := h.serving; unfold_step enabled; grind)
    have := (h.node i).disk.trans (prefix_append _ [.write ‹_›])
    by_fields h.node i, enabled
  | start i =>
    have := (h.fresh enabled).1
    refine changed ?_ (by have := fun j => (h.node j).rw; unfold_step enabled; grind)
    constructor <;> simp [next, update]
  | restart i =>
    refine changed ?_ fun _ _ _ => rfl
    constructor <;> simp [next, State.setNode, (h.tree _ _ ((h.node i).disk.trans (h.node i).log)).1]
  | ship i =>
    exact changed { h.node i with shipped := fun _ => enabled.2.2 ▸ (h.node _).log } fun _ _ _ => rfl
  | receive i count =>
    refine changed ?_ fun _ _ _ => rfl
    have := receive_prefix count (h.node i).log ((h.node i).shipped enabled)
    by_fields h.node i, enabled
  | detach i => refine changed ?_ fun _ _ _ => rfl; by_fields h.node i, enabled
  | welcome i rw =>
    refine changed ?_ fun _ _ _ => rfl
    have := (h.node rw).rw enabled.2.1
    have history : (s.node rw).history = historyOf (s.written (s.node rw).epoch) := by
      have := (h.node rw).history; grind
    have : (newest (s.node rw).history).epoch = (s.node rw).epoch := history ▸ (h.started _ (by grind)).1
    by_fields h.node i, enabled
  | attach i keep =>
    refine changed ?_ fun _ _ _ => rfl
    have := (h.verdict enabled.1).1 keep enabled.2
    have := prefix_take_iff.2 ⟨(take_prefix keep _).trans (h.node i).disk, length_take_le ..⟩
    by_fields h.node i, enabled
  | decline i =>
    refine changed ?_ fun _ _ _ => rfl
    have := (h.verdict enabled.1).2
    by_fields h.node i, enabled

theorem Logs.init : Logs n k init := by
  have prefixes log := @prefix_concat_iff Record log [] (.start 1 0)
  have : lastEpoch [.start 1 0] = 1 ∧ lastRw [.start 1 0] = 0 := ⟨rfl, rfl⟩
  simp only [nil_append, prefix_nil] at prefixes
  refine ⟨.init, ?_, fun _ => ⟨?_, ?_, ?_, ?_, ?_, ?_, ?_⟩, ?_, ?_, ?_, ?_, ?_, ?_⟩ <;>
    dsimp only [Failover.init, IsTree] <;> grind

/-- A step creates at most one log that the tree did not have: the whole log of an RW. -/
theorem Logs.old_or_new (h : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s action) {e log}
    (has : log <+: (next s action).written e) :
    log <+: s.written (lastEpoch log) ∧ lastEpoch log ≤ e ∨
    lastEpoch log = e ∧ lastRw log = (next s action).termRw (e / TERM) := by
  have old := h.tree e log
  cases action with
  | append i =>
    have := (h.node i).rw enabled
    have := h.started e
    have := h.author _ _ (h.node i).log
    revert has; unfold_step enabled; grind [prefix_concat_iff]
  | start i =>
    have := (h.fresh enabled).2.1
    have := fun own : log <+: (s.node i).log => h.tree _ _ (own.trans (h.tree _ _ (h.node i).log).1)
    revert has; unfold_step enabled; grind [prefix_concat_iff]
  | _ => exact .inl (old has)

theorem Logs.termRw_step (h : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s action) (e)
    (started : s.written e ≠ []) : (next s action).termRw (e / TERM) = s.termRw (e / TERM) := by
  cases action with
  | start => have := h.fresh enabled; unfold_step enabled; grind
  | _ => rfl

theorem Logs.step (h : Logs n k s) (enabled : Enabled ⟨n, k, none⟩ s action) : Logs n k (next s action) where
  toElection := h.toElection.step enabled
  node := h.node_step enabled
  tree e log has := by
    rcases h.old_or_new enabled has with ⟨old, le⟩ | ⟨rfl, _⟩
    · exact ⟨old.trans ((h.grows enabled).longer _), le⟩
    · exact ⟨has, Nat.le_refl _⟩
  author e log has nonempty := by
    rcases h.old_or_new enabled has with ⟨old, _⟩ | ⟨rfl, new⟩
    · rw [h.termRw_step enabled _ (by grind), h.author _ _ old nonempty]
    · exact new
  started e := by
    have started := h.started e
    cases action with
    | append i => have := (h.node i).rw enabled; unfold_step enabled; grind
    | start => have := h.fresh enabled; have := h.started (e - 1); unfold_step enabled; grind
    | _ => exact started
  serving j := by
    have := h.serving j
    have := (h.node j).rw
    have same := h.termRw_step enabled (s.node j).epoch
    revert same; cases action <;> unfold_step enabled <;> grind
  remembered e := by
    have := h.remembered e
    cases action with
    | append i => have := (h.node i).rw enabled; unfold_step enabled; grind
    | promise i => have := (Promises.promise_spec (h.sorted i) enabled.2.2).2.2.1; unfold_step enabled; grind
    | restart i => have := (Promises.current_spec (h.sorted i)).1; unfold_step enabled; grind
    | start i =>
      have := (Promises.current_spec (h.sorted i)).1
      have := h.fresh enabled
      have := h.remembered (e - 1)
      unfold_step enabled; grind
    | _ => unfold_step enabled; grind [Promises.release]
  position a j := by
    have old := h.position a j
    have own := (h.tree _ _ (h.node j).log).1
    have := h.author _ _ own
    cases action with
    | append | start => exact fun reported nonempty =>
      have ⟨started, rw⟩ := old reported nonempty
      ⟨((h.grows enabled).history _ started).1, rw.trans (h.termRw_step enabled _ started).symm⟩
    | _ => first | exact old | unfold_step enabled; (try unfold update); grind [endOf]
  winner term a := by
    have := h.winner term a
    cases action with unfold_step enabled
    | promise i => have := Promises.promise_spec (h.sorted i) enabled.2.2; grind
    | release i => have := Promises.release_spec (h.sorted i) enabled.2; grind
    | accept => grind [Promises.current]
    | start => have := h.candidate; grind
    | _ => grind

end Headwater.Failover
