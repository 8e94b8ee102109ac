//! CSV files, also as spreadsheets save them. Whatever is left out is named in a warning.

use super::cells::{Habit, dates, numbers};
use crate::spelling::{folded, plain};
use crate::units::list;
use csv::StringRecord;
use regent_config::{Problem, Problems, decode, nearest};

/// A wrong column would make a problem of each row.
const MOST_PROBLEMS: usize = 10;
const MOST_TITLE_ROWS: usize = 20;
const MOST_COLUMNS: usize = 1_000;
/// Other names of columns, folded.
const ALIASES: [(&str, &str); 6] = [
    ("provider", "cloud"),
    ("roundtripms", "rtt_ms"),
    ("pingms", "rtt_ms"),
    ("priceusd", "usd"),
    ("date", "as_of"),
    ("notes", "note"),
];

pub struct Columns<'a> {
    pub known: &'a [&'a str],
    pub required: &'a [&'a str],
}

pub struct Rows<T> {
    pub values: Vec<T>,
    pub warnings: Vec<String>,
}

/// The known name of each column, if it has one.
type Heads<'a> = Vec<Option<&'a str>>;

struct Table<'a> {
    heads: Heads<'a>,
    delimiter: u8,
    numbers: Habit,
    dates: Habit,
}

pub struct Row<'a> {
    table: &'a Table<'a>,
    fields: &'a StringRecord,
}

impl Row<'_> {
    /// Empty if there is no such column.
    pub fn text(&self, column: &str) -> String {
        field(&self.table.heads, self.fields, column).to_owned()
    }

    pub fn name(&self, column: &str) -> Result<String, String> {
        let name = plain(&self.text(column))
            .trim_end_matches(|c: char| c == '.' || c.is_whitespace())
            .to_lowercase();
        if name.is_empty() { Err(format!("the column {column} is empty")) } else { Ok(name) }
    }

    pub fn number(&self, column: &str) -> Result<f64, String> {
        let text = self.text(column);
        let [has_points, has_commas] = self.table.numbers.0;
        match numbers(column, &text) {
            [Some(value), None] | [None, Some(value)] => Ok(value),
            [Some(point), Some(comma)] if point == comma || (text.contains('.') && !has_commas) => Ok(point),
            [_, Some(comma)]
                if text.contains(',') && !has_points && (has_commas || self.table.delimiter != b',') =>
            {
                Ok(comma)
            }
            [Some(point), Some(comma)] => Err(format!(
                "{text:?} in the column {column} can mean {point} or {comma}: use one decimal mark, and no separator for thousands"
            )),
            [None, None] => Err(format!("expected a number like 0.25 in the column {column}, got {text:?}")),
        }
    }

    pub fn date(&self, column: &str) -> Result<Option<String>, String> {
        let text = self.text(column);
        let cause = match (dates(&text), self.table.dates.0) {
            _ if text.is_empty() => return Ok(None),
            ([Some(date), None] | [None, Some(date)], _)
            | ([Some(date), _], [true, false])
            | ([_, Some(date)], [false, true]) => {
                return Ok(Some(date));
            }
            ([Some(one), Some(other)], _) if one == other => return Ok(Some(one)),
            ([Some(one), Some(other)], _) => format!(": it can mean {one} or {other}"),
            _ if text.parse::<f64>().is_ok() => {
                ": format the column as dates before you export it".to_owned()
            }
            _ => ": it needs a day, a month and a year of four digits".to_owned(),
        };
        Err(format!("expected a date like 2026-12-01 or nothing in the column {column}, got {text:?}{cause}"))
    }

    /// What kind of row it is, if it holds no data.
    fn decoration(&self) -> Option<&'static str> {
        let mut words = self.fields.iter().map(folded).filter(|word| !word.is_empty());
        if words.clone().all(|word| ["ms", "usd", "date", "text", "yyyymmdd"].contains(&word.as_str())) {
            return Some("a row without values");
        }
        ["total", "totals", "grandtotal", "sum", "average"]
            .contains(&words.next()?.as_str())
            .then_some("a row of totals")
    }
}

fn field<'a>(heads: &Heads, fields: &'a StringRecord, column: &str) -> &'a str {
    let index = heads.iter().position(|head| *head == Some(column));
    index.and_then(|index| fields.get(index)).unwrap_or_default()
}

impl<'a> Columns<'a> {
    fn heads(&self, fields: &StringRecord) -> Heads<'a> {
        let names: Vec<String> = fields.iter().take(MOST_COLUMNS).map(folded).collect();
        let heads = names.iter().map(|name| {
            let alias =
                ALIASES.iter().find(|(alias, column)| alias == name && !names.contains(&folded(column)));
            self.known
                .iter()
                .copied()
                .find(|known| folded(known) == *name || alias.is_some_and(|(_, column)| column == known))
        });
        heads.collect()
    }

    /// The delimiter and the number of the first row that names most of the required columns.
    fn find_header(&self, text: &str) -> Result<(u8, usize), String> {
        let candidates = b",;\t".iter().copied().flat_map(|delimiter| {
            records(text, delimiter).take(MOST_TITLE_ROWS).enumerate().map(move |(index, fields)| {
                let heads = self.heads(&fields);
                let absent = self.required.iter().copied().filter(|column| !heads.contains(&Some(column)));
                (absent.collect::<Vec<_>>(), delimiter, index)
            })
        });
        let (absent, delimiter, index) =
            candidates.min_by_key(|(absent, ..)| absent.len()).unwrap_or((self.required.to_vec(), b',', 0));
        match absent.first() {
            None => Ok((delimiter, index)),
            Some(column) => Err(format!(
                "the header has no column {column}. It has to name at least {}",
                list(self.required)
            )),
        }
    }
}

fn text_of(bytes: &[u8]) -> Result<String, String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("this is a workbook or an archive: save the sheet as CSV".to_owned());
    }
    let mut text = decode(bytes);
    // Excel on Windows saves Western letters in one byte each.
    if std::str::from_utf8(bytes).is_err() && bytes[0].is_ascii() {
        text = bytes.iter().copied().map(char::from).collect();
    }
    text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Excel may name the delimiter in a line of its own.
    if text.starts_with("sep=") {
        text.replace_range(..text.find('\n').unwrap_or(text.len()), "");
    }
    Ok(text)
}

/// The rows that are not empty.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = StringRecord> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true).trim(csv::Trim::All);
    // Records of valid UTF-8 in memory have no errors, as their lengths may differ.
    let records = builder.from_reader(text.as_bytes()).into_records().flatten();
    records.filter(|fields| !fields.as_slice().is_empty())
}

/// Converts all rows, or says what is wrong with them. Columns may come in any order.
pub fn read<T>(
    file: &str,
    bytes: &[u8],
    columns: Columns,
    convert: impl Fn(&Row) -> Result<T, String>,
) -> Result<Rows<T>, Problems> {
    let text = text_of(bytes).map_err(|what| problem(file.to_owned(), what))?;
    let (delimiter, titles) = columns.find_header(&text).map_err(|what| problem(file.to_owned(), what))?;
    let mut records = records(&text, delimiter).skip(titles);
    let header = records.next().unwrap_or_default();
    let records: Vec<StringRecord> = records.collect();
    let heads = columns.heads(&header);
    let mut warnings = unread_columns(file, &columns, &header, &records);
    if titles > 0 {
        warnings.push(format!("{file}:{}: everything above this header is ignored", line(&text, &header)));
    }
    if records.is_empty() {
        warnings.push(format!("{file}: there is no row below the header"));
    }
    let amounts = records
        .iter()
        .flat_map(|fields| ["usd", "rtt_ms"].map(|column| numbers(column, field(&heads, fields, column))));
    let days = records.iter().map(|fields| dates(field(&heads, fields, "as_of")));
    let table = Table { numbers: Habit::of(amounts), dates: Habit::of(days), heads, delimiter };
    let (mut values, mut problems) = (Vec::new(), Vec::new());
    for fields in &records {
        let place = format!("{file}:{}", line(&text, fields));
        let row = Row { table: &table, fields };
        let value = if fields.iter().skip(table.heads.len()).any(|field| !field.is_empty()) {
            Err("this row has more fields than the first line: write numbers with a point, and quote texts"
                .to_owned())
        } else {
            convert(&row)
        };
        let mut further_lines = fields.iter().flat_map(|field| field.lines().skip(1));
        if further_lines.any(|line| line.split(char::from(delimiter)).count() >= columns.required.len()) {
            warnings.push(format!(
                "{place}: the following rows are read as one quoted text: is a quote not closed?"
            ));
        }
        match value.map_err(|what| (what, row.decoration())) {
            Ok(value) => values.push(value),
            Err((_, Some(kind))) => warnings.push(format!("{place}: {kind} is ignored")),
            Err((what, None)) => problems.push(problem(place, what)),
        }
        if problems.len() == MOST_PROBLEMS {
            break;
        }
    }
    if problems.is_empty() { Ok(Rows { values, warnings }) } else { Err(Problems(problems)) }
}

/// A warning for each column that has values, and an unknown or repeated name.
fn unread_columns(
    file: &str,
    columns: &Columns,
    header: &StringRecord,
    records: &[StringRecord],
) -> Vec<String> {
    let heads = columns.heads(header);
    let mut has_values = vec![false; heads.len()];
    for fields in records {
        has_values.iter_mut().zip(fields).for_each(|(has_value, field)| *has_value |= !field.is_empty());
    }
    let mut warnings = Vec::new();
    for (index, (head, name)) in heads.iter().zip(header).enumerate() {
        let cause = match (head, nearest(&name.to_lowercase(), columns.known.iter().copied())) {
            _ if !has_values[index] => continue,
            (Some(_), _) if !heads[..index].contains(head) => continue,
            (Some(_), _) => "an earlier one has this name".to_owned(),
            (None, Some(meant)) => format!("did you mean {meant}?"),
            (None, None) => format!("the columns are {}", list(columns.known)),
        };
        warnings.push(format!("{file}: column {}, {name:?}, is ignored: {cause}", index + 1));
    }
    warnings
}

/// The position of a record is before the line ends and empty lines that precede it.
fn line(text: &str, fields: &csv::StringRecord) -> u64 {
    let Some(position) = fields.position() else { return 0 };
    let before = text.bytes().skip(position.byte() as usize).take_while(|byte| matches!(byte, b'\r' | b'\n'));
    position.line() + before.filter(|byte| *byte == b'\n').count() as u64
}

fn problem(place: String, what: String) -> Problem {
    Problem { place, key: String::new(), what }
}

pub fn write(heads: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in std::iter::once(heads.iter().map(|head| (*head).to_owned()).collect()).chain(rows) {
        writer.write_record(row).expect("rows of one length are written into memory");
    }
    String::from_utf8_lossy(&writer.into_inner().unwrap_or_default()).into_owned()
}
