//! Passes the response to a preview to the lookup that runs beside it.

use super::WAIT_MAX;
use tokio::sync::SetOnce;
use tokio::time::timeout;
use types::{LogIndex, Monotonic};
use ufs::{ObjectInfo, Preview, UfsError};

/// The conclusive response to the preview of one lookup, if there is one.
#[derive(Default)]
pub struct PreviewAnswer(SetOnce<Option<Answer>>);

pub(in crate::freshness) enum Answer {
    /// `seen` was applied before the request was sent.
    Found {
        info: Box<ObjectInfo>,
        seen: LogIndex,
        sent_at: Monotonic,
    },
    NoSuchKey,
}

impl Answer {
    /// Returns `None` if the response leaves a lookup necessary. An empty object may stand for a directory.
    pub(super) fn of(response: &Result<Preview, UfsError>, seen: LogIndex, sent_at: Monotonic) -> Option<Answer> {
        match response {
            Ok(Preview { info, .. }) => {
                (info.length > 0).then(|| Answer::Found { info: Box::new(info.clone()), seen, sent_at })
            }
            Err(error) => error.is_not_found().then_some(Answer::NoSuchKey),
        }
    }
}

impl PreviewAnswer {
    /// Only the first call has an effect.
    pub(super) fn set(&self, answer: Option<Answer>) {
        self.0.set(answer).ok();
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.initialized()
    }

    /// Waits for the answer, and settles for none if the preview is late.
    pub(in crate::freshness) async fn wait(&self) -> Option<&Answer> {
        if timeout(WAIT_MAX, self.0.wait()).await.is_err() {
            self.set(None);
        }
        self.0.get()?.as_ref()
    }
}
