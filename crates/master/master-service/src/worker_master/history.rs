//! Tells a worker which of its blocks may belong to another history of the cluster.

use super::WorkerService;
use master_shared::error::Error;
use proto::convert::leadership;
use proto::internal::{ContainerRange, JudgeHistoryRequest, JudgeHistoryResponse, Judgement};
use types::history::{REMEMBERED_MAX, distrusted_from};

impl WorkerService {
    /// The read is linearisable, so a deposed leader cannot judge a worker that knows its successor.
    pub(super) async fn judge(&self, request: &JudgeHistoryRequest) -> Result<JudgeHistoryResponse, Error> {
        let read_history = |read: &dyn meta::Read| {
            Ok((meta::leaderships(read)?, meta::skipped_containers(read)?, meta::next_container(read)?))
        };
        let (leaderships, skipped, next) = self.handle.read(read_history).await?;
        let judge = |list| Judgement {
            distrusted_from: distrusted_from(&leadership::from_wire(list), &leaderships, next).map(|from| from.0),
        };
        let quarantined =
            skipped.foreign_ranges(next).map(|range| ContainerRange { from: range.start.0, to: range.end.0 });
        Ok(JudgeHistoryResponse {
            judgements: request.lists.iter().map(judge).collect(),
            newest: Some(leadership::to_wire(&leaderships[leaderships.len().saturating_sub(REMEMBERED_MAX)..])),
            quarantined: quarantined.collect(),
        })
    }
}
