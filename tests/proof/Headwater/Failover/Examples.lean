import Headwater.Failover.Model

/-! Executions that commit and fail over, and for each `Rule` one that loses a write without it. -/

namespace Headwater.Failover
open Headwater.System

private def attempt (term : Nat) (id := 0) : Attempt := ⟨term * TERM, id⟩
private def write (rw value : Nat) : List Action := [.append rw value, .flush rw 9]
private def follow (ro rw keep : Nat) : List Action := [.detach ro, .welcome ro rw 0, .attach ro keep]
private def copy (ro : Nat) (count := 9) : List Action := [.ship ro, .receive ro count, .flush ro 9, .confirm ro]

private def collect (a : Attempt) (voters : List Nat) : List Action :=
  voters.flatMap fun i => [.detach i, .promise i a, .report i a]

private def appoint (i : Nat) (a : Attempt) (voters : List Nat) : List Action :=
  [.choose i a voters, .accept i a, .start i a.epoch]

private def promote (i : Nat) (a : Attempt) (voters : List Nat) := collect a voters ++ appoint i a voters

/-- Nodes 0 and 1 commit the value 7. -/
private def commit := write 0 7 ++ follow 1 0 0 ++ copy 1 ++ [.acknowledge 0 2 [1]]

/-- Then node 1 starts an epoch that no other node sees, and node 0 takes over with a record that node 1 lacks. -/
private def fork := commit ++ write 0 8 ++ [.restart 0 (attempt 0)] ++
  promote 1 (attempt 1) [1, 2] ++ [.restart 1 (attempt 1)] ++ promote 0 (attempt 2) [0, 2]

/-- The cluster commits, fails over while the stale RW still runs, and commits again. -/
theorem can_fail_over : ∃ s, (system { n := 3, k := 1 }).Reachable s ∧
    s.acknowledged = [[.start 1 0, .write 7, .start TERM 1, .write 8], [.start 1 0, .write 7]] :=
  by_running (commit ++ promote 1 (attempt 1) [1, 2] ++ write 1 8 ++ follow 2 1 0 ++ copy 2 ++
    [.acknowledge 1 4 [2]])

/-- It commits after two crashes and two failovers, with an RO that has dropped an abandoned epoch. -/
theorem can_fail_over_twice : ∃ s, (system { n := 3, k := 1 }).Reachable s ∧
    [.start 1 0, .write 7, .write 8, .start (2 * TERM) 0, .write 9] ∈ s.acknowledged :=
  by_running (fork ++ [.welcome 1 0 0, .decline 1 (some (⟨2 * TERM, 0, 3⟩, 2))] ++ follow 1 0 2 ++
    write 0 9 ++ copy 1 ++ [.acknowledge 0 5 [1]])

/-- Two of five members complete a switchover. -/
theorem can_switch_over : ∃ s, (system { n := 5, k := 1 }).Reachable s ∧
    [.start 1 0, .write 7, .start TERM 1, .write 8] ∈ s.acknowledged :=
  by_running (commit ++ [.restart 0 (attempt 1)] ++ promote 1 (attempt 1) [0, 1] ++ write 1 8 ++ follow 0 1 2 ++
    copy 0 ++ [.acknowledge 1 4 [0]])

/-- An RW resumes without a record that it has shipped. Its RO follows, once released from an aborted attempt. -/
theorem can_resume : ∃ s, (system { n := 3, k := 1 }).Reachable s ∧
    [.start 1 0, .write 7, .start 2 0, .write 9] ∈ s.acknowledged :=
  by_running (commit ++ [.append 0 8] ++ copy 1 ++ [.restart 0 (attempt 0), .start 0 2] ++
    collect (attempt 1) [1] ++ [.abort (attempt 1), .release 1 (attempt 1), .welcome 1 0 2, .attach 1 2] ++
    write 0 9 ++ copy 1 ++ [.acknowledge 0 4 [1]])

private theorem lost_at {c : Config} (rw : Nat) (run : ∃ s, (system c).Reachable s ∧ ∃ log ∈ s.acknowledged,
    .write 7 ∈ log ∧ (s.node rw).role = .rw ∧ lastEpoch log < (s.node rw).epoch ∧ .write 7 ∉ (s.node rw).log) :
    ¬NoLostWrites c := fun safe =>
  have ⟨s, reachable, log, acked, has, isRw, later, lacks⟩ := run
  lacks ((safe s reachable log acked rw isRw (Nat.le_of_lt later)).subset has)

/-- Node 1 drops the write together with its abandoned epoch, and node 0 fails before it ships it again. -/
theorem needs_forkPoint : ¬NoLostWrites ⟨3, 1, some .forkPoint⟩ :=
  lost_at 1 (by_running (fork ++ follow 1 0 0 ++ promote 1 (attempt 3) [1, 2]))

/-- Node 1 reports an empty log, and then confirms the write. -/
theorem needs_detachFirst : ¬NoLostWrites ⟨3, 1, some .detachFirst⟩ :=
  lost_at 2 (by_running (write 0 7 ++ follow 1 0 0 ++ [.promise 1 (attempt 1), .report 1 (attempt 1)] ++ copy 1 ++
    [.acknowledge 0 2 [1]] ++ collect (attempt 1) [2] ++ appoint 2 (attempt 1) [1, 2]))

/-- The one node without the write is a quorum. -/
theorem needs_quorum : ¬NoLostWrites ⟨3, 1, some .quorum⟩ :=
  lost_at 2 (by_running (commit ++ promote 2 (attempt 2) [2]))

/-- Nodes 0 and 1 start the same epoch. Node 2 confirms the write to node 0, and then drops it for node 1. That
every member must confirm does not help: node 1 does so after a restart. -/
theorem needs_termOwner : ¬NoLostWrites ⟨3, 2, some .termOwner⟩ :=
  lost_at 2 (by_running (follow 1 0 0 ++ copy 1 ++ [.restart 0 (attempt 0)] ++
    promote 0 (attempt 1) [0] ++ promote 1 (attempt 1 1) [1] ++ write 0 7 ++ follow 2 0 0 ++ copy 2 ++
    [.detach 2, .welcome 2 1 1, .attach 2 1, .restart 1 (attempt 1 1), .welcome 1 0 1, .attach 1 1] ++ copy 1 ++
    [.acknowledge 0 3 [1, 2]] ++ promote 2 (attempt 2) [2]))

/-- Node 2 reports the write from memory, loses it in a crash, and is promoted on that report. -/
theorem needs_freshReport : ¬NoLostWrites ⟨3, 1, some .freshReport⟩ :=
  lost_at 2 (by_running (commit ++ follow 2 0 0 ++ [.ship 2, .receive 2 2, .flush 2 1] ++
    collect (attempt 1) [1, 2] ++ [.restart 2 (attempt 1)] ++ appoint 2 (attempt 1) [1, 2]))

/-- The RW resumes without the write. -/
theorem needs_rwFlush : ¬NoLostWrites ⟨3, 1, some .rwFlush⟩ :=
  lost_at 0 (by_running ([.append 0 7] ++ follow 1 0 0 ++ copy 1 ++
    [.acknowledge 0 2 [1], .restart 0 (attempt 0), .start 0 2]))

/-- Node 2 has the write but no record of the epoch that committed it, so an abandoned epoch outranks it. -/
theorem needs_startRecord : ¬NoLostWrites ⟨3, 1, some .startRecord⟩ :=
  lost_at 1 (by_running (follow 1 0 0 ++ copy 1 ++ write 0 7 ++ promote 1 (attempt 1) [1, 2] ++
    [.restart 0 (attempt 0), .restart 1 (attempt 1)] ++ promote 0 (attempt 2) [0, 2] ++ follow 2 0 0 ++ copy 2 2 ++
    [.acknowledge 0 2 [2]] ++ promote 1 (attempt 3) [1, 2]))

end Headwater.Failover
