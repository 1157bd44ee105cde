//! `goosefs fs leader` and `masterInfo`

use crate::cmd::{CommandResult, Context};
use crate::settings::network::join;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs leader")]
pub struct Args {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  goosefs fs masterInfo\n  goosefs fs masterInfo --json")]
pub struct InfoArgs {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let leader = context.connect().await?.master_info().await?.rpc_address;
    if args.json {
        println!("{}", serde_json::json!({ "leader": leader }));
    } else {
        println!("{leader}");
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn run_info(args: &InfoArgs, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let info = fs.master_info().await?;
    let masters: Vec<String> = fs.masters().await?.iter().map(|(host, port)| join(host, *port)).collect();
    let zookeeper = fs.zookeeper().map(|ensemble| &ensemble.address);
    let mode = match (info.zookeeper_enabled, info.members.is_empty()) {
        (true, _) => "ZOOKEEPER",
        (false, false) => "RAFT",
        (false, true) => "SINGLE",
    };
    if args.json {
        let leader = info.rpc_address;
        println!(
            "{}",
            serde_json::json!({ "leader": leader, "masters": masters, "mode": mode, "zookeeper": zookeeper })
        );
        return Ok(ExitCode::SUCCESS);
    }
    print!("Current leader master: {}\nAll masters: [{}]\nMode: {mode}\n", info.rpc_address, masters.join(", "));
    if let Some(address) = zookeeper {
        println!("ZooKeeper address: {address}");
    }
    Ok(ExitCode::SUCCESS)
}
