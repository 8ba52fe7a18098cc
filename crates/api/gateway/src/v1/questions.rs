//! All questions that a node answers about itself when another node asks. `survey` carries them.

use std::sync::Arc;

use bytes::Bytes;
use quorate_frontend::{Frontend, Respondent};
use quorate_workflow_host::Workflows;

use crate::service::Services;
use crate::survey::{Question, respond};

macro_rules! questions {
    ($($question:ty,)*) => {
        async fn answer(services: &Services, name: &str, question: &[u8]) -> Result<Bytes, String> {
            match name {
                $(<$question>::NAME => Box::pin(respond::<$question>(services, question)).await,)*
                _ => Err(format!("its release does not know the question `{name}`")),
            }
        }
    };
}

questions! {
    super::figures::SamplesAfter,
    super::status::Echo,
    super::status::HowAreYou,
    super::status::RoundTrips,
    super::audit::AuditSearch,
    super::backups::OwnBackups,
    super::backups::OwnSchedule,
    crate::bundle::Part,
    super::workflows::Queues,
    crate::traces::Start,
    crate::traces::Await,
    crate::traces::Hold,
    crate::traces::End,
    crate::traces::Fetch,
    crate::traces::Forget,
    crate::traces::List,
    crate::traces::Look,
}

/// What answers the questions of other nodes at this gateway.
#[must_use]
pub fn respondent(frontend: Frontend, workflows: Option<Workflows>) -> Respondent {
    let services = Services::new(frontend, workflows);
    Arc::new(move |name, question| {
        let services = services.clone();
        Box::pin(async move { answer(&services, &name, &question).await })
    })
}
