import Lean.Data.Json

/-! Seeded generators for the cases that Rust tests replay. -/

namespace Cases
open Lean

abbrev Gen := StateM StdGen

/-- A number less than `bound`, or 0. -/
def below (bound : Nat) : Gen Nat := modifyGet (randNat · 0 (bound - 1))

def oneOf {α : Type} (first : α) (others : List α) : Gen α :=
  return others.getD (← below (others.length + 1)) first

def listOf {α : Type} (length : Nat) (item : Gen α) : Gen (List α) := (List.range length).mapM fun _ => item

/-- Writes `count` cases to `directory/name.jsonl`, one per line. -/
def write (directory : System.FilePath) (name : String) (count : Nat) (case : Gen Json) : IO Unit :=
  let cases := ((listOf count case).run' (mkStdGen 1)).run
  IO.FS.writeFile (directory / s!"{name}.jsonl") (String.join (cases.map (·.compress ++ "\n")))

end Cases
