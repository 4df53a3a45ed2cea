import Headwater.Spec

/-! The pure decisions of the write and read paths. `Cases/Reads.lean` compares them with the Rust code. -/

namespace Headwater.Reads

/-- The store after the first `lsn` records. An LSN counts records here, not bytes. -/
def storeAt (log : List Commit) (lsn : Nat) : Store := (log.take lsn).foldl (·.after <| .write ·) {}

/-! ## What a response depends on (W4) -/

/-- The shards that the RW checks, up to the first invalid change. -/
def examinedByChanges (shards : Nat → Shard) : List (Nat × Change) → List Nat
  | [] => []
  | (name, change) :: rest =>
    name :: ((shards name).change change).elim [] fun (shard, _) => examinedByChanges (update shards name shard) rest

def examined (store : Store) (changes : List (Nat × Change)) : List (Nat × Condition) → List Nat
  | [] => examinedByChanges store.shards changes
  | condition :: rest => condition.1 :: if store.satisfies condition then examined store changes rest else []

/-- The LSN that must be acknowledged before the RW responds to a write that appends no record. -/
def dependency (store : Store) (commit : Commit) : Nat :=
  ((examined store commit.changes commit.conditions).map store.version).max?.getD 0

/-! ## The three timestamp levels (R3) -/

/-- What a timestamp stands for. A hash maps it to a slot. -/
inductive Key | global | shard (name : Nat) | page (name page : Nat)
  deriving DecidableEq

/-- The pages of an inclusive range of seqnos. -/
def pages (pageSize name : Nat) (range : Nat × Nat) : List Key :=
  (List.range' (range.1 / pageSize) (range.2 / pageSize + 1 - range.1 / pageSize)).map (.page name)

/-- The seqnos that a valid change stamps. A deletion includes the one past the head. -/
def touched : Shard → Change → Nat × Nat
  | .live lo entries, .append _ => (lo + entries.length, lo + entries.length)
  | .live lo _, .truncate cut => (lo, cut - 1)
  | .live lo entries, .delete => (lo, lo + entries.length)
  | _, .begin seqno _ | _, .recreate seqno _ => (seqno, seqno)
  | _, _ => (0, 0)

/-- The keys that a record with these changes stamps. -/
def stamped (pageSize : Nat) (shards : Nat → Shard) : List (Nat × Change) → List Key
  | [] => [.global]
  | (name, change) :: rest => ((shards name).change change).elim [] fun (shard, _) =>
    (if shard = shards name then [] else .shard name :: pages pageSize name (touched (shards name) change)) ++
      stamped pageSize (update shards name shard) rest

/-- The seqnos that a read of one live shard checks. -/
def window : Query → Shard → Option (Nat × Nat)
  | .head _, .live lo entries => some (lo + entries.length - 1, lo + entries.length)
  | .scan _ start limit, .live lo entries =>
    let first := min (max start lo) (lo + entries.length)
    some (first, min (first + limit) (lo + entries.length))
  | _, _ => none

/-- The keys of each level that a read may use. A read of several shards has only the global level (R7). -/
def levels (pageSize : Nat) (shards : Nat → Shard) (query : Query) : List (List Key) :=
  match query with
  | .heads _ => [[.global]]
  | .head name | .scan name .. =>
    [.global] :: [.shard name] :: ((window query (shards name)).map (pages pageSize name)).toList

/-- An RO may serve `shards` if it has applied every timestamp of one level. -/
def isCurrent (pageSize : Nat) (shards : Nat → Shard) (query : Query) (isApplied : Key → Bool) : Bool :=
  (levels pageSize shards query).any (·.all isApplied)

/-- R4: a slot only grows. -/
def raise (table : Nat → Nat) (slots : List Nat) (lsn : Nat) (slot : Nat) : Nat :=
  if slot ∈ slots then max (table slot) lsn else table slot

/-- S3: whether an RO may apply its next record. -/
def mayApply (applied received commitLsn : Nat) : Bool := applied < min received commitLsn

/-! ## Reused fetches -/

/-- A slot's value, and the RO's clock when it sent the fetch. -/
structure Fetched where
  lsn : Nat
  sentAt : Nat
  deriving DecidableEq

/-- R1. Equal clock values do not show which event came first. -/
def Fetched.serves (fetched : Fetched) (arrival : Nat) : Bool := arrival < fetched.sentAt

/-- R2: the cache keeps the fetch that was sent last. -/
def Fetched.cache (fetched : Fetched) : Option Fetched → Fetched
  | some cached => if cached.sentAt ≤ fetched.sentAt then fetched else cached
  | none => fetched

/-! ## Read leases -/

/-- The RW's entry for one RO. Commits wait for the RO while the entry has an expiry (L1). -/
structure Holder where
  grant : Nat := 0
  expiry : Option Nat := none

/-- An RO's progress words. `request` and `released` are values of its lease clock. -/
structure Report where
  request : Nat := 0
  released : Nat := 0
  received : Nat := 0

/-- L6: an entry ends when it expires or is released. -/
def Holder.expire (holder : Holder) (report : Report) (now : Nat) : Holder :=
  if holder.grant ≤ report.released ∨ holder.expiry.any (· ≤ now) then { holder with expiry := none } else holder

/-- L4: a new request is granted if the RO has every committed record. -/
def Holder.renew (holder : Holder) (report : Report) (commitLsn duration now : Nat) : Holder :=
  if max holder.grant report.released < report.request ∧ commitLsn ≤ report.received then
    ⟨report.request, some (now + duration + duration / 4)⟩
  else holder

/-- L7, L9: the RO's lease is valid before this value of its clock. -/
def Report.leaseExpiry (own : Report) (grant duration : Nat) : Nat :=
  if own.released < grant ∧ grant ≤ own.request then grant + duration else 0

end Headwater.Reads
