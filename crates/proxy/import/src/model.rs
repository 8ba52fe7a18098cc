//! What the readers make of a configuration: sites that run steps for each request, and pools of targets.
//!
//! The texts of actions are templates of the proxy. Beyond its variables, they have [`NEW_PATH`] and [`NEW_URI`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use quorate_service_catalog::rules::is_hop_by_hop;
use quorate_service_catalog::{File, ListenAddress};

use crate::condition::{Case, Condition, Shape};
use crate::report::Notes;
use crate::source::{Directive, Origin};
use crate::text::{self, Pairs, escape, quote};

/// The path as the steps so far have rewritten it.
pub(crate) const NEW_PATH: &str = "{new_path}";
/// That path with the query.
pub(crate) const NEW_URI: &str = "{new_uri}";
/// The rules that keep somebody out, in the order in which the proxy applies them.
pub(crate) const GUARDS: [&str; 5] = ["deny", "allow", "rate_limit", "basic_auth", "forward_auth"];
/// What a request gets whose treatment is not translated, so that it reaches no target that it was not meant for.
pub(crate) const NOT_IMPLEMENTED: u16 = 501;
/// The most steps of one import. Inheritance and variables multiply directives.
const STEPS_MAX: usize = 500_000;
/// Leaves room for a number in a DNS label.
const NAME_LENGTH_MAX: usize = 50;

#[derive(Default)]
pub(crate) struct Model {
    pub(crate) sites: Vec<Site>,
    pub(crate) pools: Vec<Pool>,
    /// The section `[proxy]`.
    pub(crate) settings: Pairs,
    /// The directory of the CA that the original names.
    pub(crate) authority: Option<String>,
    pub(crate) notes: Notes,
    checked: BTreeMap<String, Result<(), String>>,
    steps: usize,
}

/// A `server`, a `frontend` or a site block.
#[derive(Clone, Default)]
pub(crate) struct Site {
    pub(crate) name: String,
    pub(crate) origin: Rc<Origin>,
    /// `tcp` or `udp`, or none for HTTP.
    pub(crate) transport: Option<&'static str>,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) settings: Pairs,
    pub(crate) steps: Vec<Step>,
    pub(crate) undecided: BTreeSet<String>,
}

#[derive(Clone, PartialEq)]
pub(crate) struct Listener {
    /// Without one, the site has the proxy's ports of HTTPS and HTTP.
    pub(crate) address: Option<ListenAddress>,
    /// Without any, the site gets all names that no other has.
    pub(crate) hosts: Vec<String>,
    /// The keys of `tls`.
    pub(crate) tls: Option<Pairs>,
    pub(crate) has_proxy_header: bool,
}

/// Targets, with the settings of a service that concern them.
#[derive(Clone, Default)]
pub(crate) struct Pool {
    pub(crate) name: String,
    pub(crate) targets: Vec<Pairs>,
    pub(crate) settings: Pairs,
    /// Whether a rule names it, so that it needs a service of its own.
    pub(crate) is_asked: bool,
}

#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) when: Condition,
    pub(crate) action: Action,
    pub(crate) origin: Rc<Origin>,
    /// The pattern on the path whose groups the action names.
    pub(crate) groups: Option<String>,
}

#[derive(Clone)]
pub(crate) enum Action {
    /// Runs each step whose condition holds.
    Each(Rc<[Step]>),
    /// Runs only the first of them.
    First(Rc<[Step]>),
    /// Like `Each`, until one of them is `Leave`.
    Phase(Rc<[Step]>),
    Leave,
    /// Like `First`, and begins anew after `Again`.
    Search(Rc<[Step]>),
    Again,
    /// A key of `rules`, with its value.
    Rule(String, String),
    /// The value of `rate_limit`, and the name of the counter in the original.
    RateLimit(String, String),
    Header(Side, Edit, String, String),
    /// An entry of `replace_in_response`.
    Replace(String),
    Rewrite(String),
    /// The status, and further keys of `answer`.
    Answer(u16, Pairs),
    Redirect(u16, String),
    /// To the pool at this place.
    Forward(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Request,
    Response,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Edit {
    Set,
    Add,
    Remove,
}

impl Side {
    pub(crate) fn key(self, header: &str) -> String {
        format!("{}_headers.{}", if self == Self::Request { "request" } else { "response" }, text::key(header))
    }
}

impl Action {
    pub(crate) fn status(status: u16) -> Self {
        Self::Answer(status, Pairs::new())
    }

    pub(crate) fn rule(key: &str, value: &str) -> Self {
        Self::Rule(key.to_owned(), value.to_owned())
    }

    pub(crate) fn nothing() -> Self {
        Self::Each(Rc::new([]))
    }

    /// Whether it may keep a request from the targets. A redirect may lead to a login.
    pub(crate) fn may_refuse(&self) -> bool {
        match self {
            Self::Each(steps) | Self::First(steps) | Self::Phase(steps) | Self::Search(steps) => {
                steps.iter().any(|step| step.action.may_refuse())
            }
            Self::Rule(key, _) => GUARDS.contains(&&**key),
            Self::RateLimit(..) | Self::Redirect(..) | Self::Answer(..) | Self::Again => true,
            Self::Header(Side::Request, edit, ..) => *edit == Edit::Remove,
            Self::Header(..) | Self::Leave | Self::Replace(_) | Self::Rewrite(_) | Self::Forward(_) => false,
        }
    }
}

impl Step {
    pub(crate) fn new(directive: &Directive, action: Action) -> Self {
        Self { when: Condition::always(), action, origin: directive.take().origin.clone(), groups: None }
    }

    pub(crate) fn each(directive: &Directive, steps: Vec<Self>) -> Self {
        Self::new(directive, Action::Each(steps.into()))
    }

    pub(crate) fn first(directive: &Directive, steps: Vec<Self>) -> Self {
        Self::new(directive, Action::First(steps.into()))
    }

    pub(crate) fn when(self, when: Condition) -> Self {
        Self { when: when.and(self.when), ..self }
    }
}

impl Model {
    /// The step for an action. If the proxy would refuse the action, the directive gets a note, and a safe action stands in.
    pub(crate) fn step(&mut self, directive: &Directive, action: Action, groups: Option<&str>) -> Step {
        self.steps += 1;
        let (key, value) = match &action {
            Action::Rule(key, value) => (key.clone(), value.clone()),
            Action::RateLimit(value, _) => ("rate_limit".to_owned(), value.clone()),
            Action::Header(side, Edit::Remove, name, _) => (side.key(name), "false".to_owned()),
            Action::Header(side, _, name, value) => (side.key(name), quote(value)),
            Action::Replace(entry) => ("replace_in_response".to_owned(), format!("[{entry}]")),
            Action::Rewrite(path) => ("rewrite".to_owned(), quote(path)),
            Action::Answer(status, more) => ("answer".to_owned(), answer(*status, more)),
            Action::Redirect(status, to) => ("redirect".to_owned(), redirect(*status, to)),
            _ => return Step::new(directive, action),
        };
        let groups = groups.filter(|_| names_group(&value));
        let pattern = groups.map(|groups| format!("pattern = {}\n", quote(groups))).unwrap_or_default();
        let value = value.replace(NEW_PATH, "{path}").replace(NEW_URI, "{uri}");
        match self.check(&format!("[[services.a.routes]]\n{pattern}rules.{key} = {value}")) {
            Ok(()) => Step { groups: groups.map(str::to_owned), ..Step::new(directive, action) },
            Err(why) => self.instead(directive, &action, &why),
        }
    }

    /// What stands in for an action that cannot be translated.
    pub(crate) fn instead(&mut self, directive: &Directive, action: &Action, why: &str) -> Step {
        let (stand_in, effect) = match action {
            Action::Rule(..) | Action::RateLimit(..) if action.may_refuse() => {
                self.notes.undecided(directive, why);
                return Step::new(directive, Action::status(403));
            }
            // Otherwise a client could write a header that the target trusts.
            Action::Header(Side::Request, Edit::Set, name, _) if is_removable(name) => {
                (Action::Header(Side::Request, Edit::Remove, name.clone(), String::new()), "; the header is removed")
            }
            Action::Answer(status @ 200..600, _) => (Action::status(*status), "; the answer has no body"),
            Action::Rewrite(_) | Action::Answer(..) | Action::Redirect(..) | Action::Forward(_) => {
                (Action::status(NOT_IMPLEMENTED), "; such requests get 501")
            }
            _ => (Action::nothing(), ""),
        };
        self.notes.unsupported(directive, &format!("{why}{effect}"));
        Step::new(directive, stand_in)
    }

    /// The step for a directive that serves requests in a way that the proxy lacks.
    pub(crate) fn unserved(&mut self, directive: &Directive, why: &str) -> Step {
        self.instead(directive.take_all(), &Action::Forward(0), why)
    }

    /// The step for a directive that serves files.
    pub(crate) fn files(&mut self, directive: &Directive) -> Step {
        self.notes.unsupported(directive.take_all(), "static files get 404: let a target serve them");
        Step::new(directive, Action::status(404))
    }

    /// The step that changes a header. `value` is a template, or why there is none.
    pub(crate) fn header(
        &mut self,
        directive: &Directive,
        (side, edit): (Side, Edit),
        name: &str,
        value: Result<String, String>,
        groups: Option<&str>,
    ) -> Step {
        let lower = name.to_ascii_lowercase();
        let usual = match &*lower {
            "x-forwarded-for" | "x-real-ip" => "{client}",
            "x-forwarded-proto" => "{scheme}",
            "host" | "x-forwarded-host" => "{header:host}",
            "x-request-id" => "{request_id}",
            _ => "",
        };
        let is_usual = side == Side::Request && !usual.is_empty() && value.as_deref() == Ok(usual);
        if is_usual || is_hop_by_hop(&lower) || lower == "content-length" {
            self.notes.needless(directive, "the proxy writes this header itself");
            return Step::new(directive, Action::nothing());
        }
        let action = |value| Action::Header(side, edit, name.to_owned(), value);
        match value {
            Ok(value) => self.step(directive, action(value), groups),
            Err(why) if side == Side::Request && !usual.is_empty() => {
                self.instead(directive, &Action::nothing(), &format!("{why}; the proxy writes its own value"))
            }
            Err(why) => self.instead(directive, &action(String::new()), &why),
        }
    }

    /// The step that replaces the beginning of a path.
    pub(crate) fn replace_prefix(&mut self, directive: &Directive, prefix: &str, with: &str, case: Case) -> Step {
        let groups = format!("{}^{}(.*)", case.flag(), escape(prefix));
        let step = self.step(directive, Action::Rewrite(format!("{with}{{1}}")), Some(&groups));
        step.when(Condition::path(Shape::Prefix, prefix, case))
    }

    /// Gives a setting of a service its value, or else the directive a note.
    pub(crate) fn set(&mut self, pairs: &mut Pairs, directive: &Directive, key: &str, value: Result<String, String>) {
        match value {
            Ok(value) => text::set(pairs, key, &value),
            Err(why) => self.notes.unsupported(directive, &why),
        }
        directive.take();
    }

    /// Whether the proxy takes a service with these lines.
    pub(crate) fn check(&mut self, lines: &str) -> Result<(), String> {
        let check = || {
            let file = format!("[services.judge]\n[services.a]\nlisten = \":1\"\n{lines}\n");
            // The judge of `forward_auth` is not in this file.
            let file = match file.split_once("forward_auth = { service = \"") {
                Some((head, rest)) => {
                    format!("{head}forward_auth = {{ service = \"judge{}", &rest[rest.find('"').unwrap_or(0)..])
                }
                None => file,
            };
            let Err(errors) = File::parse(file.as_bytes(), Path::new("")) else { return Ok(()) };
            let message = errors.first().map_or("", |error| &error.message);
            Err(message.strip_prefix("services.a.").unwrap_or(message).trim_start_matches("routes: ").to_owned())
        };
        self.checked.entry(lines.to_owned()).or_insert_with(check).clone()
    }

    /// The place of this pool. Pools that are alike share one.
    pub(crate) fn pool(&mut self, mut pool: Pool) -> usize {
        self.steps += self.pools.len() / 256;
        if let Some(at) = self.pools.iter().position(|it| it.targets == pool.targets && it.settings == pool.settings) {
            self.pools[at].is_asked |= pool.is_asked;
            return at;
        }
        pool.name = free_name(&pool.name, &|name| self.pools.iter().any(|known| known.name == name));
        self.pools.push(pool);
        self.pools.len() - 1
    }

    /// Adds a site, with the guards that were left undecided since the last one.
    pub(crate) fn add(&mut self, mut site: Site) {
        site.undecided.append(&mut self.notes.pending);
        self.sites.push(site);
    }

    /// Counts work that makes no step.
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), String> {
        self.steps += steps;
        if self.steps > STEPS_MAX {
            return Err(format!("the configuration comes to more than {STEPS_MAX} steps: import it in parts"));
        }
        Ok(())
    }
}

impl Pool {
    /// Adds a target with further keys. An address that is there already is left out.
    pub(crate) fn add(&mut self, address: &str, mut more: Pairs) -> Result<(), String> {
        if address.contains('@') && !address.starts_with("unix:") {
            return Err("the address of a target has no @".to_owned()); // and the note quotes no password
        }
        quorate_service_catalog::check_target_address(address)?;
        let address = ("address".to_owned(), quote(address));
        if self.targets.iter().any(|target| target[0] == address) {
            return Err("this address is a target already".to_owned());
        }
        more.insert(0, address);
        self.targets.push(more);
        Ok(())
    }
}

pub(crate) fn answer(status: u16, more: &Pairs) -> String {
    text::table(&[&[("status".to_owned(), status.to_string())], &more[..]].concat())
}

pub(crate) fn redirect(status: u16, to: &str) -> String {
    format!("{{ to = {}, status = {status} }}", quote(to))
}

pub(crate) fn names_group(template: &str) -> bool {
    template.as_bytes().windows(3).any(|three| matches!(three, [b'{', b'1'..=b'9', b'}']))
}

fn is_removable(header: &str) -> bool {
    let is_name =
        !header.is_empty() && header.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_name && !text::is_among(&header.to_ascii_lowercase(), "host expect")
}

/// The address with `port`, unless it has one or is a socket.
pub(crate) fn with_port(address: &str, port: u16) -> String {
    let has_port = address.rsplit_once(':').is_some_and(|(_, last)| !last.ends_with(']'));
    if has_port { address.to_owned() } else { format!("{address}:{port}") }
}

/// Where a proxy listens for a host and a port. All addresses of one family become those of both.
pub(crate) fn listen_address(host: &str, port: &str) -> Result<ListenAddress, String> {
    match host.trim_matches(['[', ']']) {
        "" | "*" | "0.0.0.0" | "::" => format!(":{port}").parse(),
        host if host.contains(':') => format!("[{host}]:{port}").parse(),
        host => format!("{host}:{port}").parse(),
    }
}

/// A name for a service that is like `wish`.
pub(crate) fn free_name(wish: &str, is_taken: &dyn Fn(&str) -> bool) -> String {
    let words = wish.split(|sign: char| !sign.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = Vec::from_iter(words).join("-").to_ascii_lowercase();
    name.truncate(NAME_LENGTH_MAX);
    let name = if name.is_empty() { "default" } else { name.trim_end_matches('-') };
    let numbered = (2..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned()).chain(numbered).find(|name| !is_taken(name)).expect("numbers do not end")
}
