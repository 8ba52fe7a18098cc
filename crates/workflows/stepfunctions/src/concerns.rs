//! Lists the executions that are parked, or those that are stuck. These lists also have the children of map runs and express
//! executions, which the list of a state machine leaves out.

use std::cmp::Reverse;

use quorate_herd::{Concern, Concerned};
use quorate_states_language::time::Millis;
use serde_json::{Value, json};

use crate::arn::Arn;
use crate::exception::Exception;
use crate::executions::item;
use crate::page::Page;
use crate::shape::Request;
use crate::wire::answer;
use crate::{Answer, Api, search};

impl Api {
    pub(crate) async fn list_concerned(&self, request: &Request, concern: Concern) -> Answer {
        let machine = request.optional("stateMachineArn").map(Arn::unqualified).transpose()?.map(|arn| arn.machine());
        let list = if concern == Concern::Parked { "parked" } else { "stuck" };
        let page = Page::new(request, &json!([list, machine]).to_string())?;
        let after = page.position.as_deref().map(read_place).transpose()?;
        let filter = search::filter(request)?;
        let is_wanted = |one: &Concerned| {
            let is_of_machine =
                |machine: &String| Arn::execution(&one.summary.arn).is_ok_and(|arn| arn.machine() == *machine);
            machine.as_ref().is_none_or(is_of_machine)
                && filter.accepts(&one.summary)
                && after.is_none_or(|after| place(one) > after)
        };
        let mut all = self.herd.monitor.concerned(concern, is_wanted).await?;
        if let Some(machine) = machine.as_ref().filter(|_| all.is_empty() && after.is_none()) {
            self.machine(machine).await?; // a mistyped name must not look like good news
        }
        all.sort_by(|one, other| place(one).cmp(&place(other)));
        let token = page.cut(&mut all, |last| format!("{} {}", last.summary.started, last.summary.arn));
        let items: Value = all.iter().map(|one| item(&one.summary, None, Some((concern, &one.reason)))).collect();
        answer(json!({"executions": items, "nextToken": token}))
    }
}

/// Newest first.
fn place(one: &Concerned) -> (Reverse<Millis>, &str) {
    (Reverse(one.summary.started), &one.summary.arn)
}

fn read_place(position: &str) -> Result<(Reverse<Millis>, &str), Exception> {
    let (started, arn) = position.split_once(' ').ok_or_else(Exception::invalid_token)?;
    Ok((Reverse(started.parse().map_err(|_| Exception::invalid_token())?), arn))
}
