import Cases.Random
import Headwater.Reads.Decisions

/-! Inputs for the specification and the read path's decisions, with Lean's results. -/

namespace Cases.Reads
open Lean Headwater Headwater.Reads

deriving instance ToJson for Query, Head, Condition, Change, Effect, Commit, Result, Key

def query (name : Nat) : Gen Query := do oneOf (.head name) (.replicate 2 (.scan name (← below 12) (← below 5)))

/-- Most conditions hold, and most seqnos are near the head. -/
def commit (store : Store) : Gen Commit := do
  let head (name : Nat) := match (store.shards name).head with | .live n | .deleted n => some n | _ => none
  let near (name : Nat) : Gen Nat := return (head name).getD 3 + 2 - (← below 5)
  let expected (name : Nat) : Gen _ := do oneOf none (some (← near name) :: .replicate 5 (head name))
  let condition : Gen _ := do
    let name ← below 3
    return (name, ← oneOf (.head (← expected name)) [.version (store.version name - (← oneOf 1 [0, 0, 0]))])
  let change : Gen _ := do
    let (name, data) := (← below 3, ← below 100)
    let seqno ← near name
    let likely : Change := if store.shards name matches .deleted _ then .recreate (seqno + 1) data else .append data
    return (name, ← oneOf .delete ([.begin seqno data, .truncate seqno, .recreate seqno data] ++ .replicate 8 likely))
  let name ← below 3
  match ← below 16 with
  | 0 => return delete name
  | 1 | 2 | 3 => return truncate name (← near name)
  | 4 | 5 | 6 | 7 => return compareAndSet name (← expected name) (← below 100)
  | _ => return ⟨← listOf (← below 3) condition, ← listOf (← below 5) change⟩

/-- Operations on one log. Each has its result, the LSN that its response awaits, and the keys that it stamps. -/
def operations : Gen Json := do
  let pageSize := 1 + (← below 3)
  let mut store : Store := {}
  let mut steps : Array Json := #[]
  for _ in [:40] do
    if (← below 4) = 0 then
      let read ← query (← below 3)
      steps := steps.push (json% { read: [$read, $((store.execute (.read read)).1)] })
    else
      let write ← commit store
      let (result, next) := store.execute (.write write)
      let keys := if next.isSome then (stamped pageSize store.shards write.changes).eraseDups else []
      steps := steps.push (json% { write: [$write, $result, $(next.elim (dependency store write) (·.lsn)), $keys] })
      store := store.after (.write write)
  return json% [$pageSize, $steps]

/-- A read of `count` entries from `lo`, and which timestamps are ahead of the RO. No `scan` means a head read. -/
def level : Gen Json := do
  let (pageSize, lo, count, read) := (1 + (← below 3), ← below 5, ← below 8, ← query 0)
  let (global, shard, pages) := ((← below 10) != 0, (← below 10) != 0, ← listOf 2 (below (12 / pageSize)))
  let current := isCurrent pageSize (fun _ => if count = 0 then .unwritten else .live lo (.range count)) read
    fun | .global => !global | .shard _ => !shard | .page _ page => page ∉ pages
  let scan := if let .scan _ start limit := read then some (start, limit) else none
  return json% [$pageSize, $lo, $count, $scan, [$global, $shard, $pages], $current]

/-- A change that a lease holder receives, and the pages that it must stamp. -/
def received : Gen Json := do
  let (pageSize, lo, count) := (1 + (← below 3), ← below 5, 2 + (← below 6))
  let cut := lo + 1 + (← below (count - 1))
  let (kind, change) ← oneOf ("append", Change.append 0) [("truncate", .truncate cut), ("delete", .delete)]
  let keys := stamped pageSize (fun _ => .live lo (.range count)) [(0, change)]
  return json% [$pageSize, $lo, $count, $kind, $cut, $(keys.filterMap fun | .page _ page => some page | _ => none)]

def slot : Gen Json := do
  let stamps ← listOf 3 (below 9)
  return json% [$stamps, $(stamps.foldl (raise · [0]) (fun _ => 0) 0)]

def applyGate : Gen Json := do
  let (received, commitLsn) := (← below 4, ← below 4)
  return json% [$received, $commitLsn, $(((List.range 4).takeWhile (mayApply · received commitLsn)).length)]

/-- Completed fetches as `(LSN, send time)`, a read's arrival, and the LSN that it may use. -/
def fetch : Gen Json := do
  let (fetches, arrival) := (← listOf (← below 4) (return (← below 9, ← below 5)), ← below 5)
  let cached := fetches.foldl (fun cached (lsn, sentAt) => some (Fetched.cache ⟨lsn, sentAt⟩ cached)) none
  return json% [$fetches, $arrival, $((cached.filter (·.serves arrival)).map (·.lsn))]

def holder : Gen Json := do
  let old : Holder := ⟨← below 5, ← oneOf none (.replicate 3 (some (3 + (← below 5))))⟩
  let report : Report := ⟨← below 7, ← below 3, ← below 4⟩
  let (commitLsn, duration, now) := (← below 3, 8 + (← below 9), ← below 7)
  let new := (old.expire report now).renew report commitLsn duration now
  return json% [$((old.grant, old.expiry)), $([report.request, report.released, report.received]),
    $([commitLsn, duration, now]), $((new.grant, new.expiry))]

def leaseExpiry : Gen Json := do
  let (request, released, grant, duration) := (← below 6, ← below 3, ← below 5, ← below 20)
  return toJson [request, released, grant, duration, Report.leaseExpiry { request, released } grant duration]

def writeAll (directory : System.FilePath) : IO Unit :=
  [("operations", 20, operations), ("levels", 600, level), ("received", 60, received), ("slots", 20, slot),
    ("apply-gate", 40, applyGate), ("fetches", 100, fetch), ("holders", 300, holder),
    ("lease-expiry", 100, leaseExpiry)].forM fun (name, count, case) => write directory name count case

end Cases.Reads
