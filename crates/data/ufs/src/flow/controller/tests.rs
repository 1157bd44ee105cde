//! Runs controllers against a simulated link, which its connections share equally.

use super::*;
use types::SeededRng;

const TICK: Duration = Duration::from_millis(5);
const RANGE_BYTES: f64 = 4.0 * 1024.0 * 1024.0;
/// The prefetch requests of a worker with a large memory budget.
const CONNECTIONS_MAX: usize = 2048;
const MBIT: f64 = 1e6 / 8.0;
const GBIT: f64 = 1e9 / 8.0;

/// Rates are in bytes per second.
#[derive(Clone, Copy, Debug)]
struct Network {
    link_rate: f64,
    connection_rate: f64,
    latency: Duration,
}

fn nearby(link_rate: f64) -> Network {
    Network { link_rate, connection_rate: 40e6, latency: Duration::from_millis(20) }
}

fn distant(link_rate: f64) -> Network {
    Network { link_rate, connection_rate: 4e6, latency: Duration::from_millis(100) }
}

struct Request {
    response_in: Duration,
    remaining_bytes: f64,
}

/// A worker that reads one endless file as fast as it can.
struct Worker {
    controller: Controller,
    requests: Vec<Request>,
    sample: Sample,
    connections_max: usize,
    /// Requests beyond `connections_max` overflow to the disk, as the parts of uploads do.
    may_overflow: bool,
    moved_bytes: f64,
}

impl Worker {
    fn new() -> Worker {
        Worker {
            controller: Controller::new(Widths { initial: 32, min: 1 }),
            requests: Vec::new(),
            sample: Sample::default(),
            connections_max: CONNECTIONS_MAX,
            may_overflow: false,
            moved_bytes: 0.0,
        }
    }

    /// Returns the requests that are not paused.
    fn running(&mut self) -> &mut [Request] {
        let limit = self.controller.limit();
        let count = if limit.is_narrow { self.requests.len().min(limit.width) } else { self.requests.len() };
        &mut self.requests[..count]
    }

    fn start_requests(&mut self, latency: Duration, rng: &SeededRng) {
        let width = self.controller.stream_width();
        let overflow_width = if self.may_overflow { self.controller.overflow_width() } else { 0 };
        let buffers = self.connections_max + overflow_width;
        while self.requests.len() < width.min(buffers) {
            let response_in = latency.mul_f64(0.5 + rng.below(100) as f64 / 100.0);
            self.requests.push(Request { response_in, remaining_bytes: RANGE_BYTES });
        }
        let has_paused = self.running().len() < self.requests.len();
        self.sample.was_limited |= has_paused || (width < buffers && width == self.requests.len());
        self.sample.was_limited |= self.may_overflow && buffers == self.requests.len();
    }

    fn advance(&mut self, bytes_per_connection: f64, latency: Duration) {
        let mut sample = std::mem::take(&mut self.sample);
        let mut moved_bytes = 0.0;
        for request in self.running() {
            if request.response_in.is_zero() {
                moved_bytes += bytes_per_connection.min(request.remaining_bytes);
                request.remaining_bytes -= bytes_per_connection;
                sample.body_wait += TICK;
            } else {
                request.response_in = request.response_in.saturating_sub(TICK);
                sample.response_wait += TICK;
                sample.responses += u32::from(request.response_in.is_zero());
            }
        }
        self.requests.retain(|request| request.remaining_bytes > 0.0);
        self.moved_bytes += moved_bytes;
        sample.bytes += moved_bytes as u64;
        sample.duration += TICK;
        if sample.is_complete(latency) {
            self.controller.update(&sample);
        } else {
            self.sample = sample;
        }
    }
}

struct Simulation {
    network: Network,
    workers: Vec<Worker>,
    rng: SeededRng,
}

impl Simulation {
    fn new(network: Network, worker_count: usize) -> Simulation {
        Simulation { network, workers: (0..worker_count).map(|_| Worker::new()).collect(), rng: SeededRng::new(1) }
    }

    /// Runs for this long, and returns the share of the link that was used.
    fn run(&mut self, seconds: u32) -> f64 {
        let Network { link_rate, connection_rate, latency } = self.network;
        self.workers.iter_mut().for_each(|worker| worker.moved_bytes = 0.0);
        for _ in 0..Duration::from_secs(seconds.into()).as_millis() / TICK.as_millis() {
            let mut body_count = 0;
            for worker in &mut self.workers {
                worker.start_requests(latency, &self.rng);
                body_count += worker.running().iter().filter(|request| request.response_in.is_zero()).count();
            }
            let rate = connection_rate.min(link_rate / body_count as f64);
            self.workers.iter_mut().for_each(|worker| worker.advance(rate * TICK.as_secs_f64(), latency));
        }
        self.workers.iter().map(|worker| worker.moved_bytes).sum::<f64>() / (link_rate * f64::from(seconds))
    }

    fn stream_widths(&self) -> Vec<usize> {
        self.workers.iter().map(|worker| worker.controller.stream_width()).collect()
    }

    /// Checks that the link is filled after ten seconds, and stays so.
    #[track_caller]
    fn expect_full_link(&mut self) {
        self.run(10);
        let shares = [self.run(2), self.run(20)];
        println!("{:?}: {shares:.3?} with {:?} connections", self.network, self.stream_widths());
        assert!(shares.iter().all(|share| *share >= 0.9), "{shares:?} of {:?}", self.network);
    }
}

#[test]
fn one_reader_fills_any_link_within_ten_seconds() {
    let rates = [5.0 * MBIT, 10.0 * MBIT, 100.0 * MBIT, GBIT, 10.0 * GBIT, 25.0 * GBIT, 100.0 * GBIT];
    // Beyond 25 Gbit/s, the distant store would need more connections than memory allows.
    for network in rates.map(nearby).into_iter().chain(rates[..6].iter().copied().map(distant)) {
        let mut simulation = Simulation::new(network, 1);
        simulation.expect_full_link();
        let request_rate = RANGE_BYTES / (network.latency.as_secs_f64() + RANGE_BYTES / network.connection_rate);
        let needed = (network.link_rate / request_rate).ceil() as usize;
        // A trial may be running at twice the width that it started from.
        assert!(simulation.stream_widths()[0] <= (4 * needed).max(32), "{network:?}");
    }
}

#[test]
fn a_slow_link_gets_few_connections() {
    let mut simulation = Simulation::new(distant(5.0 * MBIT), 1);
    simulation.run(30);
    assert!(simulation.stream_widths()[0] <= 2, "{:?}", simulation.stream_widths());
}

#[test]
fn a_lossy_path_with_slow_connections_gets_many() {
    let lossy = Network { link_rate: 100.0 * MBIT, connection_rate: 200e3, latency: Duration::from_millis(200) };
    let mut simulation = Simulation::new(lossy, 1);
    simulation.run(15);
    simulation.expect_full_link();
}

#[test]
fn workers_on_one_link_fill_it_without_a_race_for_connections() {
    for rate in [5.0 * MBIT, 100.0 * MBIT, GBIT, 10.0 * GBIT, 100.0 * GBIT] {
        let mut simulation = Simulation::new(nearby(rate), 4);
        simulation.expect_full_link();
        let share = simulation.run(if rate > 10.0 * GBIT { 10 } else { 120 });
        let total_bytes: f64 = simulation.workers.iter().map(|worker| worker.moved_bytes).sum();
        let least_bytes = simulation.workers.iter().map(|worker| worker.moved_bytes).fold(f64::MAX, f64::min);
        assert!(share >= 0.9 && least_bytes >= total_bytes / 20.0, "{rate}: {share}, {:?}", simulation.stream_widths());
        // Each connection keeps about a megabyte per second, or else the workers keep their initial widths.
        let connections: usize = simulation.stream_widths().iter().sum();
        assert!(connections as f64 <= (4.0 * rate / 1e6).max(4.0 * 32.0), "{rate}: {:?}", simulation.stream_widths());
    }
}

#[test]
fn the_width_follows_a_rate_that_changes() {
    let mut simulation = Simulation::new(nearby(GBIT), 1);
    for rate in [GBIT, 100.0 * GBIT, 10.0 * MBIT, 10.0 * GBIT, 100.0 * MBIT] {
        simulation.network = nearby(rate);
        simulation.expect_full_link();
        simulation.run(60);
        assert!(rate >= GBIT || simulation.stream_widths()[0] <= 32, "{rate}: {:?}", simulation.stream_widths());
    }
}

#[test]
fn a_width_that_memory_cannot_use_is_not_reached() {
    let mut simulation = Simulation::new(distant(100.0 * GBIT), 1);
    simulation.workers[0].connections_max = 128;
    simulation.run(30);
    assert_eq!(simulation.stream_widths(), [128]);
}

/// Returns the simulation of an upload whose memory holds this many parts.
fn upload(network: Network, parts_in_memory: usize) -> Simulation {
    let mut simulation = Simulation::new(network, 1);
    let controller = Controller::new(Widths { initial: 64, min: 4 });
    simulation.workers[0] =
        Worker { controller, connections_max: parts_in_memory, may_overflow: true, ..Worker::new() };
    simulation
}

#[test]
fn an_upload_overflows_its_memory_until_it_fills_a_wide_link() {
    for parts_in_memory in [4, 23] {
        let mut simulation = upload(distant(4.0 * GBIT), parts_in_memory);
        simulation.run(4);
        assert!(simulation.workers[0].requests.len() >= 100, "{:?}", simulation.stream_widths());
        simulation.expect_full_link();
    }
}

#[test]
fn an_upload_whose_memory_fills_the_link_overflows_only_for_single_trials() {
    for network in [10.0 * MBIT, 100.0 * MBIT, GBIT].map(nearby) {
        let mut simulation = upload(network, 23);
        let mut step = || {
            simulation.run(1);
            simulation.workers[0].controller.overflow_width()
        };
        let widths: Vec<usize> = (0..60).map(|_| step()).collect();
        assert!(widths.iter().all(|width| *width <= 16), "{network:?}: {widths:?}");
        assert!(widths.iter().filter(|width| **width > 0).count() <= 20, "{network:?}: {widths:?}");
    }
}

/// Returns a second of small requests, each of which takes 22 ms, to a store that accepts `allowed` of them.
fn small_requests(width: usize, allowed: u32) -> Sample {
    let sent = (width as f64 / 0.022) as u32;
    let responses = sent.min(allowed);
    Sample {
        duration: Duration::from_secs(1),
        bytes: u64::from(responses) << 15,
        responses,
        throttles: sent - responses,
        response_wait: Duration::from_millis(22) * responses,
        was_limited: true,
        ..Sample::default()
    }
}

#[test]
fn a_throttling_store_gets_the_requests_that_it_allows() {
    for allowed in [200, 3500] {
        let mut controller = Controller::new(Widths { initial: 32, min: 1 });
        let mut step = || {
            let sample = small_requests(controller.width(), allowed);
            controller.update(&sample);
            sample
        };
        let samples: Vec<Sample> = (0..70).map(|_| step()).skip(10).collect();
        let responses: u32 = samples.iter().map(|sample| sample.responses).sum();
        let throttles: u32 = samples.iter().map(|sample| sample.throttles).sum();
        assert!(responses >= allowed * 54 && throttles < responses / 10, "{responses} and {throttles} of {allowed}");
    }
}

#[test]
fn outages_and_local_limits_change_nothing() {
    let mut controller = Controller::new(Widths { initial: 32, min: 1 });
    let slow_disk = Sample { local_wait: Duration::from_secs(60), ..small_requests(32, u32::MAX) };
    let slow_reader = Sample { was_limited: false, ..small_requests(32, u32::MAX) };
    for sample in [slow_disk, slow_reader, small_requests(32, 0)] {
        for _ in 0..20 {
            controller.update(&sample);
            assert_eq!(controller.width(), 32, "{sample:?}");
        }
    }
}
