//! Prints the miss ratios of LRU and the adaptive policy for traces with one block number per line.
//!
//! usage: `./x cargo run -p tier --example replay -- CAPACITY_IN_BLOCKS TRACE...`

#[path = "../tests/hit_ratios/cache.rs"]
mod cache;

use cache::{Cache, block};
use std::error::Error;
use tier::{Eviction, Watermarks};

const BLOCK_BYTES: u64 = 64 << 20;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let capacity_blocks: u64 = arguments.next().ok_or("usage: replay CAPACITY_IN_BLOCKS TRACE...")?.parse()?;
    println!("     LRU adaptive");
    for path in arguments {
        let text = std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
        let trace: Vec<u64> = text.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        for eviction in [Eviction::Lru, Eviction::Adaptive] {
            let mut cache = Cache::new(eviction, capacity_blocks * BLOCK_BYTES, Watermarks::FULL);
            for number in &trace {
                cache.read(block(*number), BLOCK_BYTES);
            }
            print!("{:7.1}% ", 100.0 * (cache.fetched_bytes / BLOCK_BYTES) as f64 / trace.len() as f64);
        }
        println!("{path}");
    }
    Ok(())
}
