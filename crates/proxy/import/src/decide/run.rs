//! Runs the steps of a site once, for the requests that some facts describe.

use std::rc::Rc;

use crate::addresses::Addresses;
use crate::condition::{Case, Condition, PathTest, Shape, Test};
use crate::facts::{Facts, Groups};
use crate::model::{self, Action, Edit, GUARDS, Listener, NEW_PATH, NEW_URI, NOT_IMPLEMENTED, Side, Step, names_group};
use crate::report::{Notes, Verdict};
use crate::source::Origin;
use crate::text::{self, Pairs, quote};

/// How often nginx searches for a location before it answers 500.
const ROUNDS_MAX: usize = 10;
/// The longest rewritten path, as for any template.
const PATH_BYTES_MAX: usize = 8 << 10;
const SAME_PATH: &str = "{path}";
const AFTER_REWRITE: &str = "no route can match a pattern with a path that was rewritten";

/// What becomes of a request.
#[derive(Clone, PartialEq, Default)]
pub(crate) struct Outcome {
    pub(crate) rules: Pairs,
    pub(crate) end: End,
    pub(crate) groups: Groups,
    /// The name of the counter of its `rate_limit`, and where the original asks for it.
    pub(crate) counter: Option<(String, Rc<Origin>)>,
}

#[derive(Clone, Copy, PartialEq, Default)]
pub(crate) enum End {
    Pool(usize),
    Status(u16),
    #[default]
    Open,
}

/// Why the steps do not go on.
pub(super) enum Stop {
    Ask(Test),
    /// The clients have to be divided into those of this set and the others.
    Divide(Rc<Addresses>, Rc<Origin>),
    Done,
    Leave,
    Again,
    Exhausted,
}

/// The answer to a condition.
enum Truth {
    Known(bool),
    /// With the reason, and whether it is about who the client is.
    Unknown(String, bool),
}

pub(super) struct Run<'a> {
    facts: &'a Facts,
    clients: &'a Addresses,
    listener: &'a Listener,
    notes: &'a mut Notes,
    work_left: &'a mut usize,
    outcome: Outcome,
    headers: Vec<(Side, String, Edit, Vec<String>)>,
    replacements: Vec<String>,
    /// Templates of the path and the query that the target gets.
    path: String,
    query: Option<String>,
    is_rewritten: bool,
    is_internal: bool,
}

impl Outcome {
    pub(crate) fn answering(status: u16) -> Self {
        let rules = vec![("answer".to_owned(), model::answer(status, &Pairs::new()))];
        Self { rules, end: End::Status(status), ..Self::default() }
    }

    pub(crate) fn refuses(&self) -> bool {
        matches!(self.end, End::Status(400..))
    }

    /// The values in which `{1}` is a group of the route's pattern.
    pub(crate) fn templates(&mut self) -> impl Iterator<Item = &mut String> {
        let has_variables = |key: &str| text::is_among(key, "rewrite redirect request_headers* response_headers*");
        self.rules.iter_mut().filter(move |(key, _)| has_variables(key)).map(|(_, value)| value)
    }
}

impl<'a> Run<'a> {
    pub(super) fn new(
        facts: &'a Facts,
        clients: &'a Addresses,
        listener: &'a Listener,
        notes: &'a mut Notes,
        work_left: &'a mut usize,
    ) -> Self {
        Self {
            facts,
            clients,
            listener,
            notes,
            work_left,
            outcome: Outcome::default(),
            headers: Vec::new(),
            replacements: Vec::new(),
            path: SAME_PATH.to_owned(),
            query: None,
            is_rewritten: false,
            is_internal: false,
        }
    }

    pub(super) fn finish(mut self, steps: &[Step]) -> Result<Outcome, Stop> {
        match self.each(steps) {
            Err(Stop::Done) => {}
            Ok(()) | Err(Stop::Leave | Stop::Again) => return Ok(Outcome::answering(404)),
            Err(stop) => return Err(stop),
        }
        let (mut outcome, mut rules) = (self.outcome, Pairs::new());
        let is_forwarded = matches!(outcome.end, End::Pool(_));
        if is_forwarded && (self.path != SAME_PATH || self.query.is_some()) {
            let query = self.query.map(|query| format!("?{query}")).unwrap_or_default();
            text::set(&mut rules, "rewrite", &quote(&(self.path + &query)));
        }
        for (side, name, edit, values) in self.headers {
            let value = match edit {
                Edit::Set => quote(&values.join(", ")),
                Edit::Add => format!("{{ add = {} }}", text::one_or_list(&values)),
                Edit::Remove => "false".to_owned(),
            };
            if is_forwarded || side == Side::Response {
                rules.push((side.key(&name), value));
            }
        }
        if is_forwarded && !self.replacements.is_empty() {
            text::set(&mut rules, "replace_in_response", &text::array(&self.replacements));
        }
        outcome.rules.retain(|(key, _)| is_forwarded || key != "compress");
        outcome.rules.append(&mut rules);
        if !outcome.templates().any(|template| names_group(template)) {
            outcome.groups = Groups::None;
        }
        Ok(outcome)
    }

    fn each(&mut self, steps: &[Step]) -> Result<(), Stop> {
        for step in steps {
            if self.applies(step)? {
                self.act(step)?;
            }
        }
        Ok(())
    }

    fn first(&mut self, steps: &[Step]) -> Result<(), Stop> {
        for step in steps {
            if self.applies(step)? {
                return self.act(step);
            }
        }
        Ok(())
    }

    /// A step whose condition cannot be asked is left out, with a note.
    fn applies(&mut self, step: &Step) -> Result<bool, Stop> {
        match self.holds(&step.when, &step.origin)? {
            Truth::Known(holds) => Ok(holds),
            Truth::Unknown(why, is_about_client) => {
                let is_guard = is_about_client || step.action.may_refuse();
                self.notes.add(if is_guard { Verdict::Undecided } else { Verdict::NotSupported }, &step.origin, &why);
                Ok(false)
            }
        }
    }

    fn act(&mut self, step: &Step) -> Result<(), Stop> {
        match &step.action {
            Action::Each(steps) => self.each(steps)?,
            Action::First(steps) => self.first(steps)?,
            Action::Phase(steps) => match self.each(steps) {
                Err(Stop::Leave) => {}
                other => other?,
            },
            Action::Search(steps) => self.search(steps)?,
            Action::Leave => return Err(Stop::Leave),
            Action::Again => return Err(Stop::Again),
            Action::Rule(key, value) => self.rule(step, key, value),
            Action::RateLimit(value, counter) => {
                self.rule(step, "rate_limit", value);
                self.outcome.counter = Some((counter.clone(), step.origin.clone()));
            }
            Action::Header(side, edit, name, value) => {
                let value = self.fill(step, value)?;
                self.header(*side, *edit, name, value);
            }
            Action::Replace(entry) => self.replacements.push(entry.clone()),
            Action::Rewrite(to) => {
                let to = self.fill(step, &to.replace(NEW_URI, NEW_PATH).replace("{uri}", SAME_PATH))?;
                let (path, query) = to.split_once('?').map_or((&*to, None), |(path, query)| (path, Some(query)));
                self.path = path.to_owned();
                self.query = query.filter(|query| *query != "{query}").map(str::to_owned).or(self.query.take());
                (self.is_rewritten, self.is_internal) = (true, true);
            }
            Action::Answer(status, more) => return Err(self.reply(*status, "answer", &model::answer(*status, more))),
            Action::Redirect(status, to) => {
                let to = self.fill(step, to)?.replace("{path}?{query}", "{uri}");
                return Err(self.reply(*status, "redirect", &model::redirect(*status, &to)));
            }
            Action::Forward(pool) => {
                self.outcome.end = End::Pool(*pool);
                return Err(Stop::Done);
            }
        }
        Ok(())
    }

    fn search(&mut self, steps: &[Step]) -> Result<(), Stop> {
        for _ in 0..ROUNDS_MAX {
            self.is_rewritten = false;
            match self.first(steps) {
                Err(Stop::Again) => self.is_internal = true,
                other => return other,
            }
        }
        Err(self.reply(500, "answer", &model::answer(500, &Pairs::new())))
    }

    fn reply(&mut self, status: u16, key: &str, value: &str) -> Stop {
        self.outcome.end = End::Status(status);
        text::set(&mut self.outcome.rules, key, value);
        Stop::Done
    }

    fn rule(&mut self, step: &Step, key: &str, value: &str) {
        if GUARDS.contains(&key) && text::get(&self.outcome.rules, key).is_some_and(|known| known != value) {
            self.notes.add(Verdict::Undecided, &step.origin, &format!("a route can have only one {key}"));
        }
        text::set(&mut self.outcome.rules, key, value);
    }

    fn header(&mut self, side: Side, edit: Edit, name: &str, value: String) {
        let values = if edit == Edit::Remove { Vec::new() } else { vec![value] };
        match self.headers.iter_mut().find(|known| known.0 == side && known.1.eq_ignore_ascii_case(name)) {
            Some((_, _, known, all)) if edit == Edit::Add => {
                *known = if *known == Edit::Add { Edit::Add } else { Edit::Set };
                all.extend(values);
            }
            Some(known) => (known.2, known.3) = (edit, values),
            None => self.headers.push((side, name.to_owned(), edit, values)),
        }
    }

    /// The template in the variables of the route.
    fn fill(&mut self, step: &Step, template: &str) -> Result<String, Stop> {
        let bound = step.groups.as_ref().map_or(Some(template.to_owned()), |groups| self.bind(groups, template));
        let Some(template) = bound.filter(|it| it.matches('{').count() * self.path.len() < PATH_BYTES_MAX) else {
            self.notes.add(Verdict::NotSupported, &step.origin, &format!("{AFTER_REWRITE}; such requests get 501"));
            return Err(self.reply(NOT_IMPLEMENTED, "answer", &model::answer(NOT_IMPLEMENTED, &Pairs::new())));
        };
        let uri = if self.path == SAME_PATH { "{uri}".to_owned() } else { format!("{}?{{query}}", self.path) };
        Ok(template.replace(NEW_PATH, &self.path).replace(NEW_URI, &uri))
    }

    /// Makes the groups of a pattern those of the route, and returns the template in their terms.
    fn bind(&mut self, pattern: &str, template: &str) -> Option<String> {
        *self.work_left = self.work_left.saturating_sub(1_000);
        let test = PathTest::new(Shape::Pattern, pattern, Case::Matters).ok()?;
        let is_in_use = self.headers.iter().flat_map(|header| &header.3).chain(&self.query).any(|it| names_group(it));
        let (groups, path, template) = match (test.shape, self.view()) {
            (Shape::Prefix, Some((head, None))) => return Some(template.replace("{1}", head.get(test.text.len()..)?)),
            (Shape::Prefix, Some((head, Some(_)))) if head.len() >= test.text.len() => {
                return Some(template.replace("{1}", self.path.get(test.text.len()..)?));
            }
            (Shape::Prefix, Some((head, Some(cut)))) => {
                let cut = format!("{cut}{}", test.text.get(head.len()..)?);
                if cut == "/" && !names_group(&template.replace("/{1}", "")) {
                    return Some(template.replace("/{1}", SAME_PATH));
                }
                let path = if self.path == SAME_PATH { self.path.clone() } else { format!("{}{{1}}", test.text) };
                (Groups::After(cut), path, template)
            }
            _ if self.path == SAME_PATH => (Groups::Of(test), self.path.clone(), template),
            _ => return None,
        };
        if is_in_use && groups != self.outcome.groups {
            return None;
        }
        (self.outcome.groups, self.path) = (groups, path);
        Some(template.to_owned())
    }

    /// The new path as a text, perhaps followed by the client's path without a prefix.
    fn view(&self) -> Option<(&str, Option<&str>)> {
        let (head, variable) = self.path.split_at(self.path.find('{').unwrap_or(self.path.len()));
        match (variable, &self.outcome.groups) {
            ("", _) => Some((head, None)),
            (SAME_PATH, _) => Some((head, Some(""))),
            ("{1}", Groups::After(cut)) => Some((head, Some(cut))),
            _ => None,
        }
    }

    fn holds(&mut self, condition: &Condition, origin: &Rc<Origin>) -> Result<Truth, Stop> {
        let cost = match condition {
            Condition::Test(Test::Among(_, list)) => 10 + list.len(),
            Condition::Test(_) => 10 + self.facts.failed.len(),
            Condition::From(set) => 10 * (set.ranges() + self.clients.ranges()),
            _ => 5,
        };
        *self.work_left = self.work_left.checked_sub(cost).ok_or(Stop::Exhausted)?;
        Ok(Truth::Known(match condition {
            Condition::All(parts) => return self.unless_any_is(false, parts, origin),
            Condition::Any(parts) => return self.unless_any_is(true, parts, origin),
            Condition::Not(inner) => match self.holds(inner, origin)? {
                Truth::Known(holds) => !holds,
                unknown @ Truth::Unknown(..) => return Ok(unknown),
            },
            Condition::Test(Test::Path(test)) if self.path != SAME_PATH => return self.passes_after_rewrite(test),
            Condition::Test(test) => return self.passes(test),
            Condition::From(set) if self.clients.without(set).is_empty() => true,
            Condition::From(set) if self.clients.without(set) == *self.clients => false,
            Condition::From(set) => return Err(Stop::Divide(set.clone(), origin.clone())),
            Condition::Tls => self.listener.tls.is_some(),
            Condition::Port(port) => self.listener.address.map_or(443, |address| address.port) == *port,
            Condition::Rewritten => self.is_rewritten,
            Condition::Internal => self.is_internal,
            Condition::Unknown(why) => return Ok(Truth::Unknown(why.clone(), false)),
            Condition::UnknownClient(why) => return Ok(Truth::Unknown(why.clone(), true)),
        }))
    }

    /// One part with the `deciding` answer decides, so nothing has to be asked about the others.
    fn unless_any_is(&mut self, deciding: bool, parts: &[Condition], origin: &Rc<Origin>) -> Result<Truth, Stop> {
        let mut open = Ok(Truth::Known(!deciding));
        for part in parts {
            match self.holds(part, origin) {
                Ok(Truth::Known(holds)) if holds == deciding => return Ok(Truth::Known(holds)),
                Err(Stop::Exhausted) => return Err(Stop::Exhausted),
                Ok(Truth::Known(_)) => {}
                other if !matches!(open, Err(_) | Ok(Truth::Unknown(_, true))) => open = other,
                _ => {}
            }
        }
        open
    }

    fn passes(&self, test: &Test) -> Result<Truth, Stop> {
        if let Test::Field(_, name, _) = test
            && self.headers.iter().any(|known| known.0 == Side::Request && known.1.eq_ignore_ascii_case(name))
        {
            return Ok(Truth::Unknown(format!("routes see {name} before it is changed"), false));
        }
        if let Some(passes) = self.facts.decide(test) {
            return Ok(Truth::Known(passes));
        }
        let passed = Facts { passed: self.facts.passed.clone(), ..Facts::default() };
        if passed.with(test).conditions(&Groups::None, true).is_some() {
            return Err(Stop::Ask(test.clone()));
        }
        // Below `/api/`, a route can have `path` beside a pattern. That leaves only paths like `/apis`.
        if let (Test::Path(_), [prefix]) = (test, &passed.narrowest()[..])
            && (prefix.shape, prefix.case) == (Shape::Prefix, Case::Matters)
            && !prefix.text.ends_with('/')
        {
            let exact = Test::Path(PathTest::plain(Shape::Exact, &prefix.text, Case::Matters));
            let below = Test::Path(PathTest::plain(Shape::Prefix, &format!("{}/", prefix.text), Case::Matters));
            if let Some(test) = [exact, below].into_iter().find(|test| self.facts.decide(test).is_none()) {
                return Err(Stop::Ask(test));
            }
        }
        let why =
            "it is left out where an earlier condition on the same path or header holds, since a route has only one";
        Ok(Truth::Unknown(why.to_owned(), false))
    }

    fn passes_after_rewrite(&self, test: &PathTest) -> Result<Truth, Stop> {
        let head = self.path.split('{').next().unwrap_or_default();
        let known = PathTest::plain(Shape::Prefix, head, Case::Matters);
        match self.view() {
            Some((path, None)) => Ok(Truth::Known(test.matches(path))),
            _ if known.implies(test) => Ok(Truth::Known(true)),
            _ if known.excludes(test) => Ok(Truth::Known(false)),
            Some((_, Some(cut))) if matches!(test.shape, Shape::Exact | Shape::Prefix) => {
                let rest = test.text.get(head.len()..).unwrap_or_default();
                let passes = |rest: &str| {
                    self.passes(&Test::Path(PathTest::plain(test.shape, &format!("{cut}{rest}"), test.case)))
                };
                if !(head.is_empty() || head.ends_with('/')) {
                    return passes(rest);
                }
                // The proxy joins the parts with exactly one slash. So without `/api`, both `/api/a` and `/apia` become `/a`.
                let rest = rest.trim_start_matches('/');
                match passes(rest)? {
                    Truth::Known(false) if !cut.ends_with('/') => passes(&format!("/{rest}")),
                    truth => Ok(truth),
                }
            }
            Some(_) if test.shape == Shape::Suffix && !test.text.contains('/') => {
                self.passes(&Test::Path(test.clone()))
            }
            _ => Ok(Truth::Unknown(AFTER_REWRITE.to_owned(), false)),
        }
    }
}
