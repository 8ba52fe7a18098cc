//! Sets and shows the limit of a state machine or an activity, and how long a machine's executions are kept. Herd enforces both.

use quorate_herd::{Limit, Load, POLICIES_CHANGED, Policy};
use quorate_model::Feature;
use quorate_states_language::expression::ReferencePath;
use quorate_states_language::json::without_nulls;
use serde_json::{Value, json};

use crate::arn::{ACTIVITY, Arn, MACHINE};
use crate::catalog::{ATTEMPTS_MAX, Change, StateMachine, key};
use crate::exception::Exception;
use crate::shape::Request;
use crate::wire::answer;
use crate::{Answer, Api};

/// The largest concurrency or rate, and the longest period: 31 days.
pub const COUNT_MAX: i64 = 100_000;
pub const PERIOD_SECONDS_MAX: i64 = 31 * 86_400;
/// The longest retention: 100 years.
pub const RETENTION_SECONDS_MAX: i64 = 36_500 * 86_400;

impl Api {
    pub(crate) async fn put_limit(&self, request: Request) -> Answer {
        let arn = subject_of(&request)?;
        let limit: Limit = members_of(request);
        check(&limit).map_err(Exception::validation)?;
        let limit = Some(limit).filter(|limit| *limit != Limit::default());
        self.change_policy(&arn, |policy| policy.limit.clone_from(&limit)).await
    }

    pub(crate) async fn put_retention(&self, request: Request) -> Answer {
        let arn = Arn::unqualified(request.text("stateMachineArn"))?.text.to_owned();
        let retention = members_of(request);
        self.change_policy(&arn, |policy| policy.retention = retention).await
    }

    pub(crate) async fn describe_policy(&self, request: &Request) -> Answer {
        let arn = subject_of(request)?;
        self.owner_of(&arn).await?;
        let stored = self.read::<Policy>(&Policy::key(&arn)).await?;
        self.show_policy(&arn, &stored.map(|stored| stored.value).unwrap_or_default())
    }

    async fn change_policy(&self, arn: &str, edit: impl Fn(&mut Policy)) -> Answer {
        self.herd.steps.require(Feature::FourthExecutions, "a limit or a retention").await?;
        for _ in 0..ATTEMPTS_MAX {
            let (mut change, machine) = self.owner_of(arn).await?;
            let stored = self.read::<Policy>(&Policy::key(arn)).await?;
            change.expect(Policy::key(arn), stored.as_ref().map_or(0, |stored| stored.revision));
            let mut policy = stored.map(|stored| stored.value).unwrap_or_default();
            edit(&mut policy);
            write(arn, &policy, &mut change);
            if let Some(machine) = machine {
                change.put(key::machine(arn), &StateMachine { is_limited: policy.limit.is_some(), ..machine });
            }
            if self.commit(change).await? {
                self.herd.policies.spread().await;
                return self.show_policy(arn, &policy);
            }
        }
        Err(Exception::contended())
    }

    /// Adds the deletion of a policy to that of its owner.
    pub(crate) async fn delete_policy(&self, arn: &str, change: &mut Change) -> Result<(), Exception> {
        let stored = self.read::<Policy>(&Policy::key(arn)).await?;
        change.expect(Policy::key(arn), stored.as_ref().map_or(0, |stored| stored.revision));
        if stored.is_some() {
            write(arn, &Policy::default(), change);
        }
        Ok(())
    }

    /// A change on the condition that the owner of a policy stays as it is, and that owner if it is a state machine.
    async fn owner_of(&self, arn: &str) -> Result<(Change, Option<StateMachine>), Exception> {
        if Arn::parse(arn, &[MACHINE, ACTIVITY])?.kind == ACTIVITY {
            return Ok((Change::after(&self.activity(arn).await?), None));
        }
        let machine = self.active_machine(arn).await?;
        Ok((Change::after(&machine), Some(machine.value)))
    }

    fn show_policy(&self, arn: &str, policy: &Policy) -> Answer {
        let Load { waiting, running } = self.herd.admission.load(arn);
        let retention = without_nulls(json!(policy.retention));
        answer(json!({
            "limit": policy.limit.as_ref().map(|limit| without_nulls(json!(limit))),
            "waiting": waiting,
            "running": running,
            "retention": Some(retention).filter(|retention| *retention != json!({})),
        }))
    }
}

fn subject_of(request: &Request) -> Result<String, Exception> {
    let text = request.text("resourceArn");
    if Arn::parse(text, &[MACHINE, ACTIVITY])?.kind == MACHINE {
        Arn::unqualified(text)?;
    }
    Ok(text.to_owned())
}

fn members_of<T: serde::de::DeserializeOwned>(request: Request) -> T {
    let members: Value = request.into_value();
    serde_json::from_value(members).expect("the members have passed the check of their shape")
}

/// Refuses a setting that would have no effect.
fn check(limit: &Limit) -> Result<(), String> {
    let is_by_key = limit.key_concurrency.or(limit.key_rate).is_some();
    if limit.key.is_some() != is_by_key {
        return Err("A key goes together with keyConcurrency or keyRate".to_owned());
    }
    if limit.period_seconds.is_some() && limit.rate.or(limit.key_rate).is_none() {
        return Err("A period goes together with rate or keyRate".to_owned());
    }
    let path = limit.key.as_deref().map(ReferencePath::parse).transpose();
    path.map(drop).map_err(|reason| format!("The key is a path into the input, like $.customer.id: {reason}"))
}

fn write(arn: &str, policy: &Policy, change: &mut Change) {
    match *policy == Policy::default() {
        true => change.delete(Policy::key(arn)),
        false => change.put(Policy::key(arn), policy),
    }
    change.put(POLICIES_CHANGED.to_owned(), &());
}
