//! Aliases: names that send each new execution to one of two versions, by weight.

use serde_json::{Value, json};

use crate::arn::Arn;
use crate::catalog::{ATTEMPTS_MAX, Alias, Change, Route, StateMachine, Stored, Version, key};
use crate::exception::Exception;
use crate::page::Page;
use crate::shape::Request;
use crate::wire::{answer, date, empty};
use crate::{Answer, Api};

/// The aliases of one machine.
const ALIASES_MAX: usize = 100;

impl Api {
    pub(crate) async fn create_alias(&self, request: &Request) -> Answer {
        let (machine_arn, name) = (first_route(request)?.machine(), request.text("name"));
        let weights = weights(request, &machine_arn)?;
        let created =
            |at| answer(json!({"stateMachineAliasArn": format!("{machine_arn}:{name}"), "creationDate": date(at)}));
        for _ in 0..ATTEMPTS_MAX {
            let mut machine = self.owner(&machine_arn).await?;
            let (routes, description) = (self.routes(&machine_arn, &weights).await?, request.owned("description"));
            let aliases = self.aliases(&machine_arn).await?;
            match aliases.iter().find(|alias| alias.name() == name).map(|alias| &alias.value) {
                Some(alias) if alias.routes == routes && alias.description == description => {
                    return created(alias.created);
                }
                Some(_) => {
                    return Err(Exception::conflict(
                        "Failed to create alias because an alias with the same name and a different routing configuration already exists.",
                    ));
                }
                None if aliases.len() >= ALIASES_MAX => return Err(Exception::quota("aliases", ALIASES_MAX)),
                None => {}
            }
            let (mut change, now) = (Change::default(), self.herd.time.now());
            machine.value.last_alias += 1;
            let alias = Alias { number: machine.value.last_alias, created: now, updated: now, description, routes };
            change.put(key::alias(&machine_arn, name), &alias);
            if self.commit_to(&machine, change).await? {
                return created(now);
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn update_alias(&self, request: &Request) -> Answer {
        let (machine_arn, name) = named(request)?;
        let weights = request.get("routingConfiguration").map(|_| weights(request, &machine_arn)).transpose()?;
        if weights.is_none() && request.get("description").is_none() {
            let message = "Either the description or the routing configuration must be specified";
            return Err(Exception::validation(message).with("reason", "MISSING_REQUIRED_PARAMETER"));
        }
        for _ in 0..ATTEMPTS_MAX {
            let machine = self.owner(&machine_arn).await?;
            let current = self.read::<Alias>(&key::alias(&machine_arn, name)).await?.ok_or_else(not_found)?;
            let mut alias = current.value.clone();
            alias.description = request.owned("description").or(alias.description);
            if let Some(weights) = &weights {
                alias.routes = self.routes(&machine_arn, weights).await?;
            }
            if alias != current.value {
                alias.updated = self.herd.time.now();
            }
            let mut change = Change::default();
            change.put(current.key, &alias);
            if self.commit_to(&machine, change).await? {
                return answer(json!({"updateDate": date(alias.updated)}));
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn delete_alias(&self, request: &Request) -> Answer {
        let (machine_arn, name) = named(request)?;
        for _ in 0..ATTEMPTS_MAX {
            let Some(machine) = self.find_machine(&machine_arn).await? else { return empty() };
            let mut change = Change::default();
            change.delete(key::alias(&machine_arn, name));
            if self.commit_to(&machine, change).await? {
                return empty();
            }
        }
        Err(Exception::contended())
    }

    pub(crate) async fn describe_alias(&self, request: &Request) -> Answer {
        let (machine_arn, name) = named(request)?;
        let alias = self.read::<Alias>(&key::alias(&machine_arn, name)).await?.ok_or_else(not_found)?.value;
        let route = |route: &Route| json!({"stateMachineVersionArn": format!("{machine_arn}:{}", route.version), "weight": route.percent});
        answer(json!({
            "stateMachineAliasArn": request.text("stateMachineAliasArn"),
            "name": name,
            "description": alias.description,
            "routingConfiguration": alias.routes.iter().map(route).collect::<Value>(),
            "creationDate": date(alias.created),
            "updateDate": date(alias.updated),
        }))
    }

    /// With the ARN of a version, lists the aliases that route to it.
    pub(crate) async fn list_aliases(&self, request: &Request) -> Answer {
        let arn = Arn::qualified(request.text("stateMachineArn"))?;
        if arn.alias().is_some() {
            return Err(Exception::validation(format!(
                "Expected the ARN of a state machine or of a version: '{}'",
                arn.text
            )));
        }
        let (machine_arn, page) = (arn.machine(), Page::new(request, &key::alias(arn.text, ""))?);
        self.active_machine(&machine_arn).await?;
        let (mut aliases, after) = (self.aliases(&machine_arn).await?, page.number()?);
        aliases.retain(|Stored { value: alias, .. }| {
            Some(alias.number) > after
                && arn.version().is_none_or(|number| alias.routes.iter().any(|route| route.version == number))
        });
        let token = page.cut(&mut aliases, |last| last.value.number.to_string());
        let items = aliases.iter().map(|alias| {
            json!({"stateMachineAliasArn": format!("{machine_arn}:{}", alias.name()), "creationDate": date(alias.value.created)})
        });
        answer(json!({"stateMachineAliases": items.collect::<Value>(), "nextToken": token}))
    }

    /// All aliases of a machine, the oldest first.
    pub(crate) async fn aliases(&self, machine_arn: &str) -> Result<Vec<Stored<Alias>>, Exception> {
        let mut aliases = self.read_many::<Alias>(&key::alias(machine_arn, ""), None, ALIASES_MAX).await?;
        aliases.sort_by_key(|alias| alias.value.number);
        Ok(aliases)
    }

    /// The machine of an alias that is to be written.
    async fn owner(&self, machine_arn: &str) -> Result<Stored<StateMachine>, Exception> {
        let machine = self.find_machine(machine_arn).await?.ok_or_else(not_found)?;
        if machine.value.is_deleting { Err(Exception::deleting(machine_arn)) } else { Ok(machine) }
    }

    async fn routes(&self, machine_arn: &str, weights: &[(u32, u64)]) -> Result<Vec<Route>, Exception> {
        let mut routes = Vec::new();
        for &(version, percent) in weights {
            let source =
                self.read::<Version>(&key::version(machine_arn, version)).await?.ok_or_else(not_found)?.value.source;
            routes.push(Route { version, source, percent });
        }
        Ok(routes)
    }
}

impl Alias {
    /// The route that a random number selects.
    pub fn choose(self, random: u64) -> Option<Route> {
        let mut sum = 0;
        self.routes.into_iter().find(|route| {
            sum += route.percent;
            random % 100 < sum
        })
    }
}

/// The first version of a request's routing configuration, which says whose alias it is.
pub fn first_route(request: &Request) -> Result<Arn<'_>, Exception> {
    Arn::qualified(version_arns(request).first().copied().unwrap_or_default())
}

fn version_arns(request: &Request) -> Vec<&str> {
    request.list("routingConfiguration").iter().filter_map(|route| route["stateMachineVersionArn"].as_str()).collect()
}

/// The numbers and weights of the versions in a request's routing configuration.
fn weights(request: &Request, machine_arn: &str) -> Result<Vec<(u32, u64)>, Exception> {
    let invalid = |rule: &str, received: String| {
        Err(Exception::validation(format!("{rule}. Received: [{received}]"))
            .with("reason", "INVALID_ROUTING_CONFIGURATION"))
    };
    let texts = version_arns(request);
    let arns = texts.iter().map(|text| Arn::qualified(text)).collect::<Result<Vec<_>, _>>()?;
    let Some(numbers) = arns.iter().map(Arn::version).collect::<Option<Vec<_>>>() else {
        return invalid("Routing configuration must contain state machine version ARNs", texts.join(", "));
    };
    if arns.iter().any(|arn| arn.machine() != machine_arn) {
        return invalid("Routing configuration must contain versions of the alias's state machine", texts.join(", "));
    }
    if matches!(numbers[..], [one, other] if one == other) {
        return invalid("Routing configuration must contain distinct state machine version ARNs", texts.join(", "));
    }
    let percents: Vec<u64> =
        request.list("routingConfiguration").iter().filter_map(|route| route["weight"].as_u64()).collect();
    if percents.iter().sum::<u64>() != 100 {
        let received = percents.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        return invalid("Sum of routing configuration weights must equal 100", received);
    }
    Ok(numbers.into_iter().zip(percents).collect())
}

/// The machine's ARN and the name of the alias that a request is about.
fn named(request: &Request) -> Result<(String, &str), Exception> {
    let arn = Arn::qualified(request.text("stateMachineAliasArn"))?;
    let name = arn
        .alias()
        .ok_or_else(|| Exception::validation(format!("Expected the ARN of a state machine alias: '{}'", arn.text)))?;
    Ok((arn.machine(), name))
}

fn not_found() -> Exception {
    Exception::client("ResourceNotFound", "Request references a resource that does not exist.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_gets_exactly_its_share() {
        for percent in [0, 1, 30, 100] {
            let routes = [(1, percent), (2, 100 - percent)].map(|(version, percent)| Route {
                version,
                source: String::new(),
                percent,
            });
            let alias = Alias { number: 1, created: 0, updated: 0, description: None, routes: routes.to_vec() };
            let chosen: Vec<u32> =
                (0..100).filter_map(|random| alias.clone().choose(random)).map(|route| route.version).collect();
            assert_eq!((chosen.len(), chosen.iter().filter(|version| **version == 1).count() as u64), (100, percent));
        }
    }
}
