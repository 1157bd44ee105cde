use super::*;
use std::ops::Range;

/// The time in seconds at which the master finishes the call, however often it was repeated.
const FINISHED_AT: u64 = 100;

/// A master with one long call. It responds to no probe during `outages`, which are in seconds since its start.
struct SlowMaster {
    started: Instant,
    outages: Vec<Range<u64>>,
    /// If this is set, the master refuses each attempt after this many seconds.
    refuses_after: Option<u64>,
}

impl SlowMaster {
    fn with_outages(outages: impl IntoIterator<Item = Range<u64>>) -> SlowMaster {
        SlowMaster { started: Instant::now(), outages: outages.into_iter().collect(), refuses_after: None }
    }

    fn client(self) -> Master {
        let config = ClientConfig { masters: vec![("master".to_owned(), 9200)], ..ClientConfig::default() };
        Master::with_transport(Arc::new(config), Arc::new(self))
    }

    async fn call(self) -> Result<Bytes> {
        self.client().call_encoded("list", "/large", "/test/Long", Bytes::new()).await
    }
}

impl Entropy for SlowMaster {
    fn next_u64(&self) -> u64 {
        0
    }
}

impl MasterTransport for SlowMaster {
    fn ask(&self, _: &str, method: &'static str, _: Bytes) -> BoxFuture<'static, std::result::Result<Bytes, Status>> {
        let now = self.started.elapsed().as_secs();
        let mut response = Ok(Bytes::new());
        let responds_at = if method == GetServiceVersionPRequest::PATH {
            self.outages.iter().find(|outage| outage.contains(&now)).map_or(now, |outage| outage.end)
        } else if let Some(seconds) = self.refuses_after {
            response = Err(Status::unavailable("the store does not respond"));
            now + seconds
        } else {
            FINISHED_AT
        };
        let response_time = self.started + Duration::from_secs(responds_at);
        Box::pin(async move {
            sleep_until(response_time).await;
            response
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_call_survives_several_short_outages() {
    SlowMaster::with_outages([5..8, 33..45, 80..83]).call().await.expect("the call succeeds");
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_outlasts_the_polling_timeout_fails_the_call() {
    let error = SlowMaster::with_outages([5..8, 40..80]).call().await.expect_err("the call fails");
    assert!(error.to_string().contains("stopped responding"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_waits_out_outages_outlasts_the_polling_timeout() {
    let master = SlowMaster::with_outages([5..8, 40..80]).client();
    master.wait_out_outages();
    master.call_encoded("list", "/large", "/test/Long", Bytes::new()).await.expect("the call succeeds");
}

#[tokio::test(start_paused = true)]
async fn slow_refusals_do_not_extend_the_retries() {
    let started = Instant::now();
    let master = SlowMaster { refuses_after: Some(20), ..SlowMaster::with_outages([]) };
    let error = master.call().await.expect_err("the call fails");
    assert!(error.to_string().contains("the store does not respond"), "{error}");
    assert_eq!(started.elapsed().as_secs(), 60);
}
