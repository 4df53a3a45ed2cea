import Headwater.System

/-! The specification: the shard log as atomic operations. Names and entry data are numbers. -/

namespace Headwater

/-- The entries of a live shard have the seqnos `lo`, `lo + 1` and so on. -/
inductive Shard | unwritten | live (lo : Nat) (entries : List Nat) | deleted (head : Nat)
  deriving DecidableEq

/-- `lsn` counts the commits that changed a shard, and `version` is the last of them for each shard. -/
structure Store where
  shards : Nat → Shard := fun _ => .unwritten
  version : Nat → Nat := fun _ => 0
  lsn : Nat := 0

inductive Query | head (shard : Nat) | scan (shard start limit : Nat) | heads (shards : List Nat)
inductive Head | unwritten | live (seqno : Nat) | deleted (seqno : Nat)
inductive Condition | head (expected : Option Nat) | version (lsn : Nat)
inductive Change
  | append (data : Nat) | begin (seqno data : Nat) | truncate (cut : Nat) | delete | recreate (seqno data : Nat)
inductive Effect | appended (seqno : Nat) | removed (count : Nat)

/-- Each condition and change is paired with its shard. -/
structure Commit where
  conditions : List (Nat × Condition)
  changes : List (Nat × Change)

inductive Operation | read (query : Query) | write (commit : Commit)

def compareAndSet (shard : Nat) (expected : Option Nat) (data : Nat) : Commit :=
  ⟨[(shard, .head expected)], [(shard, .append data)]⟩
def truncate (shard cut : Nat) : Commit := ⟨[], [(shard, .truncate cut)]⟩
def delete (shard : Nat) : Commit := ⟨[], [(shard, .delete)]⟩

/-- An entry is returned as `(data, seqno)`. A failure names a shard and its head. -/
inductive Result
  | heads (entries : List (Option (Nat × Nat))) | scanned (entries : List (Nat × Nat)) (more : Bool)
  | committed (effects : List Effect) | conflict (shard : Nat) (head : Head) | invalid (shard : Nat) (head : Head)

deriving instance DecidableEq for Query, Head, Condition, Change, Effect, Commit, Operation, Result

def Shard.head : Shard → Head
  | .unwritten => .unwritten
  | .live lo entries => .live (lo + entries.length - 1)
  | .deleted head => .deleted head

def Shard.newest : Shard → Option (Nat × Nat)
  | .live lo entries => entries.getLast?.map (·, lo + entries.length - 1)
  | _ => none

def Shard.scan (start limit : Nat) : Shard → Result
  | .live lo entries =>
    let rest := entries.drop (start - lo)
    .scanned ((rest.take limit).zipIdx (max start lo)) (limit < rest.length)
  | _ => .scanned [] false

def Query.result (shards : Nat → Shard) : Query → Result
  | .head name => .heads [(shards name).newest]
  | .scan name start limit => (shards name).scan start limit
  | .heads names => .heads (names.map fun name => (shards name).newest)

/-- `none` if the change is invalid for this shard. -/
def Shard.change : Shard → Change → Option (Shard × Effect)
  | .unwritten, .append data => some (.live 0 [data], .appended 0)
  | .unwritten, .begin seqno data => some (.live seqno [data], .appended seqno)
  | .live lo entries, .append data => some (.live lo (entries ++ [data]), .appended (lo + entries.length))
  | .live lo entries, .truncate cut =>
    if cut < lo + entries.length then some (.live (max lo cut) (entries.drop (cut - lo)), .removed (cut - lo))
    else none
  | .live lo entries, .delete => some (.deleted (lo + entries.length - 1), .removed entries.length)
  | .deleted head, .delete => some (.deleted head, .removed 0)
  | .deleted head, .recreate seqno data => if head < seqno then some (.live seqno [data], .appended seqno) else none
  | _, _ => none

def Store.satisfies (store : Store) : Nat × Condition → Bool
  | (name, .head expected) => (store.shards name).head = expected.elim .unwritten .live
  | (name, .version lsn) => store.version name = lsn

/-- Applies the changes in order. Returns the result, and the new shards unless a change is invalid. -/
def applyAll (shards : Nat → Shard) (effects : List Effect) : List (Nat × Change) → Result × Option (Nat → Shard)
  | [] => (.committed effects, some shards)
  | (name, change) :: rest =>
    match (shards name).change change with
    | none => (.invalid name (shards name).head, none)
    | some (shard, effect) => applyAll (update shards name shard) (effects ++ [effect]) rest

def Store.advance (store : Store) (shards : Nat → Shard) : Store :=
  ⟨shards, fun name => if shards name = store.shards name then store.version name else store.lsn + 1, store.lsn + 1⟩

/-- The result of an operation, and the new store if a shard has changed. -/
def Store.execute (store : Store) : Operation → Result × Option Store
  | .read query => (query.result store.shards, none)
  | .write commit =>
    match commit.conditions.find? (!store.satisfies ·) with
    | some (name, _) => (.conflict name (store.shards name).head, none)
    | none =>
      let (result, shards) := applyAll store.shards [] commit.changes
      let differ (shards : Nat → Shard) := commit.changes.any fun (name, _) => shards name ≠ store.shards name
      (result, (shards.filter differ).map store.advance)

def Store.after (store : Store) (operation : Operation) : Store := (store.execute operation).2.getD store

end Headwater
