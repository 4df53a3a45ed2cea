/-! The pure decisions of `crates/failover`. `Cases.Failover` compares them with the Rust functions. -/

namespace Headwater.Failover

/-- A rule that a counterexample drops. -/
inductive Rule
  /-- F12: an RO keeps its log up to the fork point, not just up to the end of one of the RW's epochs. -/
  | forkPoint
  /-- F12: an RO reports its position only once it has detached. -/
  | detachFirst
  /-- F4: a promotion needs `n - k` promises, not one fewer. -/
  | quorum
  /-- F5: where quorums can be disjoint, the term's owner must promise. -/
  | termOwner
  /-- F5: a node refuses a promotion that relies on a position reported before its restart. -/
  | freshReport
  /-- W3: the RW acknowledges only what it has flushed itself. -/
  | rwFlush
  /-- E4: the recovered log commits only together with the new epoch's start record. -/
  | startRecord
  deriving DecidableEq

/-- The members are the nodes below `n`, and the commit mode is `flushed k`. -/
structure Config where
  n : Nat
  k : Nat
  dropped : Option Rule := none

/-! ### Logs and epochs -/

/-- `Epoch::TERM`. A promotion starts a term, and a restarted RW the next epoch of its own term. -/
scoped notation "TERM" => (1000000 : Nat)

inductive Record
  | start (epoch rw : Nat)
  | write (value : Nat)
  deriving DecidableEq

/-- An LSN is a number of records. -/
abbrev Log := List Record

structure EpochStart where
  (epoch rw previousEnd : Nat)
  deriving DecidableEq

abbrev History := List EpochStart

def historyFrom (lsn : Nat) : Log → History
  | [] => []
  | .start epoch rw :: log => ⟨epoch, rw, lsn⟩ :: historyFrom (lsn + 1) log
  | .write _ :: log => historyFrom (lsn + 1) log

def historyOf (log : Log) : History := historyFrom 0 log
def newest (history : History) : EpochStart := history.getLast?.getD ⟨0, 0, 0⟩
def lastEpoch (log : Log) : Nat := (newest (historyOf log)).epoch
def lastRw (log : Log) : Nat := (newest (historyOf log)).rw

/-- The last record of a log, and the node that wrote it. -/
structure Position where
  (epoch lsn rw : Nat)

def endOf (log : Log) : Position := ⟨lastEpoch log, log.length, lastRw log⟩

abbrev Position.AtMost (p q : Position) : Prop := p.epoch < q.epoch ∨ p.epoch = q.epoch ∧ p.lsn ≤ q.lsn

/-- `startup::may_resume`. `listEpoch` is the epoch of the node's persisted member list. -/
abbrev MayResume (node : Nat) (log : Log) (listEpoch promised : Nat) : Prop :=
  log ≠ [] ∧ lastRw log = node ∧ listEpoch ≤ lastEpoch log ∧ promised ≤ lastEpoch log

/-! ### Promises -/

/-- `Pledge`: a promotion attempt, and the epoch that it wants to start. -/
structure Attempt where
  epoch : Nat
  id : Nat
  deriving DecidableEq

/-- `Promises`. Only `current` survives a restart. -/
structure Promises where
  /-- The bottom of the stack, which cannot be released. -/
  oldest : Attempt
  /-- The rest of the stack, newest first. -/
  later : List Attempt := []
  released : Option Attempt := none
  /-- The promise that was read from disk, until its attempt asks again. -/
  recovered : Option Attempt := some oldest
  isCandidate : Bool := false

namespace Promises
variable (p : Promises) (a : Attempt) (followed : Nat)

def current : Attempt := p.later.headD p.oldest

abbrev MayPromise : Prop :=
  p.isCandidate = false ∧ p.released ≠ some a ∧ followed < a.epoch ∧ (p.current = a ∨ p.current.epoch < a.epoch)

/-- A new promise discards those before the last fulfilled one. -/
def promise : Promises :=
  if p.current = a then { p with recovered := if p.recovered = some a then none else p.recovered }
  else { p with oldest := (p.later.find? (·.epoch ≤ followed)).getD p.oldest
                later := a :: p.later.filter (followed < ·.epoch) }

abbrev MayRelease : Prop := ¬(p.isCandidate ∧ p.current = a) ∧ p.oldest ≠ a

def release : Promises := { p with released := some a, later := p.later.filter (· ≠ a) }

/-- `Follower::accept_promotion`. -/
abbrev MayAccept (isFollowing : Bool) (dropped : Option Rule) : Prop :=
  isFollowing = false ∧ p.current = a ∧ followed < a.epoch ∧ (p.recovered ≠ some a ∨ dropped = some .freshReport)

/-- `Follower::may_follow`. -/
abbrev MayFollow (epoch : Nat) : Prop := followed ≤ epoch ∧ p.current.epoch ≤ epoch ∧ p.isCandidate = false

end Promises

/-- `Follower::report` returns `Position`. -/
abbrev MayReport (a : Attempt) (followed : Nat) (isFollowing : Bool) (dropped : Option Rule) : Prop :=
  followed < a.epoch ∧ (isFollowing = false ∨ dropped = some .detachFirst)

/-! ### The choice of a candidate -/

/-- `Quorum::size`. -/
def Config.quorum (c : Config) : Nat :=
  (if c.k < c.n then c.n - c.k else c.n) - if c.dropped = some .quorum then 1 else 0

/-- `Quorum::can_split`. -/
abbrev Config.CanSplit (c : Config) : Prop := 2 * c.quorum ≤ c.n ∧ c.dropped ≠ some .termOwner

abbrev Config.AreMembers (c : Config) (nodes : List Nat) : Prop := nodes.Nodup ∧ ∀ i ∈ nodes, i < c.n

/-- The node that reported this position was the RW of the term just before `epoch`. -/
abbrev Position.HandsOver (p : Position) (node epoch : Nat) : Prop :=
  0 < p.lsn ∧ p.rw = node ∧ p.epoch / TERM + 1 = epoch / TERM

/-- F4: the promises of `voters` suffice to start `epoch`. A switchover needs only `k + 1`. -/
abbrev Config.IsQuorum (c : Config) (epoch : Nat) (voters : List Nat) (position : Nat → Position) : Prop :=
  c.AreMembers voters ∧
  (c.quorum ≤ voters.length ∨ c.k < voters.length ∧ ∃ j ∈ voters, (position j).HandsOver j epoch)

/-- F5: the term's owner has promised. It need not be among the voters, whose logs are compared. -/
abbrev Config.HasOwner (c : Config) (epoch : Nat) (promised : List Nat) : Prop :=
  c.CanSplit → epoch / TERM % c.n ∈ promised

/-- `PromotionAttempt::choose`, with any way to break a tie. -/
abbrev MayChoose (c : Config) (epoch : Nat) (promised voters : List Nat) (position : Nat → Position) (i : Nat) : Prop :=
  epoch % TERM = 0 ∧ c.IsQuorum epoch voters position ∧ c.HasOwner epoch promised ∧ i ∈ voters ∧
  ∀ j ∈ voters, (position j).AtMost (position i)

/-- F17, `doubt::check`: the voters without doubt are a quorum, or all members vote. -/
abbrev Config.CoversDoubts (c : Config) (voters : List Nat) (inDoubt : Nat → Bool) : Prop :=
  c.quorum ≤ (voters.filter (!inDoubt ·)).length ∨ voters.length = c.n

/-! ### The handshake -/

/-- Where the first epoch starts that two histories do not share. -/
def forkPoint : History → History → Option Nat
  | [], [] => none
  | x :: _, [] | [], x :: _ => x.previousEnd
  | x :: own, y :: rw => if x = y then forkPoint own rw else some (min x.previousEnd y.previousEnd)

/-- `shared_before`. -/
def sharedBefore (dropped : Option Rule) (rejected : Nat) (own rw : History) : Nat :=
  match (forkPoint own rw).filter (· < rejected) with
  | some fork =>
    if dropped = some .forkPoint then (newest (rw.filter (·.previousEnd ≤ fork))).previousEnd else fork
  | none => (newest (own.filter (·.previousEnd < rejected))).previousEnd

/-- The RW's response. It ships from the offered LSN if it `hasOffer`, and otherwise from `applied`. -/
structure Welcome where
  history : History := []
  hasOffer : Bool := false
  applied : Nat := 0

/-- An RW that lacks the end of the RO's log, and the LSN to offer it next. -/
abbrev ShorterOffer := Option (EpochStart × Nat)

/-- `Follower::offer`. -/
def offer (shorter : ShorterOffer) (received : Nat) : Nat := (shorter.map (·.2)).getD received

inductive Verdict
  | follow (keep : Nat)
  /-- `Retry` or `Leave`. -/
  | close (next : ShorterOffer)
  deriving DecidableEq

/-- `Follower::handshake`, on an RO without a checkpoint. -/
def handshake (dropped : Option Rule) (promises : Promises) (followed : Nat) (shorter : ShorterOffer)
    (own : History) (received : Nat) (welcome : Welcome) : Verdict :=
  let rw := newest welcome.history
  let shared := sharedBefore dropped (offer shorter received) own welcome.history
  if ¬promises.MayFollow followed rw.epoch ∨ shorter.any (·.1 ≠ rw) then .close none
  else if welcome.hasOffer then .follow (offer shorter received)
  else if shared ≤ welcome.applied then .follow welcome.applied
  else .close (some (rw, shared))

end Headwater.Failover
