//! Delivers the requests of native clients and their responses.

use super::*;
use crate::native_client::{QueuedRequest, connection_error};

/// Interval at which the native clients' clock advances while they wait.
const TICK_US: u64 = 5_000;

impl World {
    pub(super) fn start_native_clients(&mut self) {
        if !self.native_clients.is_empty() {
            self.enqueue(TICK_US, SimEvent::Native(NativeEvent::Tick));
        }
    }

    /// Starts a call of a native client.
    pub(super) fn start_native_call(&mut self, client: usize, call: crate::calls::Call) -> Result<(), Failure> {
        self.log(format_args!("native client {client} calls {call:?}"));
        self.native_clients.get_mut(&client).expect("the client is a native client").begin(call);
        self.poll_native_clients()
    }

    pub(super) fn dispatch_native(&mut self, event: NativeEvent) -> Result<(), Failure> {
        match event {
            NativeEvent::Tick => {
                self.enqueue(TICK_US, SimEvent::Native(NativeEvent::Tick));
                self.poll_native_clients()
            }
            NativeEvent::Response { request_id, response } => {
                self.native_requests.complete(request_id, response);
                self.poll_native_clients()
            }
        }
    }

    /// Advances the native clients' clock to the current time, and polls their calls.
    fn poll_native_clients(&mut self) -> Result<(), Failure> {
        let handle = self.native_runtime.handle().clone();
        let _entered = handle.enter();
        let behind_us = self.timeline.now_us() - self.native_time_us;
        if behind_us > 0 {
            self.native_time_us += behind_us;
            self.native_runtime.block_on(tokio::time::advance(std::time::Duration::from_micros(behind_us)));
        }
        let mut context = Context::from_waker(Waker::noop());
        let mut ended = Vec::new();
        for (client, native) in &mut self.native_clients {
            if let Some(call) = &mut native.current_call
                && let Poll::Ready(outcome) = call.as_mut().poll(&mut context)
            {
                native.current_call = None;
                ended.push((*client, outcome));
            }
        }
        for request in self.native_requests.take_queued() {
            self.send_native_request(request);
        }
        for (client, outcome) in ended {
            self.log(format_args!("native client {client} receives {outcome:?}"));
            let pause_us = match outcome {
                Ok(Some(response)) => {
                    self.statistics.own_calls += 1;
                    self.workload.finish_call(client, self.timeline.now_us(), response)
                }
                // The call may still take effect, so it stays in the history without an outcome.
                Ok(None) => {
                    self.workload.clients[client].abandon_call();
                    1_000
                }
                Err(error) => {
                    return Err(Failure::new(Kind::Answer, format!("native client {client} received {error}")));
                }
            };
            self.enqueue(pause_us, SimEvent::NextCall { client });
        }
        Ok(())
    }

    fn send_native_request(&mut self, QueuedRequest { request_id, master, method, request }: QueuedRequest) {
        if self.drops_client_message(master) {
            let delay_us = self.rng.between(50_000, 800_000);
            return self.enqueue(
                delay_us,
                SimEvent::Native(NativeEvent::Response { request_id, response: Err(connection_error()) }),
            );
        }
        let delay_us = self.rng.between(80, 900);
        self.enqueue(
            delay_us,
            SimEvent::Master {
                master,
                run_id: None,
                event: MasterEvent::NativeRequest { request_id, method, request },
            },
        );
    }

    pub(super) fn send_native_response(
        &mut self,
        master: usize,
        request_id: u64,
        response: Result<Bytes, tonic::Status>,
    ) {
        let (delay_us, response) = match self.drops_client_message(master) {
            true => (self.rng.between(10_000, 300_000), Err(connection_error())),
            false => (self.rng.between(80, 900), response),
        };
        self.enqueue(delay_us, SimEvent::Native(NativeEvent::Response { request_id, response }));
    }

    /// Fails the native requests that are waiting for a master whose process has ended.
    pub(super) fn fail_native_requests(&mut self, master: usize) {
        for request_id in self.native_requests.pending_at(master) {
            let delay_us = self.rng.between(100, 20_000);
            self.enqueue(
                delay_us,
                SimEvent::Native(NativeEvent::Response { request_id, response: Err(connection_error()) }),
            );
        }
    }
}

/// An event for the native clients.
pub(super) enum NativeEvent {
    /// Advances the native clients' clock.
    Tick,
    Response {
        request_id: u64,
        response: Result<Bytes, tonic::Status>,
    },
}
