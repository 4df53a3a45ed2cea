import Headwater.Failover.Lemmas

/-! F17: with up to `k` damaged logs, a promotion still compares an intact copy of every acknowledged write. -/

namespace Headwater.Failover

/-- `holders` acknowledged a write. Every damaged node is in doubt, and any other may be, as after a power loss. -/
theorem intact_voter {n k : Nat} {voters holders damaged : List Nat} {inDoubt : Nat → Bool}
    (hv : Config.AreMembers ⟨n, k, none⟩ voters) (hh : Config.AreMembers ⟨n, k, none⟩ holders)
    (committed : k < holders.length) (few : damaged.length ≤ k) (noticed : ∀ i ∈ damaged, inDoubt i = true)
    (allowed : Config.CoversDoubts ⟨n, k, none⟩ voters inDoubt) :
    ∃ i ∈ voters, i ∈ holders ∧ i ∉ damaged := by
  obtain quorum | all := allowed
  · have members : Config.AreMembers ⟨n, k, none⟩ (voters.filter (!inDoubt ·)) :=
      ⟨hv.1.sublist List.filter_sublist, fun i hi => hv.2 i (List.mem_filter.mp hi).1⟩
    have := members_intersect members hh (by grind [Config.quorum])
    grind
  · obtain ⟨i, holds, intact⟩ : ∃ i ∈ holders, i ∉ damaged := by
      false_or_by_contra
      have := hh.1.length_le_of_subset (l₂ := damaged) (by intro i; grind)
      omega
    have := members_intersect (ys := [i]) hv (by grind) (by grind)
    grind

/-- F4's quorum alone can consist of the damaged holder and a node that lacks the write. -/
theorem needs_doubt : ∃ voters holders damaged : List Nat,
    Config.quorum ⟨3, 1, none⟩ ≤ voters.length ∧ 1 < holders.length ∧ damaged.length ≤ 1 ∧
    ∀ i ∈ voters, i ∈ holders → i ∈ damaged :=
  ⟨[1, 2], [0, 1], [1], by decide⟩

end Headwater.Failover
