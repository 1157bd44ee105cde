//! Clients' contributions to the savings report, and its time series.

use super::*;
use master_background::savings::{PERIOD_MAX, Usage};
use master_service::metrics::ClientMetrics;
use proto::grpc::metric::metrics_master_client_service_server::MetricsMasterClientService;
use proto::grpc::{Metric, MetricType, metric};
use types::{MountId, OperationId};

#[tokio::test(flavor = "multi_thread")]
async fn fallback_reports_count_once_in_the_report_and_in_every_series() {
    let dir = tempfile::tempdir().expect("a directory");
    let master = start(&MasterConfig::for_tests().below(dir.path())).await;
    let shared = master.handle.shared.clone();
    let formatted = || async { shared.read_any(meta::mounts).is_ok_and(|mounts| !mounts.is_empty()) };
    testkit::eventually_async(Duration::from_secs(60), formatted).await;

    let claimed = Usage { cached_bytes: 5, ..Usage::fallback(100) };
    let mounts = [meta::ROOT_MOUNT, MountId(77)].map(|mount| proto::convert::usage::of_mount(mount, claimed));
    for _ in 0..2 {
        master.services.savings.ledger.add_fallback(
            &shared,
            "ann",
            Some(OperationId(1)),
            &mounts.map(|one| one.expect("not zero")),
        );
    }
    let from_hadoop = Metric {
        name: Some("BytesReadFallback".to_owned()),
        value: Some(1000.0),
        metric_type: MetricType::Counter.into(),
        ..Metric::default()
    };
    let client_metrics = vec![metric::ClientMetrics { source: None, metrics: vec![from_hadoop] }];
    let options = Some(metric::MetricsHeartbeatPOptions { client_metrics });
    let heartbeat = Request::new(metric::MetricsHeartbeatPRequest { options });
    ClientMetrics(master.services.clone()).metrics_heartbeat(heartbeat).await.expect("it leads");

    let report = master.services.savings.report(Duration::from_secs(3600)).expect("readable");
    let rows: Vec<_> = report.namespaces.iter().map(|row| (row.path.as_str(), row.usage.fallback_bytes)).collect();
    assert_eq!((rows, report.total.usage.cached_bytes), (vec![("/", 100), (Usage::OTHERS, 1100)], 0));
    for (period, steps) in [(Duration::from_secs(3600), 61), (Duration::from_secs(86_400), 25), (PERIOD_MAX * 2, 367)] {
        let series = master.services.savings.series(period).expect("readable");
        assert_eq!((series.len(), series.iter().map(|point| point.usage.read_bytes).sum::<u64>()), (steps, 1200));
        assert!(series.windows(2).all(|pair| pair[0].to == pair[1].from));
    }
    master.stop(Duration::ZERO).await.expect("a clean stop");
}
