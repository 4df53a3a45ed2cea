import Headwater.System
import Headwater.Failover.Decisions

/-! What each decision guarantees, independently of any execution. -/

namespace Headwater.Failover
open List

/-! ### Quorums -/

theorem members_intersect {c : Config} {xs ys : List Nat} (hx : c.AreMembers xs) (hy : c.AreMembers ys)
    (large : c.n < xs.length + ys.length) : ∃ i ∈ xs, i ∈ ys := by
  false_or_by_contra
  have distinct : (xs ++ ys).Nodup := by grind
  have := distinct.length_le_of_subset (l₂ := range c.n) (by intro i; grind)
  grind

/-- F5: without term owners, two quorums for one epoch share a member, given that the previous term had one RW. -/
theorem quorums_intersect {c : Config} {epoch xs ys p q} (rules : c.dropped = none) (large : ¬c.CanSplit)
    (hx : c.IsQuorum epoch xs p) (hy : c.IsQuorum epoch ys q)
    (oneRw : ∀ i ∈ xs, ∀ j ∈ ys, (p i).HandsOver i epoch → (q j).HandsOver j epoch → i = j) :
    ∃ i ∈ xs, i ∈ ys := by
  have := members_intersect hx.1 hy.1
  have : c.n ≤ c.quorum + c.k := by grind [Config.quorum]
  obtain ⟨-, _ | ⟨_, i, _⟩⟩ := hx <;> obtain ⟨-, _ | ⟨_, j, _⟩⟩ := hy <;> grind

/-! ### Promises -/

namespace Promises
variable {p : Promises} {a b : Attempt} {followed : Nat}

def Sorted (p : Promises) : Prop :=
  p.later.Pairwise (·.epoch > ·.epoch) ∧ ∀ a ∈ p.later, p.oldest.epoch < a.epoch

/-- The promise to `a` stays in force, whichever other promises are released. -/
def Keeps (p : Promises) (a : Attempt) : Prop := a ∈ p.later ∨ a = p.oldest ∨ a.epoch < p.oldest.epoch

/-- A promise on the stack that this process has granted itself. -/
def Granted (p : Promises) (a : Attempt) : Prop := a ∈ p.later ∨ a = p.oldest ∧ p.recovered ≠ some a

theorem current_spec (sorted : p.Sorted) :
    p.oldest.epoch ≤ p.current.epoch ∧ (p.recovered ≠ some p.current → p.Granted p.current) ∧
    ∀ a, p.Keeps a → a = p.current ∨ a.epoch < p.current.epoch := by
  cases h : p.later <;> simp_all [Sorted, Keeps, Granted, current] <;> grind

theorem promise_spec (sorted : p.Sorted) (may : p.MayPromise a followed) :
    let q := p.promise a followed
    q.Sorted ∧ q.isCandidate = false ∧ p.oldest.epoch ≤ q.oldest.epoch ∧ q.Keeps a ∧
    (∀ b, p.Keeps b → q.Keeps b) ∧ ∀ b, q.Granted b → b = a ∨ p.Granted b := by
  have top := current_spec sorted
  unfold promise
  split
  · cases h : p.later <;> simp_all [Sorted, Keeps, Granted, current] <;> grind
  · have := sorted.1.filter (followed < ·.epoch)
    simp only [Sorted, Keeps, Granted, pairwise_cons] at *
    cases found : p.later.find? (·.epoch ≤ followed)
    · simp at found; grind
    · obtain ⟨_, newer, older, split, _⟩ := find?_eq_some_iff_append.1 found
      have order := split ▸ sorted.1
      simp only [pairwise_append, pairwise_cons] at order
      clear found
      and_intros <;> grind

theorem release_spec (sorted : p.Sorted) (may : p.MayRelease a) :
    let q := p.release a
    q.Sorted ∧ q.isCandidate = p.isCandidate ∧ q.oldest = p.oldest ∧ (p.isCandidate → q.current = p.current) ∧
    (∀ b, p.Keeps b → b ≠ a → q.Keeps b) ∧ ∀ b, q.Granted b → p.Granted b := by
  refine ⟨⟨sorted.1.filter _, ?_⟩, rfl, rfl, by cases h : p.later <;> grind [release, current], ?_⟩ <;>
    grind [release, Sorted, Keeps, Granted]

end Promises

/-! ### Epoch histories -/

theorem historyFrom_append (lsn : Nat) (xs ys : Log) :
    historyFrom lsn (xs ++ ys) = historyFrom lsn xs ++ historyFrom (lsn + xs.length) ys := by
  fun_induction historyFrom lsn xs <;> grind [historyFrom]

theorem historyFrom_bound (lsn : Nat) (log : Log) : ∀ x ∈ historyFrom lsn log, lsn ≤ x.previousEnd := by
  fun_induction historyFrom lsn log <;> grind

section
variable (log : Log) (value epoch rw : Nat)
attribute [local simp] lastEpoch lastRw newest historyOf historyFrom historyFrom_append
@[simp, grind =] theorem lastEpoch_nil : lastEpoch [] = 0 := rfl
@[simp, grind =] theorem historyOf_write : historyOf (log ++ [.write value]) = historyOf log := by simp
@[simp, grind =] theorem lastEpoch_write : lastEpoch (log ++ [.write value]) = lastEpoch log := by simp
@[simp, grind =] theorem lastRw_write : lastRw (log ++ [.write value]) = lastRw log := by simp
@[simp, grind =] theorem lastEpoch_start : lastEpoch (log ++ [.start epoch rw]) = epoch := by simp
@[simp, grind =] theorem lastRw_start : lastRw (log ++ [.start epoch rw]) = rw := by simp
end

/-- The logs of all epochs form a tree: a prefix of one is also a prefix of the log of its own last epoch. -/
def IsTree (written : Nat → Log) : Prop :=
  ∀ epoch log, log <+: written epoch → log <+: written (lastEpoch log) ∧ lastEpoch log ≤ epoch

/-- Cutting `own` at `lsn` drops nothing that `rw` has too. -/
def KeepsShared (own rw : Log) (lsn : Nat) : Prop := ∀ log, log <+: own → log <+: rw → log.length ≤ lsn

theorem first_difference {own rw : Log} (h : ¬own <+: rw) :
    ∃ shared x xs ys, own = shared ++ x :: xs ∧ rw = shared ++ ys ∧ ys.head? ≠ some x := by
  induction own generalizing rw with
  | nil => simp at h
  | cons x xs ih =>
    by_cases same : rw.head? = some x
    · obtain ⟨rw, rfl⟩ := head?_eq_some_iff.1 same
      obtain ⟨shared, y, xs, ys, rfl, rfl, differ⟩ := ih (rw := rw) (by simpa using h)
      exact ⟨x :: shared, y, xs, ys, rfl, rfl, differ⟩
    · exact ⟨[], x, xs, rw, rfl, rfl, same⟩

theorem forkPoint_append (shared own rw : History) :
    forkPoint (shared ++ own) (shared ++ rw) = forkPoint own rw := by
  induction shared <;> simp_all [forkPoint]

/-- F12: the histories alone show where two logs fork, because one of the two starts an epoch there. -/
theorem forkPoint_exact {written e f shared x xs ys} (tree : IsTree written)
    (own : shared ++ x :: xs <+: written e) (rw : written f = shared ++ ys) (whole : lastEpoch (written f) = f)
    (differ : ys.head? ≠ some x) :
    forkPoint (historyOf (shared ++ x :: xs)) (historyOf (written f)) = some shared.length := by
  have ownNext := (tree e (shared ++ [x]) (.trans (by simp) own)).1
  simp only [rw, historyOf, historyFrom_append, forkPoint_append, Nat.zero_add]
  match x, ys with
  | .start .., [] => rfl
  | .start .., .start .. :: _ => grind [historyFrom, forkPoint]
  | .start .., .write _ :: rest =>
    have := historyFrom_bound (shared.length + 1) rest
    cases h : historyFrom (shared.length + 1) rest <;> simp_all [historyFrom, forkPoint] <;> grind
  | .write _, .start .. :: _ =>
    have := historyFrom_bound (shared.length + 1) xs
    cases h : historyFrom (shared.length + 1) xs <;> simp_all [historyFrom, forkPoint] <;> grind
  | .write _, [] => have := ownNext.length_le; simp_all; omega
  | .write _, .write value :: _ =>
    have rwNext := (tree f (shared ++ [.write value]) (by simp [rw])).1
    simp only [lastEpoch_write] at ownNext rwNext
    have := prefix_of_prefix_length_le ownNext rwNext (by simp)
    simp_all

/-- F12. `described` is the log that the RO's history describes, of which it may have only a part. -/
theorem sharedBefore_keeps {written e f own described rejected} (tree : IsTree written)
    (part : own <+: described) (known : described <+: written e) (whole : lastEpoch (written f) = f)
    (lacks : ¬own.take rejected <+: written f) :
    KeepsShared own (written f) (sharedBefore none rejected (historyOf described) (historyOf (written f))) := by
  obtain ⟨shared, x, xs, ys, offered, rw, differ⟩ := first_difference lacks
  obtain ⟨rest, rfl⟩ := (take_prefix rejected own).trans part
  simp only [offered, append_assoc, cons_append] at known part ⊢
  have before : shared.length < rejected := by have := congrArg length offered; grind
  simp only [sharedBefore, forkPoint_exact tree known rw whole differ, Option.filter, before]
  intro log inOwn inRw
  false_or_by_contra
  have : shared ++ [x] <+: log := prefix_of_prefix_length_le (by simp) (inOwn.trans part) (by grind)
  have := (prefix_append_right_inj _).1 (rw ▸ this.trans inRw)
  cases ys <;> simp_all

theorem receive_prefix {own shipped rw : Log} (count : Nat) (h : own <+: rw) (sent : shipped <+: rw) :
    own ++ (shipped.drop own.length).take count <+: rw := by
  rcases prefix_or_prefix_of_prefix h sent with ⟨rest, rfl⟩ | behind
  · exact .trans (by simp [take_prefix]) sent
  · simpa [drop_eq_nil_of_le behind.length_le]

end Headwater.Failover
