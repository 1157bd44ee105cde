//! `goosefs fs setfacl`

use super::operands;
use crate::cmd::place::{self, Operands, Place};
use crate::cmd::{CommandResult, Context, PathArg, account_names};
use std::process::ExitCode;
use types::{AclAction, AclChange, AclEntry, AclError, AclScope};

#[derive(clap::Args, Debug)]
#[command(
    group(clap::ArgGroup::new("action").required(true)),
    after_help = "Examples:\n  goosefs fs setfacl -m user:bob:rw- /data/f\n  goosefs fs setfacl -R -m g:guests:rX,d:g:guests:rX /data\n  goosefs fs setfacl -x user:bob /data/f\n\nSPEC is a comma-separated list of [default:]user|group|mask|other:[NAME]:PERMISSIONS. Each keyword can be shortened to its first letter. X grants execute permission only on directories and executable files."
)]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::explicit)]
    paths: Vec<Place>,
    /// Add or replace entries
    #[arg(short = 'm', long, value_name = "SPEC", group = "action", value_parser = parse_entries)]
    modify: Vec<Spec>,
    /// Remove entries, which are written without permissions
    #[arg(short = 'x', long, value_name = "SPEC", group = "action", value_parser = parse_removals)]
    remove: Vec<Spec>,
    /// Replace the ACL; SPEC must include user::, group:: and other::
    #[arg(long, value_name = "SPEC", group = "action", value_parser = parse_entries)]
    set: Option<Spec>,
    /// Remove the access ACL and the default ACL
    #[arg(short = 'b', long, group = "action")]
    remove_all: bool,
    /// Remove the default ACL
    #[arg(short = 'k', long, group = "action")]
    remove_default: bool,
    /// Apply SPEC to the default ACL
    #[arg(short = 'd', long)]
    default: bool,
    /// Do not recalculate the mask
    #[arg(short = 'n', long)]
    no_mask: bool,
    /// Apply recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

#[derive(Clone, Debug)]
struct Spec(Vec<AclEntry>);

fn parse_entries(text: &str) -> Result<Spec, AclError> {
    AclEntry::parse_list(&account_names::normalize(text)).map(Spec)
}

fn parse_removals(text: &str) -> Result<Spec, AclError> {
    AclEntry::parse_removals(&account_names::normalize(text)).map(Spec)
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { fs, paths, .. } = operands::existing(&args.paths, context).await?;
    let files = fs.files();
    let change = args.change();
    let mut code = ExitCode::SUCCESS;
    for PathArg { path, .. } in &paths {
        let changed = match args.recursive {
            true => files.change_acl_recursively(path, &change).await,
            false => files.change_acl(path, &change).await,
        };
        match changed {
            Ok(_) => {}
            Err(error) if error.kind().is_transient() => return Err(error.into()),
            Err(error) => code = crate::exit_code(Err(error.into())),
        }
    }
    Ok(code)
}

impl Args {
    fn change(&self) -> AclChange {
        let action = match self {
            Args { remove_all: true, .. } => AclAction::RemoveAll,
            Args { remove_default: true, .. } => AclAction::RemoveDefault,
            Args { set: Some(_), .. } => AclAction::Set,
            Args { remove, .. } if !remove.is_empty() => AclAction::Remove,
            Args { .. } => AclAction::Modify,
        };
        let entries = self.modify.iter().chain(&self.remove).chain(&self.set).flat_map(|spec| spec.0.clone());
        let entries = entries.map(|entry| if self.default { entry.in_scope(AclScope::Default) } else { entry });
        let mut change = AclChange::new(action, entries.collect());
        change.keeps_mask = self.no_mask;
        change
    }
}
