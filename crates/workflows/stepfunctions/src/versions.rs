//! Versions: numbered revisions of a machine that never change. A revision has at most one, so publishing twice publishes once.

use quorate_states_language::time::Millis;
use serde_json::{Value, json};

use crate::arn::Arn;
use crate::catalog::{ATTEMPTS_MAX, Change, StateMachine, Stored, Version, key};
use crate::exception::Exception;
use crate::page::Page;
use crate::shape::Request;
use crate::wire::{answer, date, empty};
use crate::{Answer, Api};

/// The versions of one machine.
const VERSIONS_MAX: usize = 1000;

impl Api {
    pub(crate) async fn publish_version(&self, request: &Request) -> Answer {
        let arn = Arn::unqualified(request.text("stateMachineArn"))?.text;
        for _ in 0..ATTEMPTS_MAX {
            let mut machine = self.active_machine(arn).await?;
            if let Some(expected) = request.optional("revisionId") {
                let Some(source) = self.read_source(&machine.value.source).await? else { continue };
                let current = source.settings.revision_id.as_deref().unwrap_or("INITIAL");
                if expected != current {
                    return Err(Exception::conflict(format!(
                        "Failed to publish the State Machine version for revision {expected}. The current State Machine revision is {current}."
                    )));
                }
            }
            let version = match machine.value.published {
                Some(number) => self.read(&key::version(arn, number)).await?.map(|stored| stored.value),
                None => {
                    let mut change = Change::default();
                    let version = publish(
                        arn,
                        &mut machine.value,
                        request.owned("description"),
                        self.herd.time.now(),
                        &mut change,
                    )?;
                    self.commit_to(&machine, change).await?.then_some(version)
                }
            };
            if let Some(version) = version {
                return answer(item(arn, &version));
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn delete_version(&self, request: &Request) -> Answer {
        let arn = Arn::qualified(request.text("stateMachineVersionArn"))?;
        let Some(number) = arn.version() else {
            return Err(Exception::validation(format!("Expected the ARN of a state machine version: '{}'", arn.text)));
        };
        let machine_arn = arn.machine();
        for _ in 0..ATTEMPTS_MAX {
            let Some(mut machine) = self.find_machine(&machine_arn).await? else {
                return empty();
            };
            let Some(version) = self.read::<Version>(&key::version(&machine_arn, number)).await? else {
                return empty();
            };
            let aliases = self.aliases(&machine_arn).await?;
            let users = aliases.iter().filter(|alias| alias.value.routes.iter().any(|route| route.version == number));
            let names = users.map(Stored::name).collect::<Vec<_>>().join(", ");
            if !names.is_empty() {
                return Err(Exception::conflict(format!(
                    "Version to be deleted must not be referenced by an alias. Current list of aliases referencing this version: [{names}]"
                )));
            }
            let mut change = Change::default();
            remove(&mut machine.value, version, &mut change);
            if self.commit_to(&machine, change).await? {
                return empty();
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn list_versions(&self, request: &Request) -> Answer {
        let arn = Arn::unqualified(request.text("stateMachineArn"))?.text;
        let prefix = key::versions(arn);
        let (versions, token) = self.read_page(&prefix, &Page::new(request, &prefix)?).await?;
        let items: Value = versions.iter().map(|version| item(arn, &version.value)).collect();
        answer(json!({"stateMachineVersions": items, "nextToken": token}))
    }
}

/// Makes the machine's current source, which has no version, the next version.
pub fn publish(
    arn: &str,
    machine: &mut StateMachine,
    description: Option<String>,
    now: Millis,
    change: &mut Change,
) -> Result<Version, Exception> {
    let number = machine.last_version.checked_add(1).filter(|_| machine.version_count < VERSIONS_MAX);
    let number = number.ok_or_else(|| Exception::quota("versions", VERSIONS_MAX))?;
    machine.last_version = number;
    machine.published = Some(number);
    machine.version_count += 1;
    let version = Version { number, created: now, source: machine.source.clone(), description };
    change.put(key::version(arn, number), &version);
    Ok(version)
}

/// Deletes a version, and its source unless the machine still has it.
pub fn remove(machine: &mut StateMachine, version: Stored<Version>, change: &mut Change) {
    if version.value.source == machine.source {
        machine.published = None;
    } else {
        change.delete(key::source(&version.value.source));
    }
    // The count is out of date if the version is newer than the machine that was read, but then the change does not commit.
    machine.version_count = machine.version_count.saturating_sub(1);
    change.delete(version.key);
}

fn item(machine_arn: &str, version: &Version) -> Value {
    json!({"stateMachineVersionArn": format!("{machine_arn}:{}", version.number), "creationDate": date(version.created)})
}
