import Lean
import Cases.Failover
import Cases.Reads

/-! What `scripts/prove` runs after the build: it audits the modules' axioms, and writes the cases for Rust. -/

open Lean

/-- Why a declaration cannot be trusted. `sorry` and `native_decide` appear as axioms. -/
def auditErrors (name : Name) : CoreM (Array String) := do
  let axioms := (← collectAxioms name).filter (· ∉ [``propext, ``Classical.choice, ``Quot.sound])
  let isReplaced := (Compiler.getImplementedBy? (← getEnv) name).isSome || isExtern (← getEnv) name
  return axioms.map (s!"{name} uses the axiom {·}") ++
    if isReplaced then #[s!"{name} runs other code than its definition"] else #[]

def main : List String → IO UInt32
  | directory :: first :: others => do
    initSearchPath (← findSysroot)
    let modules := (first :: others).toArray.map String.toName
    let env ← importModules (modules.map ({ module := · })) {}
    let names := (env.header.moduleNames.zip env.header.moduleData).flatMap fun (module, data) =>
      if module ∈ modules then data.constNames else #[]
    for required in [`Headwater.Reads.linearizable, `Headwater.Failover.no_lost_writes,
        `Headwater.Failover.Leases.leases_expired] do
      unless required ∈ names do throw (.userError s!"the theorem {required} is missing")
    let (found, _) ← (names.flatMapM auditErrors).toIO { fileName := "", fileMap := default } { env }
    found.forM IO.eprintln
    unless found.isEmpty do return 1
    IO.println s!"{names.size} declarations use only Lean's three standard axioms"
    Cases.Reads.writeAll directory
    Cases.Failover.writeAll directory
    return 0
  | _ => throw (.userError "usage: Main.lean DIRECTORY MODULE...")
