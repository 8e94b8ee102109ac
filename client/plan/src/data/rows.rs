//! CSV files, also as spreadsheets save them.

use crate::units::list;
use regent_config::{Problem, Problems, decode};

/// A wrong column would make a problem of each row.
const MOST_PROBLEMS: usize = 10;

pub struct Row<'a> {
    heads: &'a [String],
    fields: csv::StringRecord,
    /// Where fields are not separated by commas, numbers may have a decimal comma.
    has_decimal_comma: bool,
}

impl Row<'_> {
    /// Empty if there is no such column.
    pub fn text(&self, column: &str) -> String {
        let index = self.heads.iter().position(|head| head == column);
        index.and_then(|index| self.fields.get(index)).unwrap_or_default().to_owned()
    }

    pub fn name(&self, column: &str) -> Result<String, String> {
        let name = self.text(column).to_lowercase();
        if name.is_empty() { Err(format!("the column {column} is empty")) } else { Ok(name) }
    }

    pub fn number(&self, column: &str) -> Result<f64, String> {
        let text = self.text(column);
        let plain = if self.has_decimal_comma { text.replace(',', ".") } else { text.clone() };
        let number = plain.parse().ok().filter(|number: &f64| number.abs() < 1e9);
        number.ok_or_else(|| format!("expected a number like 0.25 in the column {column}, got {text:?}"))
    }

    pub fn date(&self, column: &str) -> Result<Option<String>, String> {
        let text = self.text(column);
        let parts: Vec<Option<u16>> = text.split('-').map(|part| part.parse().ok()).collect();
        match parts[..] {
            _ if text.is_empty() => Ok(None),
            [Some(year @ 1_000..=9_999), Some(month @ 1..=12), Some(day @ 1..=31)] => {
                Ok(Some(format!("{year}-{month:02}-{day:02}")))
            }
            _ => Err(format!(
                "expected a date like 2026-12-01 or nothing in the column {column}, got {text:?}"
            )),
        }
    }
}

/// Converts all rows, or says what is wrong with them. Columns may come in any order, and others are ignored.
pub fn read<T>(
    file: &str,
    bytes: &[u8],
    required: &[&str],
    convert: impl Fn(&Row) -> Result<T, String>,
) -> Result<Vec<T>, Problems> {
    let mut text = decode(bytes);
    // Excel may name the delimiter in a line of its own.
    if text.starts_with("sep=") {
        text.replace_range(..text.find(['\r', '\n']).unwrap_or(text.len()), "");
    }
    let first_line = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
    let delimiter =
        [b',', b';', b'\t'].into_iter().find(|byte| first_line.as_bytes().contains(byte)).unwrap_or(b',');
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true).trim(csv::Trim::All);
    // Records of valid UTF-8 in memory have no errors, as their lengths may differ.
    let records = builder.from_reader(text.as_bytes()).into_records().flatten();
    let mut records = records.filter(|fields| fields.iter().any(|field| !field.is_empty()));
    let heads: Vec<String> = records.next().unwrap_or_default().iter().map(str::to_lowercase).collect();
    if let Some(absent) = required.iter().find(|column| !heads.iter().any(|head| head == *column)) {
        let what =
            format!("the first line has no column {absent}. It has to name at least {}", list(required));
        return Err(problem(file.to_owned(), what).into());
    }
    let (mut values, mut problems) = (Vec::new(), Vec::new());
    for fields in records {
        let place = format!("{file}:{}", line(&text, &fields));
        let value = if fields.iter().skip(heads.len()).any(|field| !field.is_empty()) {
            Err("this row has more fields than the first line: write numbers with a point, and quote texts"
                .to_owned())
        } else {
            convert(&Row { heads: &heads, fields, has_decimal_comma: delimiter != b',' })
        };
        match value {
            Ok(value) => values.push(value),
            Err(what) => problems.push(problem(place, what)),
        }
        if problems.len() == MOST_PROBLEMS {
            break;
        }
    }
    if problems.is_empty() { Ok(values) } else { Err(Problems(problems)) }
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
