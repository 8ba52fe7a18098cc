//! What botocore's models say about each service. `table/generate.py` writes the table, and a service's part is unpacked at its first use.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Read as _;
use std::sync::{LazyLock, OnceLock};

use flate2::read::ZlibDecoder;
use serde::Deserialize;

use crate::Names;
use crate::timestamp::TimeFormat;
use crate::token::TokenRule;

/// How many letters a misspelled name may differ in.
const TYPOS_MAX: usize = 3;
/// How the names of actions begin that change nothing.
const READING_VERBS: [&str; 7] = ["Get", "List", "Describe", "Head", "Query", "Scan", "BatchGet"];

/// Each of AWS's services, by its name in Step Functions.
static ENTRIES: LazyLock<BTreeMap<&str, Entry>> = LazyLock::new(|| {
    let (mut entries, mut rest) = (BTreeMap::new(), &include_bytes!("../table/services.bin")[..]);
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let line = str::from_utf8(&rest[..end]).ok().and_then(|line| line.split_once(' '));
        let (name, length) = line.expect("an entry begins with its name and length");
        let (packed, next) = rest[end + 1..].split_at(length.parse().expect("a length is a number"));
        entries.insert(name, Entry { packed, service: OnceLock::new() });
        rest = next;
    }
    entries
});

struct Entry {
    /// Empty for a service of which the table has only the name.
    packed: &'static [u8],
    service: OnceLock<Service>,
}

#[derive(Deserialize)]
pub(crate) struct Service {
    error_prefix: String,
    pub protocol: Protocol,
    /// Of the JSON protocol, and otherwise of the API.
    pub version: String,
    /// What `X-Amz-Target` begins with.
    pub target: String,
    /// The service has moved from the query protocol to JSON, and can report the codes of both.
    pub has_query_errors: bool,
    pub signing_name: String,
    /// The first one counts whose `regions` the region begins with.
    pub hosts: Vec<Host>,
    /// The name in the SDK for the code of each error.
    pub exceptions: BTreeMap<String, String>,
    actions: Vec<Action>,
    shapes: Vec<Shape>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum Protocol {
    Json,
    RestJson,
    RestXml,
    Query,
    Ec2,
}

#[derive(Deserialize)]
pub(crate) struct Host {
    pub regions: String,
    /// It may have `{region}`.
    pub host: String,
    /// The region for which requests to a global service are signed.
    pub region: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Action {
    pub name: String,
    /// The method, and the path with its `{labels}`; only in the REST protocols.
    pub http: Option<(String, String)>,
    pub input: Option<Member>,
    pub output: Option<usize>,
    /// The element around the result.
    pub wrapper: Option<String>,
    /// What comes before the public host.
    pub host_prefix: Option<String>,
    pub token: Option<TokenRule>,
    pub needs_checksum: bool,
    pub takes_checksum: bool,
}

#[derive(Deserialize)]
pub(crate) enum Shape {
    String,
    Integer,
    Float,
    Boolean,
    Blob,
    /// A blob that the SDK takes as a stream.
    Stream,
    Timestamp,
    /// Any JSON.
    Document,
    Structure(Vec<Member>),
    List(Box<Member>),
    /// Its key and its value.
    Map(Box<[Member; 2]>),
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Member {
    pub name: String,
    pub shape: usize,
    sdk: Option<String>,
    wire: Option<String>,
    ec2: Option<String>,
    pub place: Place,
    pub time: Option<TimeFormat>,
    /// The attribute that declares an XML namespace, and its value.
    pub namespace: Option<(String, String)>,
    /// A list or map without an element around its items.
    pub is_flat: bool,
    /// A text that a header has in base64.
    pub is_json: bool,
    pub is_required: bool,
}

/// Where a member is in a request or an answer.
#[derive(Clone, Copy, PartialEq, Eq, Default, Deserialize)]
pub(crate) enum Place {
    #[default]
    Body,
    /// It is the whole body.
    Payload,
    Attribute,
    Path,
    Query,
    Header,
    /// A map of all headers that begin with the member's name.
    Headers,
    Status,
}

/// An action of a service.
#[derive(Clone, Copy)]
pub struct Operation {
    name: &'static str,
    pub(crate) model: &'static Service,
    pub(crate) action: &'static Action,
}

/// Why the table has no such operation. `nearest` is what the name seems to be a misspelling of.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unknown {
    /// The table lacks the service.
    Service {
        /// `None` also for each service that AWS has.
        nearest: Option<String>,
    },
    /// The service lacks the action.
    Action {
        /// As an ARN has it.
        nearest: Option<String>,
    },
}

/// The operation of `aws-sdk:SERVICE:ACTION`. The first use of a service unpacks its table, unless [`unpack`] has.
///
/// # Errors
/// When there is none that a task may call.
pub fn find(service: &str, action: &str) -> Result<Operation, Unknown> {
    let mut offered: Vec<_> = operations(service).filter(|operation| !operation.assumes_role()).collect();
    if offered.is_empty() {
        let nearest = nearest(service, ENTRIES.keys().copied()).filter(|nearest| nearest != service);
        return Err(Unknown::Service { nearest });
    }
    let wanted = capitalized(action);
    // The SDK's methods have the capitals at the start of an action in lower case.
    let is_wanted = |name: &str| name == wanted || name.eq_ignore_ascii_case(action) && uncapitalized(name) == action;
    match offered.iter().position(|operation| is_wanted(&operation.action.name)) {
        Some(index) => Ok(offered.swap_remove(index)),
        None => {
            let nearest = nearest(action, offered.iter().map(|operation| operation.action.name.as_str()));
            Err(Unknown::Action { nearest: nearest.as_deref().map(uncapitalized) })
        }
    }
}

/// Unpacks the table of a service on another thread, since that of EC2 takes tens of milliseconds.
pub async fn unpack(service: &str) {
    let Some(entry) = ENTRIES.get(service).filter(|entry| !entry.packed.is_empty()) else { return };
    if entry.service.get().is_none() {
        let _ = tokio::task::spawn_blocking(|| entry.unpacked()).await; // otherwise its next use unpacks it
    }
}

/// The known word that `word` seems to be a misspelling of.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let (word, typos_max) = (word.to_ascii_lowercase(), TYPOS_MAX.min(word.len() / 3));
    let similar = known.into_iter().filter(|other| other.len().abs_diff(word.len()) <= typos_max);
    let (typos, nearest) =
        similar.map(|other| (strsim::osa_distance(&word, &other.to_ascii_lowercase()), other)).min()?;
    (typos <= typos_max).then(|| nearest.to_owned())
}

/// The services that can be called.
pub(crate) fn services() -> impl Iterator<Item = &'static str> {
    ENTRIES.iter().filter(|(_, entry)| !entry.packed.is_empty()).map(|(name, _)| *name)
}

pub(crate) fn operations(service: &str) -> impl Iterator<Item = Operation> + use<> {
    let entry = ENTRIES.get_key_value(service).filter(|(_, entry)| !entry.packed.is_empty());
    entry.into_iter().flat_map(|(name, entry)| {
        let model = entry.unpacked();
        model.actions.iter().map(move |action| Operation { name, model, action })
    })
}

impl Entry {
    fn unpacked(&self) -> &Service {
        self.service.get_or_init(|| {
            let mut text = String::new();
            ZlibDecoder::new(self.packed).read_to_string(&mut text).expect("a test unpacks each service");
            serde_json::from_str(&text).expect("a test unpacks each service")
        })
    }
}

impl Operation {
    /// The name of the service, such as `dynamodb`.
    #[must_use]
    pub fn service(self) -> &'static str {
        self.name
    }

    /// What the names of its errors begin with, such as `DynamoDb`.
    #[must_use]
    pub fn error_prefix(self) -> &'static str {
        &self.model.error_prefix
    }

    /// Whether its name says that it changes nothing.
    #[must_use]
    pub fn only_reads(self) -> bool {
        READING_VERBS.iter().any(|verb| self.action.name.starts_with(verb))
    }

    /// The parameter by which the service recognizes a repeated request.
    #[must_use]
    pub fn token_member(self) -> Option<&'static str> {
        let token = self.action.token.as_ref()?;
        self.inputs().iter().find(|member| member.name == token.member).map(Member::sdk_name)
    }

    /// The name of each parameter, and whether it is required.
    #[must_use]
    pub fn parameters(self) -> Vec<(&'static str, bool)> {
        let is_token = |member: &Member| self.action.token.as_ref().is_some_and(|token| token.member == member.name);
        self.inputs().iter().map(|member| (member.sdk_name(), member.is_required && !is_token(member))).collect()
    }

    /// It serves a state's `Credentials`. As a task it would hand a key to the definition, so AWS does not offer it either.
    pub(crate) fn assumes_role(self) -> bool {
        self.name == "sts" && self.action.name == "AssumeRole"
    }

    pub(crate) fn shape(self, member: &Member) -> &'static Shape {
        &self.model.shapes[member.shape]
    }

    pub(crate) fn outputs(self) -> &'static [Member] {
        self.members(self.action.output)
    }

    pub(crate) fn inputs(self) -> &'static [Member] {
        self.members(self.action.input.as_ref().map(|input| input.shape))
    }

    fn members(self, shape: Option<usize>) -> &'static [Member] {
        match shape.map(|shape| &self.model.shapes[shape]) {
            Some(Shape::Structure(members)) => members,
            _ => &[],
        }
    }
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// As it follows `aws-sdk:`.
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, uncapitalized(&self.action.name))
    }
}

impl Member {
    pub fn wire_name(&self) -> &str {
        self.wire.as_deref().unwrap_or(&self.name)
    }

    /// Its name in a request of EC2's protocol.
    pub fn ec2_name(&self) -> &str {
        self.ec2.as_deref().unwrap_or(&self.name)
    }

    pub fn sdk_name(&self) -> &str {
        self.sdk.as_deref().unwrap_or(&self.name)
    }

    pub fn spelled(&self, names: Names) -> Cow<'_, str> {
        match names {
            Names::Sdk => self.sdk_name().into(),
            Names::Wire => self.name.as_str().into(),
            Names::Pascal => capitalized(&self.name).into(),
        }
    }
}

fn capitalized(name: &str) -> String {
    let mut name = name.to_owned();
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    name
}

/// `PutItem` becomes `putItem`, and `RESTApi` becomes `restApi`.
fn uncapitalized(name: &str) -> String {
    let capitals = name.bytes().take_while(u8::is_ascii_uppercase).count();
    let starts_word = capitals > 1 && name.as_bytes().get(capitals).is_some_and(u8::is_ascii_lowercase);
    let (start, rest) = name.split_at(capitals - usize::from(starts_word));
    start.to_ascii_lowercase() + rest
}
