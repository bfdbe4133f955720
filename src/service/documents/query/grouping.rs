//! Groups of documents, with counts, sums, minima, maxima and averages.

use super::lean::{Lean, LeanValue};
use super::number::Total;
use super::order::{compare, encoded};
use super::path::{Path, PathSegment};
use super::sort::Sort;
use super::text::{write_list, write_name};
use super::{ID, QueryError, VALUE_BYTES, as_json, checked, memory};
use serde_json::{Number, Value, json};

use std::collections::BTreeMap;

const ACCUMULATORS: &str = "$count, $sum, $min, $max, $avg";
/// Maximum number of paths in `by`, and of computed fields.
pub(crate) const FIELDS_MAX: usize = 32;

/// Describes groups of documents, and the values to compute for each group. All members are optional.
///
/// ```json
/// {"by": "city", "fields": {"people": {"$count": {}}, "age": {"$avg": "age"}}, "sort": "-people", "limit": 10}
/// ```
///
/// | member | meaning |
/// |---|---|
/// | `unwind` | the path of an array: the document counts once for each element, which takes the array's place |
/// | `by` | a path, or a list of paths. Without `by`, all documents form one group |
/// | `fields` | at most 32 names, each with `$count`, `$sum`, `$min`, `$max` or `$avg`; default: `count` |
/// | `sort`, `limit` | the order of the groups (default: by `_id`), and their maximum number |
///
/// Each group becomes an object such as `{"_id": "Graz", "people": 3, "age": 41.5}`. For a list of paths, `_id` is an
/// object. A missing field counts as null. `$sum` and `$avg` use only numbers, and give null beyond 1.8e308. `$min` and
/// `$max` skip null. Paths may start with `$`, as in MongoDB.
#[derive(Clone)]
pub struct Grouping {
    source: Value,
    unwind: Option<Path>,
    by: Vec<Path>,
    fields: Vec<(String, Accumulator)>,
    sort: Option<Sort>,
    limit: usize,
}

#[derive(Clone)]
enum Accumulator {
    /// Adds this number for each document.
    Count(Number),
    Sum(Path),
    Average(Path),
    Min(Path),
    Max(Path),
}

fn parse_path(value: &Value) -> Result<Path, QueryError> {
    let text =
        value.as_str().ok_or(QueryError::Shape { what: "a path", wants: "a string, such as \"address.city\"" })?;
    text.strip_prefix('$').unwrap_or(text).parse()
}

impl Accumulator {
    fn parse(name: &str, value: &Value) -> Result<(String, Self), QueryError> {
        if name == ID || name.parse::<Path>()?.root() != name {
            return Err(QueryError::Path {
                path: name.into(),
                why: "cannot name a computed field: choose a plain name",
            });
        }
        let shape =
            QueryError::Shape { what: "a computed field", wants: "one operator, such as {\"$sum\": \"price\"}" };
        let (operator, operand) =
            value.as_object().filter(|it| it.len() == 1).and_then(|it| it.iter().next()).ok_or(shape)?;
        let accumulator = match (operator.as_str(), operand) {
            ("$count", _) if *operand == json!({}) => Self::Count(1.into()),
            ("$count", _) => return Err(QueryError::Operand { operator: operator.clone(), wants: "{}" }),
            ("$sum", Value::Number(each)) => Self::Count(each.clone()),
            ("$sum", _) => Self::Sum(parse_path(operand)?),
            ("$avg", _) => Self::Average(parse_path(operand)?),
            ("$min", _) => Self::Min(parse_path(operand)?),
            ("$max", _) => Self::Max(parse_path(operand)?),
            _ => return Err(QueryError::UnknownOperator { operator: operator.clone(), known: ACCUMULATORS }),
        };
        Ok((name.into(), accumulator))
    }

    fn path(&self) -> Option<&Path> {
        match self {
            Self::Count(_) => None,
            Self::Sum(path) | Self::Average(path) | Self::Min(path) | Self::Max(path) => Some(path),
        }
    }
}

impl Grouping {
    /// Parses a grouping.
    ///
    /// # Errors
    /// Fails if the grouping is malformed or exceeds a limit.
    pub fn parse(value: &Value) -> Result<Self, QueryError> {
        let value = &*checked(value, "the grouping")?;
        let shape = |what, wants| QueryError::Shape { what, wants };
        let is_known = |name: &String| ["unwind", "by", "fields", "sort", "limit"].contains(&name.as_str());
        if !value.as_object().is_some_and(|members| members.keys().all(is_known)) {
            return Err(shape("a grouping", "an object with some of 'by', 'fields', 'unwind', 'sort' and 'limit'"));
        }
        let member = |name| value.get(name).filter(|member| !member.is_null());
        let by = match member("by") {
            Some(Value::Array(paths)) if paths.len() > FIELDS_MAX => return Err(shape("'by'", "at most 32 paths")),
            Some(Value::Array(paths)) => paths.iter().map(parse_path).collect::<Result<_, _>>()?,
            path => path.into_iter().map(parse_path).collect::<Result<_, _>>()?,
        };
        let fields: Vec<(String, Accumulator)> = match member("fields") {
            None => vec![("count".into(), Accumulator::Count(1.into()))],
            Some(Value::Object(fields)) if fields.len() <= FIELDS_MAX => {
                fields.iter().map(|(name, value)| Accumulator::parse(name, value)).collect::<Result<_, _>>()?
            }
            Some(_) => return Err(shape("'fields'", "an object with at most 32 names")),
        };
        let sort = member("sort").map(Sort::parse).transpose()?;
        let is_unknown = |root: &&str| *root != ID && fields.iter().all(|(name, _)| name != root);
        if let Some(path) = sort.iter().flat_map(Sort::paths).map(Path::root).find(is_unknown) {
            return Err(QueryError::Path {
                path: path.into(),
                why: "is not in a group: sort by '_id' or a computed field",
            });
        }
        let limit = member("limit").map_or(Some(u64::MAX), Value::as_u64).filter(|limit| *limit > 0);
        let limit = limit.ok_or(shape("'limit'", "a positive integer"))?.try_into().unwrap_or(usize::MAX);
        let unwind = member("unwind").map(parse_path).transpose()?;
        Ok(Grouping { source: value.clone(), unwind, by, fields, sort, limit })
    }

    /// Returns the grouping as JSON, which [`Grouping::parse`] reads.
    pub fn to_json(&self) -> Value {
        self.source.clone()
    }

    /// Returns the paths that the grouping reads.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.by.iter().chain(&self.unwind).chain(self.fields.iter().filter_map(|(_, it)| it.path()))
    }

    /// Calls `visit` with the document or, with `unwind`, once for each element of the array.
    pub(crate) fn unwind<E>(
        &self,
        document: &mut LeanValue,
        mut visit: impl FnMut(Lean<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        match &self.unwind {
            Some(path) => document.unwind(path.steps().iter().map(|step| (step.name.as_str(), step.index)), visit),
            None => visit(document.root()),
        }
    }

    /// Returns the id of a document's group; `None` if its text is longer than `bytes_max`. `buffer` may hold it.
    fn id_of<'v>(&self, document: Lean<'v>, bytes_max: usize, buffer: &'v mut LeanValue) -> Option<Lean<'v>> {
        if !self.source["by"].is_array() {
            return Some(self.by.first().and_then(|path| gather(path, document, buffer)).unwrap_or_default());
        }
        let (paths, mut text) = (BTreeMap::from_iter(self.by.iter().map(|path| (path.to_string(), path))), Vec::new());
        write_list(*b"{}", paths, &mut text, |(name, path), out| {
            write_name(&name, out);
            if out.len() > bytes_max || !write_gathered(path.steps(), document, out) {
                out.extend_from_slice(b"null");
            }
        });
        (text.len() <= bytes_max).then(|| buffer.read(&text, None))?;
        Some(buffer.root())
    }
}

/// Returns the value at `path`. A path through an array gives an array of the values, in `buffer`.
fn gather<'v>(path: &Path, document: Lean<'v>, buffer: &'v mut LeanValue) -> Option<Lean<'v>> {
    path.get_lean(document).or_else(|| {
        let mut text = Vec::new();
        write_gathered(path.steps(), document, &mut text).then(|| buffer.read(&text, None))?;
        Some(buffer.root())
    })
}

/// Writes the text of what [`gather`] returns. Returns false if there is no value.
fn write_gathered(steps: &[PathSegment], value: Lean<'_>, out: &mut Vec<u8>) -> bool {
    let Some((step, rest)) = steps.split_first() else { return serde_json::to_writer(out, &value).is_ok() };
    match (value, step.index) {
        (Lean::Array(items), Some(at)) => items.get(at).is_some_and(|item| write_gathered(rest, item, out)),
        (Lean::Array(items), None) => {
            out.push(b'[');
            for item in items.iter().filter(|item| item.is_object()) {
                let is_written = write_gathered(steps, item, out);
                out.extend(is_written.then_some(b','));
            }
            out.pop_if(|last| *last == b',');
            out.push(b']');
            true
        }
        _ => value.field(&step.name).is_some_and(|inner| write_gathered(rest, inner, out)),
    }
}

/// The state of one computed field in one group.
#[derive(Default, Clone)]
struct Accumulated {
    total: Total,
    extreme: LeanValue,
}

/// The groups of the documents that were added so far.
pub(crate) struct Groups<'g> {
    grouping: &'g Grouping,
    /// The text of the id and the fields of each group, by the encoded id.
    groups: BTreeMap<Vec<u8>, (String, Vec<Accumulated>)>,
    /// The estimated memory of all groups.
    bytes: usize,
    bytes_max: usize,
}

impl<'g> Groups<'g> {
    pub(crate) fn new(grouping: &'g Grouping, bytes_max: usize) -> Self {
        Groups { grouping, groups: BTreeMap::new(), bytes: 0, bytes_max }
    }

    /// Adds a document. Returns false if the groups need more than their memory; they are then incomplete.
    #[must_use]
    pub(crate) fn add(&mut self, document: Lean<'_>) -> bool {
        let mut buffer = LeanValue::default();
        let id = self.grouping.id_of(document, self.bytes_max, &mut buffer);
        let Some(id) = id.filter(|id| memory(*id) <= self.bytes_max) else { return false };
        let fields = &self.grouping.fields;
        let (_, states) = self.groups.entry(encoded(id)).or_insert_with_key(|key| {
            let of_fields: usize = fields.iter().map(|(name, _)| name.len() + size_of::<Total>() + VALUE_BYTES).sum();
            self.bytes += key.len() + memory(id) + of_fields + 2 * size_of::<Vec<u8>>();
            (id.to_string(), vec![Accumulated::default(); fields.len()])
        });
        for ((_, accumulator), Accumulated { total, extreme }) in fields.iter().zip(states) {
            let value = accumulator.path().and_then(|path| gather(path, document, &mut buffer));
            match (accumulator, value) {
                (Accumulator::Count(number), _) => total.add(number),
                (Accumulator::Sum(_) | Accumulator::Average(_), Some(Lean::Number(number))) => {
                    total.add(&number.into())
                }
                (Accumulator::Min(_), Some(value))
                    if !extreme.root().is_null() && compare(value, extreme.root()).is_ge() => {}
                (Accumulator::Max(_), Some(value)) if compare(value, extreme.root()).is_le() => {}
                (Accumulator::Min(_) | Accumulator::Max(_), Some(value)) if !value.is_null() => {
                    self.bytes = self.bytes + memory(value) - memory(extreme.root());
                    if self.bytes > self.bytes_max {
                        return false;
                    }
                    *extreme = LeanValue::parse(value.to_string().as_bytes());
                }
                _ => {}
            }
        }
        self.bytes <= self.bytes_max
    }

    /// Returns one JSON object for each group. Text needs much less memory than values.
    pub(crate) fn finish(self) -> Vec<String> {
        let Grouping { fields, sort, limit, .. } = self.grouping;
        let rows = self.groups.into_values().map(|(id, states)| {
            let number = |number: Option<Number>| Value::from(number).to_string();
            let computed = fields.iter().zip(states).map(|((name, accumulator), state)| {
                let value = match accumulator {
                    Accumulator::Count(_) | Accumulator::Sum(_) => number(state.total.sum()),
                    Accumulator::Average(_) => number(state.total.average()),
                    Accumulator::Min(_) | Accumulator::Max(_) => state.extreme.root().to_string(),
                };
                (name.as_str(), value)
            });
            let mut row = Vec::new();
            write_list(*b"{}", BTreeMap::from_iter(computed.chain([(ID, id)])), &mut row, |(name, value), out| {
                write_name(name, out);
                out.extend_from_slice(value.as_bytes());
            });
            let key = sort.as_ref().map(|sort| sort.key(LeanValue::parse(&row).root()));
            (key, String::from_utf8_lossy(&row).into_owned())
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        rows.into_iter().take(*limit).map(|(_, row)| row).collect()
    }
}

as_json!(Grouping, "the grouping");
super::same_as_json!(Grouping);
