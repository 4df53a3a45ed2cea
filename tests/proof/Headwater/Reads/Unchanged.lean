import Headwater.Reads.Decisions

/-! When an operation has the same result at two LSNs. These facts are about the log alone, without concurrency. -/

namespace Headwater.Reads
open List
variable {log : List Commit} {commit : Commit} {store : Store} {shards : Nat → Shard} {query : Query}
  {changes : List (Nat × Change)} {pageSize lsn : Nat}

theorem storeAt_append (h : lsn ≤ log.length) : storeAt (log ++ [commit]) lsn = storeAt log lsn := by
  simp [storeAt, take_append_of_le_length h]

theorem storeAt_succ :
    storeAt log (lsn + 1) = log[lsn]?.elim (storeAt log lsn) ((storeAt log lsn).after <| .write ·) := by
  simp only [storeAt, take_add_one, foldl_append]
  cases log[lsn]? <;> rfl

theorem execute_changed {next : Store} (h : (store.execute (.write commit)).2 = some next) :
    ∃ shards, (applyAll store.shards [] commit.changes).2 = some shards ∧ next = store.advance shards := by
  simp only [Store.execute] at h
  split at h <;> grind [Option.map_eq_some_iff, Option.filter_eq_some_iff]

/-! ## Reads: a record that stamps no key of a level changes neither the result nor that level (R3) -/

theorem pages_overlap {name : Nat} {a b : Nat × Nat} (h : max a.1 b.1 ≤ min a.2 b.2) :
    ∃ key ∈ pages pageSize name a, key ∈ pages pageSize name b := by
  have within {range : Nat × Nat} {seqno} (first : range.1 ≤ seqno) (last : seqno ≤ range.2) :
      .page name (seqno / pageSize) ∈ pages pageSize name range := by
    have := Nat.div_le_div_right (c := pageSize) first
    have := Nat.div_le_div_right (c := pageSize) last
    exact mem_map_of_mem (mem_range'_1.2 (by omega))
  exact ⟨_, within (seqno := max a.1 b.1) (by omega) (by omega), within (by omega) (by omega)⟩

theorem change_outside_window {old new : Shard} {change effect range} (valid : old.change change = some (new, effect))
    (checked : window query old = some range)
    (outside : ¬ max range.1 (touched old change).1 ≤ min range.2 (touched old change).2) :
    window query new = some range ∧ query.result (fun _ => new) = query.result (fun _ => old) := by
  unfold window at checked
  split at checked <;> cases checked <;> cases change <;>
    simp only [Shard.change, Option.ite_none_right_eq_some, Option.some.injEq, Prod.mk.injEq, reduceCtorEq] at valid <;>
    simp only [touched] at outside <;> try omega
  · obtain ⟨_, rfl, _⟩ := valid -- A head read and a truncate.
    simp only [window, Query.result, Shard.newest, getLast?_drop, length_drop]
    grind
  · obtain ⟨rfl, _⟩ := valid -- A scan and an append.
    simp only [window, Query.result, Shard.scan]
    rw [drop_append_of_le_length (by omega), take_append_of_le_length (by grind)]
    simp
    omega
  · obtain ⟨_, rfl, _⟩ := valid -- A scan and a truncate.
    simp only [window, Query.result, Shard.scan, drop_drop, length_drop]
    rename_i start _ lo entries cut _ _
    rw [show max start (max lo cut) = max start lo by omega, show cut - lo + (start - max lo cut) = start - lo by omega,
      show max lo cut + (entries.length - (cut - lo)) = lo + entries.length by omega]
    exact ⟨rfl, rfl⟩

theorem global_stamped {effects next} (valid : (applyAll shards effects changes).2 = some next) :
    .global ∈ stamped pageSize shards changes := by
  fun_induction applyAll <;> simp_all [stamped]

theorem changes_unstamped {level effects next} (valid : (applyAll shards effects changes).2 = some next)
    (isLevel : level ∈ levels pageSize shards query) (clear : ∀ key ∈ level, key ∉ stamped pageSize shards changes) :
    level ∈ levels pageSize next query ∧ query.result next = query.result shards := by
  have notGlobal : level ≠ [.global] := fun h => clear .global (by simp [h]) (global_stamped valid)
  fun_induction applyAll with
  | case1 | case2 => simp_all
  | case3 shards _ name change rest shard _ changed ih =>
    simp only [stamped, changed, Option.elim, mem_append, not_or] at clear
    suffices h : level ∈ levels pageSize (update shards name shard) query ∧
        query.result (update shards name shard) = query.result shards from
      h.2 ▸ ih valid h.1 (clear · · |>.2)
    have outside := @change_outside_window query _ _ _ _ (valid := changed)
    have overlap := @pages_overlap pageSize name (b := touched (shards name) change)
    clear ih valid
    cases query <;>
      simp only [levels, Query.result, mem_cons, Option.mem_toList, Option.map_eq_some_iff] at isLevel outside ⊢
    case heads => simp_all
    all_goals
      rcases isLevel with rfl | rfl | ⟨range, checked, rfl⟩
      · contradiction
      · have := clear _ mem_cons_self; grind
      · have := @outside range; have := @overlap range; grind

theorem read_unchanged {level} {first last : Nat} (ordered : first ≤ last)
    (isLevel : level ∈ levels pageSize (storeAt log first).shards query)
    (clear : ∀ index commit, first ≤ index → index < last → log[index]? = some commit →
      ∀ key ∈ level, key ∉ stamped pageSize (storeAt log index).shards commit.changes) :
    level ∈ levels pageSize (storeAt log last).shards query ∧
      query.result (storeAt log last).shards = query.result (storeAt log first).shards := by
  induction ordered with
  | refl => exact ⟨isLevel, rfl⟩
  | @step last ordered ih =>
    have ih := ih fun index commit a b => clear index commit a (by omega)
    rw [storeAt_succ]
    cases record : log[last]? with
    | none => exact ih
    | some commit =>
      simp only [Option.elim, Store.after]
      cases changed : ((storeAt log last).execute (.write commit)).2 with
      | none => exact ih
      | some next =>
        obtain ⟨shards, valid, rfl⟩ := execute_changed changed
        exact ih.2 ▸ changes_unstamped valid ih.1 (clear last commit ordered (by omega) record)

/-! ## Writes that append no record: the result holds from their dependency on (W4) -/

/-- Every record changes the store. -/
def Effective (log : List Commit) : Prop :=
  ∀ index < log.length, ∃ shards, storeAt log (index + 1) = (storeAt log index).advance shards

theorem Effective.append {next} (h : Effective log)
    (changed : ((storeAt log log.length).execute (.write commit)).2 = some next) : Effective (log ++ [commit]) := by
  intro index bound
  by_cases index < log.length
  · rw [storeAt_append (by omega), storeAt_append (by omega)]
    exact h index ‹_›
  · obtain rfl : index = log.length := by grind
    have ⟨shards, _, eq⟩ := execute_changed changed
    exact ⟨shards, by simp [storeAt_succ, storeAt_append, Store.after, changed, eq]⟩

/-- A shard has not changed since its version. -/
theorem Effective.version (h : Effective log) (name : Nat) (bound : lsn ≤ log.length) :
    (storeAt log lsn).lsn = lsn ∧ (storeAt log lsn).version name ≤ lsn ∧
      ∀ earlier ≤ lsn, (storeAt log lsn).version name ≤ earlier →
        (storeAt log earlier).shards name = (storeAt log lsn).shards name ∧
        (storeAt log earlier).version name = (storeAt log lsn).version name := by
  induction lsn with
  | zero => simp [storeAt]
  | succ lsn ih =>
    have ⟨shards, eq⟩ := h lsn bound
    have := ih (by omega)
    simp only [Nat.le_add_one_iff, or_imp, forall_and, forall_eq, eq, Store.advance]
    grind

theorem applyAll_congr {other : Nat → Shard} {effects}
    (same : ∀ name ∈ examinedByChanges shards changes, other name = shards name) :
    (applyAll other effects changes).1 = (applyAll shards effects changes).1 ∧
      ∀ next, (applyAll other effects changes).2 = some next →
        (∀ change ∈ changes, change.1 ∈ examinedByChanges shards changes) ∧
        ∃ own, (applyAll shards effects changes).2 = some own ∧
          ∀ name, other name = shards name → next name = own name := by
  fun_induction applyAll shards effects changes generalizing other with
  | case1 | case2 => simp_all [applyAll, examinedByChanges]
  | case3 shards _ name change rest shard _ changed ih =>
    simp only [examinedByChanges, changed, Option.elim, mem_cons, forall_eq_or_imp] at same ⊢
    simp only [applyAll, same.1, changed]
    have := @ih (update other name shard) (by grind)
    grind

theorem execute_congr {other : Store} {result} (unchanged : store.execute (.write commit) = (result, none))
    (same : ∀ name ∈ examined store commit.changes commit.conditions,
      other.shards name = store.shards name ∧ other.version name = store.version name) :
    other.execute (.write commit) = (result, none) := by
  obtain ⟨conditions, changes⟩ := commit
  induction conditions with
  | nil =>
    have := applyAll_congr (effects := []) (same · · |>.1)
    simp [Store.execute, examined] at unchanged same this ⊢
    grind
  | cons condition rest ih =>
    simp only [examined, mem_cons, forall_eq_or_imp] at same
    have : other.satisfies condition = store.satisfies condition := by
      obtain ⟨name, _ | _⟩ := condition <;> simp [Store.satisfies, same.1]
    cases holds : store.satisfies condition <;> simp_all [Store.execute]

theorem write_unchanged {result} (h : Effective log) (bound : lsn ≤ log.length)
    (unchanged : (storeAt log log.length).execute (.write commit) = (result, none))
    (late : min (dependency (storeAt log log.length) commit) log.length ≤ lsn) :
    (storeAt log lsn).execute (.write commit) = (result, none) :=
  execute_congr unchanged fun name isExamined =>
    have ⟨_, _, same⟩ := h.version name (Nat.le_refl _)
    have : _ ≤ dependency _ commit := le_max?_getD_of_mem (mem_map_of_mem isExamined)
    same lsn bound (by omega)

end Headwater.Reads
