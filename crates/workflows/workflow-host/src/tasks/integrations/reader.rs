//! The `ItemReader` of a map run: a listing, one object, or all objects that a listing or a manifest names.
//!
//! The cursor in the execution says all that a read needs, so any node can make the next. The node of the last read keeps the dataset
//! open, which spares it unpacking, listing and the manifest. The first read goes through everything, and only counts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use http::header::ETAG;
use quorate_states_language::dataset::Parser;
use quorate_states_language::definition::Resource;
use quorate_states_language::execution::{CallFailure, READER_FAILED, Reading};
use quorate_states_language::json;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::file::{File, Pause, Place};
use super::s3::{Object, listed_item, s3_failure};
use super::{Integration, invalid};
use crate::tasks::parameters;

/// A window ends after so many items or bytes.
const WINDOW_ITEMS_MAX: u64 = 1000;
const WINDOW_BYTES_MAX: usize = 64 << 10;
/// The count pauses after items of so many bytes, since a stop cannot interrupt the parser.
const COUNT_BYTES_MAX: usize = 4 << 20;
/// How much of an object is fetched at once, for a window and for the count.
const WINDOW_RANGE_BYTES: usize = 256 << 10;
const COUNT_RANGE_BYTES: usize = 2 << 20;
/// The most items of a map run, as on AWS.
const ITEMS_MAX: u64 = 100_000_000;
/// How many objects are listed at once, or kept of a manifest.
const OBJECTS_MAX: usize = 500;
/// How many pages of a listing may be empty in a row.
const EMPTY_PAGES_MAX: usize = 1000;
const MANIFEST_BYTES_MAX: usize = 16 << 20;
/// How many datasets a node keeps open, and for how long at least.
const OPEN_MAX: usize = 128;
const OPEN_FOR: Duration = Duration::from_secs(3600);

/// The datasets that wait for their next read, the newest last.
#[derive(Default)]
pub(crate) struct OpenDatasets(Mutex<Vec<(String, Instant, Dataset)>>);

/// The names are a stored format.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Cursor {
    /// How many items, and how many objects, lie before it.
    items: u64,
    objects: usize,
    /// The last key that was taken from the listing.
    after: Option<String>,
    /// The last key when the listing was counted. It keeps children that write below the prefix from feeding the run for ever.
    until: Option<String>,
    /// The ETag of the object that the arguments name.
    etag: Option<String>,
    place: Option<Place>,
}

/// Where the objects come from.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Object,
    Listing,
    Inventory,
    Athena,
}

pub(super) struct Dataset {
    origin: Origin,
    /// `ReaderConfig`, as it applies to each object.
    config: Value,
    cursor: Cursor,
    file: Option<File>,
    /// The next objects as a listing describes them, and whether they are the last.
    upcoming: VecDeque<Value>,
    has_last: bool,
    /// For each warning, where it first applies, and how often.
    warnings: BTreeMap<&'static str, (String, u64)>,
}

/// Items of one source.
#[derive(Default)]
pub(super) struct Window {
    pub items: Vec<String>,
    source: String,
    count: u64,
    bytes: usize,
    count_max: u64,
    only_counts: bool,
}

impl Integration<'_> {
    pub(super) async fn read(&self, reading: &Reading) -> Result<Value, CallFailure> {
        let name = |cursor: &str| format!("{} {} {} {cursor}", self.invocation.run, reading.arguments, reading.config);
        let Some(cursor) = &reading.cursor else { return Dataset::at(reading)?.count(self).await };
        let mut dataset = self.aws.datasets.take(&name(cursor)).map_or_else(|| Dataset::at(reading), Ok)?;
        let Some(window) = dataset.next_window(self).await? else { return Ok(json!({})) };
        let cursor = dataset.cursor();
        self.aws.datasets.keep(name(&cursor), dataset);
        Ok(json!({"Items": window.items, "Source": window.source, "Cursor": cursor}))
    }
}

impl Dataset {
    pub fn at(reading: &Reading) -> Result<Self, CallFailure> {
        let mut config = json::parse(&reading.config).map_err(invalid)?;
        let mut cursor: Cursor = serde_json::from_str(reading.cursor.as_deref().unwrap_or("{}")).map_err(invalid)?;
        let action = if let Resource::Service { operation, .. } = &reading.resource { operation.as_str() } else { "" };
        let origin = match (action, config["ManifestType"].as_str(), config["InputType"].as_str()) {
            ("listObjectsV2", ..) => Origin::Listing,
            ("getObject", Some("ATHENA_DATA"), _) => Origin::Athena,
            ("getObject", Some(_), _) | ("getObject", _, Some("MANIFEST")) => Origin::Inventory,
            ("getObject", ..) => Origin::Object,
            _ => return Err(invalid("an ItemReader calls s3:getObject or s3:listObjectsV2")),
        };
        if origin == Origin::Inventory {
            config["InputType"] = "CSV".into();
        }
        let file = cursor.place.take().map(File::at);
        Ok(Self { origin, config, cursor, file, upcoming: VecDeque::new(), has_last: false, warnings: BTreeMap::new() })
    }

    async fn count(mut self, s3: &Integration<'_>) -> Result<Value, CallFailure> {
        while self.fill(s3, Window { only_counts: true, ..Window::default() }).await?.is_some() {
            if self.cursor.items > ITEMS_MAX {
                return Err(CallFailure::new(READER_FAILED, format!("the dataset has more than {ITEMS_MAX} items")));
            }
        }
        self.close_file();
        let warning = |(text, (place, count)): (&&str, &(String, u64))| match count {
            1 => format!("{place}: {text}"),
            _ => format!("{place}, and {} more: {text}", count - 1),
        };
        let warnings: Vec<_> = self.warnings.iter().map(warning).collect();
        let total = self.cursor.items;
        self.cursor = Cursor { until: self.cursor.after.take(), etag: self.cursor.etag.take(), ..Cursor::default() };
        Ok(json!({"Total": total, "Warnings": warnings, "Cursor": (total > 0).then(|| self.cursor())}))
    }

    /// The next items, or `None` at the end.
    pub async fn next_window(&mut self, s3: &Integration<'_>) -> Result<Option<Window>, CallFailure> {
        self.fill(s3, Window::default()).await
    }

    async fn fill(&mut self, s3: &Integration<'_>, mut window: Window) -> Result<Option<Window>, CallFailure> {
        let left = self.config["MaxItems"].as_u64().unwrap_or(u64::MAX).saturating_sub(self.cursor.items);
        window.count_max = left.min(if window.only_counts { ITEMS_MAX } else { WINDOW_ITEMS_MAX });
        while !window.is_full() {
            if let Some(file) = self.file.take() {
                window = self.parse(s3, file, window).await?;
                if window.count > 0 {
                    break; // the next object is another source
                }
                continue;
            }
            let Some(listed) = self.next_object(s3).await? else { break };
            if self.origin == Origin::Listing && self.config["Transformation"] != "LOAD_AND_FLATTEN" {
                window.source = format!("s3://{}", s3.invocation.parameters["Bucket"].as_str().unwrap_or_default());
                window.push(json::text(&listed_item(&listed)));
            } else if listed["Size"] != 0 {
                self.open(s3, &listed)?; // what is empty is a folder, or a mark such as `_SUCCESS`
            }
        }
        self.cursor.items += window.count;
        Ok((window.count > 0).then_some(window))
    }

    /// Fills the window until it is full or the file has ended.
    async fn parse(&mut self, s3: &Integration<'_>, mut file: File, mut window: Window) -> Result<Window, CallFailure> {
        window.source = file.place.object.to_string();
        loop {
            let work = move || (file.parse(&mut |item| window.push(item)), file, window);
            let done = tokio::task::spawn_blocking(work).await;
            let pause;
            (pause, file, window) = done.map_err(|error| CallFailure::new(READER_FAILED, error))?;
            match pause? {
                Pause::Fetch => {
                    file.fetch(s3, if window.only_counts { COUNT_RANGE_BYTES } else { WINDOW_RANGE_BYTES }).await?;
                    if self.origin == Origin::Object {
                        self.cursor.etag.clone_from(&file.place.etag);
                    }
                }
                pause => {
                    self.file = Some(file);
                    if matches!(pause, Pause::End) {
                        self.close_file();
                    }
                    return Ok(window);
                }
            }
        }
    }

    fn open(&mut self, s3: &Integration<'_>, listed: &Value) -> Result<(), CallFailure> {
        let mut arguments = s3.invocation.parameters.clone();
        if self.origin != Origin::Object {
            arguments["VersionId"] = Value::Null;
            arguments["Key"] = listed["Key"].clone();
        }
        if let Some(bucket) = listed.get("Bucket") {
            arguments["Bucket"] = bucket.clone();
        }
        let object = parameters(&arguments)?;
        let etag = self.cursor.etag.clone().filter(|_| self.origin == Origin::Object);
        let parser = Parser::new(&self.config).map_err(|why| CallFailure::new(READER_FAILED, why))?;
        self.file = Some(File::at(Place { object, etag, is_plain: false, parser }));
        Ok(())
    }

    fn close_file(&mut self) {
        let Some(File { place, .. }) = self.file.take() else { return };
        for (text, line, count) in place.parser.warnings() {
            self.warnings.entry(text).or_insert_with(|| (format!("{}, line {line}", place.object), 0)).1 += count;
        }
    }

    async fn next_object(&mut self, s3: &Integration<'_>) -> Result<Option<Value>, CallFailure> {
        if self.upcoming.is_empty() && !self.has_last {
            match self.origin {
                Origin::Object => self.upcoming.extend((self.cursor.objects == 0).then(|| json!({}))),
                Origin::Listing => self.list(s3).await?,
                Origin::Inventory | Origin::Athena => self.read_manifest(s3).await?,
            }
        }
        let Some(listed) = self.upcoming.pop_front() else { return Ok(None) };
        if self.origin == Origin::Listing {
            let key = listed["Key"].as_str().unwrap_or_default();
            if self.cursor.until.as_deref().is_some_and(|until| key > until) {
                return Ok(None);
            }
            self.cursor.after = Some(key.to_owned());
        }
        self.cursor.objects += 1;
        Ok(Some(listed))
    }

    async fn list(&mut self, s3: &Integration<'_>) -> Result<(), CallFailure> {
        let mut request = s3.invocation.parameters.clone();
        request["MaxKeys"] = OBJECTS_MAX.into();
        if let Some(after) = &self.cursor.after {
            request["StartAfter"] = after.as_str().into();
        }
        for _ in 0..EMPTY_PAGES_MAX {
            let page = s3.insist_on_call("listObjectsV2", &request).await?;
            self.upcoming.extend(page["Contents"].as_array().into_iter().flatten().cloned());
            request["ContinuationToken"] = page["NextContinuationToken"].clone();
            self.has_last = request["ContinuationToken"].is_null();
            if self.has_last || !self.upcoming.is_empty() {
                return Ok(());
            }
        }
        Err(CallFailure::new(READER_FAILED, format!("the listing has {EMPTY_PAGES_MAX} empty pages in a row")))
    }

    async fn read_manifest(&mut self, s3: &Integration<'_>) -> Result<(), CallFailure> {
        let manifest: Object = parameters(&s3.invocation.parameters)?;
        let request = manifest.request(Method::GET, "")?;
        let response = s3.insist_on(request, Bytes::new(), MANIFEST_BYTES_MAX).await.map_err(s3_failure)?;
        let etag = response.headers().get(ETAG).and_then(|etag| etag.to_str().ok()).unwrap_or_default();
        if self.cursor.etag.get_or_insert_with(|| etag.to_owned()) != etag {
            return Err(manifest.changed());
        }
        let (origin, skipped) = (self.origin, self.cursor.objects);
        let work = move || {
            let text = str::from_utf8(response.body()).map_err(|_| "a manifest must be in UTF-8")?;
            let text = text.trim_start_matches('\u{feff}');
            if origin == Origin::Athena { athena_files(text, skipped) } else { inventory_files(text, skipped) }
        };
        let named = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.to_string()));
        let Named { files, columns } = named.map_err(|why| CallFailure::new(READER_FAILED, manifest.explain(&why)))?;
        if !columns.is_empty() && !self.config["CSVHeaders"].is_array() {
            self.config["CSVHeaderLocation"] = "GIVEN".into();
            self.config["CSVHeaders"] = columns.into();
        }
        self.has_last = files.len() < OBJECTS_MAX;
        self.upcoming = files;
        Ok(())
    }

    fn cursor(&self) -> String {
        let cursor = Cursor { place: self.file.as_ref().map(|file| file.place.clone()), ..self.cursor.clone() };
        serde_json::to_string(&cursor).expect("a cursor has only plain fields")
    }
}

/// The next files of a manifest, and their columns if it knows them.
struct Named {
    files: VecDeque<Value>,
    columns: Vec<String>,
}

fn athena_files(manifest: &str, skipped: usize) -> Result<Named, String> {
    let lines = manifest.lines().map(|line| line.trim().trim_matches('"')).zip(1..).filter(|(uri, _)| !uri.is_empty());
    let file = |(uri, line): (&str, u64)| match uri.strip_prefix("s3://").and_then(|uri| uri.split_once('/')) {
        Some((bucket, key)) => Ok(json!({"Bucket": bucket, "Key": key})),
        None => Err(format!("line {line}: a manifest of Athena has s3://BUCKET/KEY on each line")),
    };
    let files = lines.skip(skipped).take(OBJECTS_MAX).map(file).collect::<Result<_, _>>()?;
    Ok(Named { files, columns: Vec::new() })
}

fn inventory_files(manifest: &str, skipped: usize) -> Result<Named, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Inventory {
        destination_bucket: String,
        file_format: String,
        file_schema: String,
        files: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        key: String,
    }
    let inventory: Inventory =
        serde_json::from_str(manifest).map_err(|error| format!("it is not the manifest of an inventory: {error}"))?;
    if inventory.file_format != "CSV" {
        return Err(format!("the inventory is in {:.20}, and must be in CSV", inventory.file_format));
    }
    let bucket = inventory.destination_bucket.rsplit(':').next();
    let files = inventory.files.iter().skip(skipped).take(OBJECTS_MAX);
    Ok(Named {
        files: files.map(|file| json!({"Bucket": bucket, "Key": file.key})).collect(),
        columns: inventory.file_schema.split(',').map(|name| name.trim().to_owned()).collect(),
    })
}

impl Window {
    /// Returns whether there is room for more.
    fn push(&mut self, item: String) -> bool {
        self.count += 1;
        self.bytes += item.len();
        if !self.only_counts {
            self.items.push(item);
        }
        !self.is_full()
    }

    fn is_full(&self) -> bool {
        let bytes_max = if self.only_counts { COUNT_BYTES_MAX } else { WINDOW_BYTES_MAX };
        self.count >= self.count_max || self.bytes >= bytes_max
    }
}

impl OpenDatasets {
    fn take(&self, name: &str) -> Option<Dataset> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let index = open.iter().position(|(kept, ..)| kept == name)?;
        Some(open.remove(index).2)
    }

    fn keep(&self, name: String, dataset: Dataset) {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_cheap = |dataset: &Dataset| dataset.file.as_ref().is_none_or(|file| file.place.is_plain);
        open.retain(|(_, since, dataset)| since.elapsed() < OPEN_FOR || !is_cheap(dataset));
        if open.len() == OPEN_MAX {
            let index = open.iter().position(|(.., dataset)| is_cheap(dataset)).unwrap_or(0);
            open.remove(index);
        }
        open.push((name, Instant::now(), dataset));
    }
}
