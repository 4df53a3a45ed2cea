use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, ValueEnum};
use headwater_security::{NODE, Role, User};
use serde::Serialize;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Who, and what he may do.
#[derive(Args, Debug)]
pub(crate) struct UserArgs {
    /// His name, for every door
    name: String,
    /// What he may do
    #[arg(long)]
    role: RoleArg,
    /// Only shards whose names begin so [default: all]
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    shards: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RoleArg {
    /// Read, watch, and see how the nodes do
    Reader,
    /// The same, and write
    Writer,
    /// The same, and give nodes orders: change the RW, forget a node
    Admin,
}

#[derive(Serialize, Debug)]
struct Made {
    name: String,
    secret: String,
    /// For the file that the nodes' setting `users` names.
    entry: String,
}

/// Makes a user with a new secret, for the nodes' list. Changes nothing itself.
pub(crate) fn run(out: Output, args: UserArgs) -> Result<Exit, Failure> {
    if args.name.is_empty() || args.name == NODE || args.name.contains(['\0', ':']) {
        let why = format!("a user's name is not empty, not {NODE:?}, and has no colon");
        return Err(Failure::Usage(why));
    }
    let role = match args.role {
        RoleArg::Reader => Role::Reader,
        RoleArg::Writer => Role::Writer,
        RoleArg::Admin => Role::Admin,
    };
    // 244 random bits.
    let random = [uuid::Uuid::new_v4().into_bytes(), uuid::Uuid::new_v4().into_bytes()].concat();
    let secret = URL_SAFE_NO_PAD.encode(random);
    let user = std::collections::BTreeMap::from([(&args.name, User::new(role, &args.shards, &secret))]);
    let entry = toml::to_string(&user).map_err(|e| Failure::Failed(e.to_string()))?;
    let made = Made { secret, entry, name: args.name };
    if !out.is_json() {
        // Not to where the entry goes: that may be the list itself.
        eprintln!("{}'s secret, shown only now: {}", made.name, made.secret);
    }
    out.emit(&made, || format!("{}\n", made.entry))?;
    Ok(Exit::Done)
}
