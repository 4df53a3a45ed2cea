import Cases.Random
import Headwater.Failover.Decisions

/-! Cases for `crates/failover/tests/rules/proof_cases.rs`, which names the elements of each array. -/

namespace Cases.Failover
open Lean (Json ToJson toJson)
open Headwater.Failover

local instance : ToJson Attempt := ⟨fun a => json% [$(a.epoch), $(a.id)]⟩
local instance : ToJson Position := ⟨fun p => json% [$(p.epoch), $(p.lsn)]⟩
local instance : ToJson EpochStart := ⟨fun e => json% [$(e.epoch), $(e.rw), $(e.previousEnd)]⟩

/-- A sequence of commands to one RO. Each has its outcome, and the promise that holds afterwards. -/
def promises : Gen Json := do
  let mut p : Promises := { oldest := ⟨0, 0⟩ }
  let mut (followed, steps) := (0, #[])
  for _ in [:30] do
    let a ← oneOf ⟨p.current.epoch + (← below 3), ← below 2⟩
      [p.current, p.oldest, ← oneOf p.oldest (p.later ++ p.released.toList), ⟨p.current.epoch + 1, 0⟩]
    if (← below 4) = 0 then followed := p.current.epoch + (← below 3) - 1
    let isFollowing := (← below 4) == 0
    let (command, allowed, after) ← oneOf ("restart", true, { oldest := p.current }) <|
      .replicate 5 ("promise", decide (p.MayPromise a followed), p.promise a followed) ++
      .replicate 2 ("release", decide (p.MayRelease a), p.release a) ++
      .replicate 2 ("accept", decide (p.MayAccept a followed isFollowing none), { p with isCandidate := true }) ++
      [("report", decide (MayReport a followed isFollowing none), p),
       ("follow", decide (p.MayFollow followed a.epoch), p)]
    if allowed then p := after
    steps := steps.push (json% [$command, $a, $followed, $isFollowing, $allowed, $(p.current)])
  return .arr steps

/-- `log` with up to five more records. -/
def extend (log : Log) : Gen Log := do
  (List.range (← below 6)).foldlM (init := log) fun log _ =>
    return log ++ [← oneOf (.start (lastEpoch log + 1 + (← below 2)) (← below 2)) [.write 0, .write 0]]

/-- Handshakes of one RO with two RWs, until it follows. The responses need not be truthful. -/
def handshakes : Gen Json := do
  let shared ← extend [.start 1 0]
  let (own, first, second) := (← extend shared, ← extend shared, ← extend shared)
  let received := own.length - (← oneOf 0 [0, 1, 2])
  let (applied, promised, followed) := (← below (received / 2 + 1), ← oneOf 3 [0, 1, 1], ← oneOf 2 [0, 1, 1])
  let mut (shorter, steps) := (none, #[])
  for _ in [:3] do
    let welcome : Welcome := ⟨historyOf (← oneOf second [first, first]), (← below 4) == 0, applied⟩
    let verdict := handshake none { oldest := ⟨promised, 0⟩ } followed shorter (historyOf own) received welcome
    let keep ← match verdict with
      | .follow keep => shorter := none; pure (some keep)
      | .close next => shorter := next; pure none
    steps := steps.push (json% [$(welcome.history), $(welcome.hasOffer), $keep, $(offer shorter received)])
    if keep.isSome then break
  return json% [$(historyOf own), $applied, $received, $promised, $followed, $steps]

/-- The promises to one attempt, and every node that it may choose. In a switchover, node 0 has stepped down. -/
def choice : Gen Json := do
  let n := 2 + (← below 6)
  let c : Config := { n, k := ← oneOf 1 (← listOf 2 (return 1 + (← below n))) }
  let isSwitchover : Bool := (c.CanSplit → c.quorum = 1) ∧ c.k < n ∧ (← below 3) ≠ 0
  let term ← if isSwitchover ∧ c.CanSplit then pure n else (1 + ·) <$> below (if isSwitchover then 2 else 9)
  let voters ← (List.range n).filterM fun _ => return (← below 5) < 3
  let ends : List Position ← listOf n (return ⟨1 + (← below 2), 1 + (← below 3), if isSwitchover then 0 else n⟩)
  -- An RW that has stepped down has promised and announced its position, even if it has not returned as an RO.
  let promised := if isSwitchover then voters.insert 0 else voters
  let candidates := voters.filter fun i =>
    [voters, promised].any (MayChoose c (term * TERM) promised · (ends.getD · (endOf [])) i)
  return json% [$(c.k), $term, $isSwitchover, $ends, $voters, $(c.quorum), $(decide c.CanSplit), $candidates]

/-- A quorum of voters, the nodes in doubt, and whether the promotion may continue. -/
def doubts : Gen Json := do
  let n := 2 + (← below 5)
  let c : Config := { n, k := 1 + (← below (n - 1)) }
  let voters := List.range (c.quorum + (← below (c.k + 1)))
  let inDoubt ← (List.range n).filterM fun _ => return (← below 2) = 0
  return json% [$n, $(c.k), $voters, $inDoubt, $(decide (c.CoversDoubts voters inDoubt.contains))]

/-- The files of node 0, and whether it may resume. -/
def resume : Gen Json := do
  let log ← if (← below 10) = 0 then pure [] else extend [.start 1 0]
  let (listEpoch, promised) := (lastEpoch log + (← below 3) - 1, lastEpoch log + (← below 3) - 1)
  let resumes : Bool := MayResume 0 log listEpoch promised
  return json% [$(historyOf log), $(log.length), $listEpoch, $promised, $resumes]

def writeAll (directory : System.FilePath) : IO Unit := do
  write directory "failover-promises" 70 promises
  write directory "failover-handshakes" 400 handshakes
  write directory "failover-choices" 500 choice
  write directory "failover-doubts" 200 doubts
  write directory "failover-resumes" 100 resume

end Cases.Failover
