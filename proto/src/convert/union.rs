//! Conversion of unions, of the requests about them, and of their status.

use super::field::{
    ConvertError, all, at_most, filled, fitting, name, names, number, quoted, required, text, texts,
};
use super::problem::wire_problems;
use crate::api::{NewUnion, Sharing, TableOfUnion, UnionStatus, WithRemarks};
use crate::v1;
use prost::Message;
use regent_core::ids::Revision;
use regent_core::union::comparison::Comparison;
use regent_core::union::report::{Difference, LinkReport, Report, TableReport, WaitReason, Waiting};
use regent_core::union::rule::Rules;
use regent_core::union::{
    KEY_STEP, MAX_REPORTED_TABLES, MAX_TABLES, MEMBERS, Member, RegionNumber, SharedTable, TablePolicy,
    TableTerms, Union,
};
use std::collections::HashMap;

/// How many bytes the rules of one table may have. Those of all tables have to fit into one message.
const MAX_RULES: usize = 4_096;
/// The most reasons in a refusal, and the most failures in a report.
pub(super) const MAX_REASONS: usize = 32;
/// How many bytes the tables of a report may have. A longer message would end the stream that the lease needs.
const MAX_TABLE_BYTES: usize = 384 << 10;
/// The longest name in PostgreSQL, in bytes.
const MAX_NAME: usize = 63;

pub(super) fn region_number(field: &str, got: u32) -> Result<RegionNumber, ConvertError> {
    let checked = number(field, got.into(), 1..=KEY_STEP.unsigned_abs() - 1)?;
    Ok(checked as RegionNumber)
}

/// The name of something in PostgreSQL, of at most so many bytes.
pub(super) fn sql_name(field: &str, got: String, longest: usize) -> Result<String, ConvertError> {
    if (1..=longest).contains(&got.len()) && !got.contains('\0') {
        return Ok(got);
    }
    Err(ConvertError::new(field, format!("a name of 1 to {longest} bytes"), quoted(&got)))
}

pub(super) fn database(got: String) -> Result<String, ConvertError> {
    sql_name("database", got, MAX_NAME)
}

/// Two names, each quoted, and each of their characters a doubled quote.
pub(super) fn table_name(got: String) -> Result<String, ConvertError> {
    sql_name("table", got, 2 * (2 * MAX_NAME + 2) + 1)
}

pub(super) fn rules(
    columns: HashMap<String, String>,
    first_claims: Vec<String>,
) -> Result<Rules, ConvertError> {
    let texts = columns.iter().flat_map(|(column, rule)| [column, rule]).chain(&first_claims);
    let size: usize = texts.map(String::len).sum();
    if size > MAX_RULES {
        return Err(ConvertError::new(
            "columns",
            format!("rules of at most {MAX_RULES} bytes"),
            format!("{size} bytes"),
        ));
    }
    let mut rules = Rules::default();
    for (column, rule) in columns {
        let expected = "lww, lww:NAME, counter, max, min, set, flag or map";
        let parsed = rule.parse().map_err(|_| ConvertError::new("columns", expected, quoted(&rule)))?;
        rules.columns.insert(sql_name("columns", column, MAX_NAME)?, parsed);
    }
    for claim in first_claims {
        rules.first_claims.insert(sql_name("first_claims", claim, MAX_NAME)?);
    }
    Ok(rules)
}

/// A table with only its name and its rules.
pub(super) fn wire_rules(name: String, rules: Rules) -> v1::SharedTable {
    v1::SharedTable {
        name,
        columns: rules.columns.into_iter().map(|(column, rule)| (column, rule.into())).collect(),
        first_claims: rules.first_claims.into_iter().collect(),
        ..Default::default()
    }
}

impl From<TablePolicy> for v1::TablePolicy {
    fn from(policy: TablePolicy) -> v1::TablePolicy {
        v1::TablePolicy { deletes_win: policy.deletes_win, owned: policy.is_owned }
    }
}

impl From<v1::TablePolicy> for TablePolicy {
    fn from(policy: v1::TablePolicy) -> TablePolicy {
        TablePolicy { deletes_win: policy.deletes_win, is_owned: policy.owned }
    }
}

impl From<(String, SharedTable)> for v1::SharedTable {
    fn from((name, table): (String, SharedTable)) -> v1::SharedTable {
        let TableTerms { rules, fingerprint, parents, source } = table.terms;
        let (parents, source) = (parents.into_iter().collect(), source.map(u32::from));
        v1::SharedTable { number: table.number, fingerprint, parents, source, ..wire_rules(name, rules) }
    }
}

impl TryFrom<v1::SharedTable> for (String, SharedTable) {
    type Error = ConvertError;
    fn try_from(table: v1::SharedTable) -> Result<(String, SharedTable), ConvertError> {
        let terms = TableTerms {
            rules: rules(table.columns, table.first_claims)?,
            fingerprint: table.fingerprint,
            parents: texts("parents", table.parents, MAX_TABLES)?,
            source: table.source.map(|source| region_number("source", source)).transpose()?,
        };
        number("number", table.number.into(), 1..=i32::MAX.unsigned_abs().into())?;
        Ok((table_name(table.name)?, SharedTable { number: table.number, terms }))
    }
}

impl From<WithRemarks<(String, SharedTable)>> for v1::SharedTable {
    fn from(WithRemarks { plan, remarks }: WithRemarks<(String, SharedTable)>) -> v1::SharedTable {
        v1::SharedTable { warnings: remarks, ..plan.into() }
    }
}

impl TryFrom<v1::SharedTable> for WithRemarks<(String, SharedTable)> {
    type Error = ConvertError;
    fn try_from(mut table: v1::SharedTable) -> Result<Self, ConvertError> {
        let remarks = std::mem::take(&mut table.warnings);
        Ok(WithRemarks { plan: table.try_into()?, remarks })
    }
}

impl From<Union> for v1::Union {
    fn from(union: Union) -> v1::Union {
        let members = union.members.into_iter().map(|(group, member)| v1::UnionMember {
            group: group.into(),
            region: member.region.into(),
            number: member.number.into(),
        });
        v1::Union {
            name: union.name.into(),
            id: union.id,
            revision: union.revision.0,
            database: union.database,
            members: members.collect(),
            tables: union.tables.into_iter().map(Into::into).collect(),
            last_table: union.last_table,
            deleted: union.is_deleted,
            layout: (!union.layout.is_default()).then(|| Box::new(union.layout.into())),
        }
    }
}

impl TryFrom<v1::Union> for Union {
    type Error = ConvertError;
    fn try_from(union: v1::Union) -> Result<Union, ConvertError> {
        at_most("members", union.members.len(), *MEMBERS.end())?;
        at_most("tables", union.tables.len(), MAX_REPORTED_TABLES)?;
        let members = union.members.into_iter().map(|member| {
            let (number, region) = (region_number("number", member.number)?, name("region", member.region)?);
            Ok((name("group", member.group)?, Member { number, region }))
        });
        Ok(Union {
            name: name("name", union.name)?,
            id: union.id,
            revision: Revision(union.revision),
            database: database(union.database)?,
            members: members.collect::<Result<_, ConvertError>>()?,
            tables: union.tables.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            last_table: union.last_table,
            is_deleted: union.deleted,
            layout: (*union.layout.unwrap_or_default()).try_into()?,
        })
    }
}

impl From<NewUnion> for v1::CreateUnionRequest {
    fn from(new: NewUnion) -> v1::CreateUnionRequest {
        let groups = new.groups.into_iter().map(Into::into).collect();
        v1::CreateUnionRequest { union: new.union.into(), database: new.database, groups }
    }
}

impl TryFrom<v1::CreateUnionRequest> for NewUnion {
    type Error = ConvertError;
    fn try_from(request: v1::CreateUnionRequest) -> Result<NewUnion, ConvertError> {
        let (union, database) = (name("union", request.union)?, database(request.database)?);
        Ok(NewUnion { union, database, groups: names("groups", request.groups)? })
    }
}

impl TableOfUnion {
    pub fn read(union: String, table: String) -> Result<TableOfUnion, ConvertError> {
        Ok(TableOfUnion { union: name("union", union)?, table: table_name(table)? })
    }
}

impl From<Sharing> for v1::ShareTableRequest {
    fn from(sharing: Sharing) -> v1::ShareTableRequest {
        let v1::SharedTable { name, columns, first_claims, .. } =
            wire_rules(sharing.table.table, sharing.rules);
        let (union, dry_run) = (sharing.table.union.into(), sharing.is_dry_run);
        v1::ShareTableRequest { union, table: name, columns, first_claims, dry_run }
    }
}

impl TryFrom<v1::ShareTableRequest> for Sharing {
    type Error = ConvertError;
    fn try_from(request: v1::ShareTableRequest) -> Result<Sharing, ConvertError> {
        Ok(Sharing {
            table: TableOfUnion::read(request.union, request.table)?,
            rules: rules(request.columns, request.first_claims)?,
            is_dry_run: request.dry_run,
        })
    }
}

impl From<Comparison> for v1::Comparison {
    fn from(comparison: Comparison) -> v1::Comparison {
        let Comparison { table, rows, different_parts, open_parts } = comparison;
        let rows = rows.into_iter().map(|(region, count)| (region.into(), count)).collect();
        v1::Comparison { table, rows, different_parts, open_parts }
    }
}

impl TryFrom<v1::Comparison> for Comparison {
    type Error = ConvertError;
    fn try_from(comparison: v1::Comparison) -> Result<Comparison, ConvertError> {
        let v1::Comparison { table, rows, different_parts, open_parts } = comparison;
        let rows = rows.into_iter().map(|(region, count)| Ok((name("rows", region)?, count)));
        let mut rows: Vec<_> = rows.collect::<Result<_, ConvertError>>()?;
        rows.sort();
        Ok(Comparison { table: filled("table", table)?, rows, different_parts, open_parts })
    }
}

impl From<UnionStatus> for v1::UnionStatus {
    fn from(status: UnionStatus) -> v1::UnionStatus {
        let reports = status.reports.into_iter().map(|(group, report)| (group.into(), report.into()));
        v1::UnionStatus {
            union: Some(status.union.into()),
            reports: reports.collect(),
            problems: wire_problems(status.problems),
        }
    }
}

impl TryFrom<v1::UnionStatus> for UnionStatus {
    type Error = ConvertError;
    fn try_from(status: v1::UnionStatus) -> Result<UnionStatus, ConvertError> {
        let reports = status
            .reports
            .into_iter()
            .map(|(group, report)| Ok((name("reports", group)?, report.try_into()?)));
        Ok(UnionStatus {
            union: required("union", status.union)?.try_into()?,
            reports: reports.collect::<Result<_, ConvertError>>()?,
            problems: all("problems", required("problems", status.problems)?.problems)?,
        })
    }
}

impl From<Report> for v1::UnionReport {
    fn from(report: Report) -> v1::UnionReport {
        let links = report.links.into_iter().map(|link| {
            let LinkReport { region, silent_ms, lag_ms, gap_ms, kept_bytes, room_bytes, is_decoding } = link;
            v1::LinkReport {
                region: region.into(),
                silent_ms,
                lag_ms,
                gap_ms,
                kept_bytes,
                room_bytes,
                is_decoding,
            }
        });
        let differences = report.differences.into_iter().take(MAX_REASONS).map(|difference| {
            let Difference { table, region, rows, key, .. } = difference;
            v1::TableDifference { table, region: region.into(), rows, key: fitting(key) }
        });
        v1::UnionReport {
            differences: differences.collect(),
            hazards: report.hazards.into_iter().take(MAX_REASONS).map(fitting).collect(),
            links: links.collect(),
            tables: fitting_tables(report.tables),
            database: Some(report.database.into()),
            failures: report.failures.into_iter().take(MAX_REASONS).map(fitting).collect(),
        }
    }
}

/// If not all fit, those with waiting states are kept.
fn fitting_tables(mut tables: Vec<TableReport>) -> Vec<v1::TableReport> {
    tables.sort_by_key(|table| table.waiting.is_empty());
    let mut bytes = 0;
    let tables =
        tables.into_iter().take(MAX_REPORTED_TABLES).map(v1::TableReport::from).take_while(|table| {
            bytes += table.encoded_len();
            bytes <= MAX_TABLE_BYTES
        });
    tables.collect()
}

impl TryFrom<v1::UnionReport> for Report {
    type Error = ConvertError;
    fn try_from(report: v1::UnionReport) -> Result<Report, ConvertError> {
        at_most("links", report.links.len(), *MEMBERS.end())?;
        at_most("tables", report.tables.len(), MAX_REPORTED_TABLES)?;
        let links = report.links.into_iter().map(|link| {
            let v1::LinkReport { region, silent_ms, lag_ms, gap_ms, kept_bytes, room_bytes, is_decoding } =
                link;
            let region = region_number("region", region)?;
            Ok(LinkReport { region, silent_ms, lag_ms, gap_ms, kept_bytes, room_bytes, is_decoding })
        });
        at_most("differences", report.differences.len(), MAX_REASONS)?;
        let differences =
            report.differences.into_iter().map(|v1::TableDifference { table, region, rows, key }| {
                Ok(Difference::new(table, region_number("region", region)?, rows, text("key", key)?))
            });
        Ok(Report {
            database: report.database.unwrap_or_default().try_into()?,
            differences: differences.collect::<Result<_, ConvertError>>()?,
            hazards: texts("hazards", report.hazards, MAX_REASONS)?,
            links: links.collect::<Result<_, ConvertError>>()?,
            tables: report.tables.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            failures: texts("failures", report.failures, MAX_REASONS)?,
        })
    }
}

impl From<TableReport> for v1::TableReport {
    fn from(table: TableReport) -> v1::TableReport {
        let TableReport {
            number, joined, conflicts, lost_values, returned_rows, unsent_rows, waiting, ..
        } = table;
        let policy = table.policy.map(Into::into);
        let definition = table.name.map(|name| wire_rules(name, table.rules));
        let waiting = waiting.into_iter().map(|Waiting { reason, count, oldest_ms, detail }| {
            v1::WaitingStates { reason: reason.word().to_owned(), count, oldest_ms, detail: fitting(detail) }
        });
        let waiting = waiting.collect();
        v1::TableReport {
            number,
            joined,
            conflicts,
            lost_values,
            returned_rows,
            unsent_rows,
            waiting,
            definition,
            policy,
            merges: table.merges,
        }
    }
}

impl TryFrom<v1::TableReport> for TableReport {
    type Error = ConvertError;
    fn try_from(table: v1::TableReport) -> Result<TableReport, ConvertError> {
        let v1::TableReport {
            number,
            joined,
            conflicts,
            lost_values,
            returned_rows,
            unsent_rows,
            waiting,
            ..
        } = table;
        at_most("waiting", waiting.len(), MAX_REASONS)?;
        let waiting = waiting.into_iter().map(|v1::WaitingStates { reason, count, oldest_ms, detail }| {
            let reason = WaitReason::named(&reason);
            Ok(Waiting { reason, count, oldest_ms, detail: text("detail", detail)? })
        });
        let waiting = waiting.collect::<Result<_, ConvertError>>()?;
        let name =
            table.definition.as_ref().map(|definition| table_name(definition.name.clone())).transpose()?;
        let definition = table.definition.unwrap_or_default();
        let merges = table.merges.into_iter().map(|index| sql_name("merges", index, MAX_NAME));
        Ok(TableReport {
            number,
            joined,
            conflicts,
            lost_values,
            returned_rows,
            unsent_rows,
            waiting,
            name,
            rules: rules(definition.columns, definition.first_claims)?,
            policy: table.policy.map(Into::into),
            merges: merges.collect::<Result<_, _>>()?,
        })
    }
}
