//! Amazon resource names, and the names within them.
//!
//! | resource | what follows `arn:aws:states:REGION:ACCOUNT:` |
//! |---|---|
//! | activity | `activity:NAME` |
//! | state machine, version, alias | `stateMachine:NAME`, `stateMachine:NAME:1`, `stateMachine:NAME:ALIAS` |
//! | distributed Map state | `stateMachine:NAME/LABEL` |
//! | execution | `execution:NAME:EXECUTION`, `express:NAME:EXECUTION:ID`; with `NAME/LABEL` for the child of a map run |
//! | map run | `mapRun:NAME/LABEL:ID` |
//!
//! Permissions are given by `NAME`, and the catalog's keys are made of ARNs. Both rely on this: a name has neither `:` nor `/`.

use crate::Caller;
use crate::exception::Exception;
use crate::shape::Request;

/// The account of new resources, unless the sender has another.
pub const DEFAULT_ACCOUNT: &str = "000000000000";

/// The length of a region.
const REGION_CHARS_MAX: usize = 32;

pub const ACTIVITY: &str = "activity";
pub const EXECUTION: &str = "execution";
pub const EXPRESS: &str = "express";
pub const MACHINE: &str = "stateMachine";
pub const MAP_RUN: &str = "mapRun";

/// The parts of an ARN.
#[derive(Clone, Copy, Debug)]
pub struct Arn<'a> {
    /// All of it.
    pub text: &'a str,
    /// Up to the account, with the colon after it.
    pub home: &'a str,
    pub kind: &'a str,
    /// Of the state machine or activity.
    pub name: &'a str,
    pub label: Option<&'a str>,
    /// What follows the name: a version, an alias, or what identifies an execution or a map run.
    pub qualifier: Option<&'a str>,
}

impl<'a> Arn<'a> {
    /// Parses the ARN of a resource of one of these kinds.
    pub fn parse(text: &'a str, kinds: &[&str]) -> Result<Self, Exception> {
        let [_, _, service, _, _, resource] = fields(text)?;
        if service != "states" {
            return Err(invalid("Service not valid in this context", service));
        }
        let (kind, rest) = resource.split_once(':').unwrap_or((resource, ""));
        if !kinds.contains(&kind) {
            return Err(invalid("Resource type not valid in this context", kind));
        }
        let (name, qualifier) = split(rest, ':');
        let (name, label) = split(name, '/');
        let is_complete = match kind {
            ACTIVITY => qualifier.is_none() && label.is_none(),
            MACHINE => qualifier.is_none_or(|qualifier| label.is_none() && is_name(qualifier)),
            _ => qualifier.is_some_and(|qualifier| !qualifier.is_empty()),
        };
        if !is_complete || !is_name(name) {
            return Err(invalid("Invalid resource", text));
        }
        Ok(Self { text, home: &text[..text.len() - resource.len()], kind, name, label, qualifier })
    }

    /// Parses the ARN of a state machine, a version or an alias.
    pub fn qualified(text: &'a str) -> Result<Self, Exception> {
        let arn = Self::parse(text, &[MACHINE])?;
        if arn.label.is_some() {
            let message = "This operation does not support the ARN of a distributed Map state";
            return Err(Exception::validation(message).with("reason", "API_DOES_NOT_SUPPORT_LABELED_ARNS"));
        }
        Ok(arn)
    }

    /// Parses the ARN of a state machine itself.
    pub fn unqualified(text: &'a str) -> Result<Self, Exception> {
        let arn = Self::qualified(text)?;
        match arn.qualifier {
            None => Ok(arn),
            Some(_) => Err(Exception::validation(format!(
                "Expected the ARN of a state machine, without version or alias: '{text}'"
            ))),
        }
    }

    /// Parses the ARN of an execution that can be looked at. Of express executions, only the children of a map run can.
    pub fn execution(text: &'a str) -> Result<Self, Exception> {
        match Self::parse(text, &[EXECUTION, EXPRESS])? {
            Self { kind: EXPRESS, label: None, .. } => Self::parse(text, &[EXECUTION]),
            arn => Ok(arn),
        }
    }

    /// The ARN of the state machine that the resource belongs to.
    pub fn machine(&self) -> String {
        [self.home, MACHINE, ":", self.name].concat()
    }

    /// The number of the version, if this is the ARN of one.
    pub fn version(&self) -> Option<u32> {
        self.qualifier.filter(|digits| !digits.starts_with(['0', '+']))?.parse().ok()
    }

    /// The name of the alias, if this is the ARN of one.
    pub fn alias(&self) -> Option<&'a str> {
        self.qualifier.filter(|_| self.version().is_none())
    }
}

/// The beginning of the ARNs of this kind in the sender's region and account.
pub fn prefix(caller: &dyn Caller, kind: &str) -> Result<String, Exception> {
    let (region, account) = (caller.region(), caller.account());
    if !(1..=REGION_CHARS_MAX).contains(&region.len())
        || !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    {
        return Err(Exception::validation(format!("A region has 1 to {REGION_CHARS_MAX} letters, digits and hyphens")));
    }
    Ok(format!("arn:aws:states:{region}:{account}:{kind}:"))
}

/// The beginning of the ARNs that a list has: those of the sender's region and account, unless the request asks for all.
pub fn listed_prefix(request: &Request, caller: &dyn Caller, kind: &str) -> Result<String, Exception> {
    if request.is_true("allRegions") { Ok(String::new()) } else { prefix(caller, kind) }
}

/// Checks the name of a new state machine, activity or execution.
pub fn check_name(name: &str) -> Result<(), Exception> {
    if is_name(name) { Ok(()) } else { Err(Exception::client("InvalidName", format!("Invalid Name: '{name}'"))) }
}

/// Checks the ARN of a role, which is kept but gives no rights.
pub fn check_role(text: &str) -> Result<(), Exception> {
    fields(text).map(drop)
}

fn is_name(name: &str) -> bool {
    let is_refused = |c: char| {
        c.is_whitespace() || c.is_control() || "<>{}[]?*\"#%\\^|~`$&,;:/\u{fffe}\u{ffff}\u{10ffff}".contains(c)
    };
    !name.is_empty() && !name.contains(is_refused)
}

fn fields(text: &str) -> Result<[&str; 6], Exception> {
    if !text.starts_with("arn:") {
        return Err(invalid("Invalid ARN prefix", text));
    }
    let mut parts = text.splitn(6, ':');
    let fields = std::array::from_fn(|_| parts.next().unwrap_or_default());
    if fields[5].is_empty() { Err(invalid("Invalid ARN format", text)) } else { Ok(fields) }
}

fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(first, rest)| (first, Some(rest)))
}

fn invalid(problem: &str, part: &str) -> Exception {
    Exception::client("InvalidArn", format!("Invalid Arn: '{problem}: {part}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_arn_of_a_machine_has_its_name() {
        for resource in [
            "stateMachine:a",
            "stateMachine:a:1",
            "stateMachine:a/b",
            "execution:a/b:c",
            "express:a:b:c",
            "mapRun:a/b:c",
        ] {
            let text = format!("arn:aws:states:r:0:{resource}");
            let arn = Arn::parse(&text, &[MACHINE, EXECUTION, EXPRESS, MAP_RUN]).expect("it is valid");
            assert_eq!((arn.name, arn.machine().as_str()), ("a", "arn:aws:states:r:0:stateMachine:a"));
        }
    }

    #[test]
    fn an_incomplete_arn_is_refused() {
        for resource in [
            "",
            "stateMachine",
            "stateMachine:",
            "stateMachine:a:",
            "stateMachine:a:1:2",
            "execution:a",
            "activity:a/b",
        ] {
            assert!(
                Arn::parse(&format!("arn:aws:states:r:0:{resource}"), &[MACHINE, EXECUTION, ACTIVITY]).is_err(),
                "{resource}"
            );
        }
    }
}
