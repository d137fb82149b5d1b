//! Serializes result tables to JSON directly from the response bytes.
//!
//! DECIMAL is written as a string to preserve precision, VARBINARY as hexadecimal, and TIMESTAMP as
//! microseconds since the Unix epoch.

use serde::{
    Serialize, Serializer,
    ser::{Error, SerializeMap, SerializeSeq},
};
use tollgate_procedures::json::{JsonValue, Style};
use tollgate_schema::{
    codec::{
        CodecError, RawParam, RowReader, TableReader, code,
        response::{self, APP_STATUS_NOT_SET, Response, Tables},
    },
    mask::Mask,
    types::Type,
};
use utoipa::ToSchema;

/// The result of a successful procedure call.
#[derive(Serialize, ToSchema)]
pub(crate) struct ProcedureResult<'a> {
    /// Always `ok`.
    status: &'static str,
    /// The status code that the procedure set, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    app_status: Option<i8>,
    /// The messages of `RAISE NOTICE`, `INFO` and `WARNING`, each with `severity`, `sqlstate` and `message`.
    #[serde(skip_serializing_if = "Option::is_none")]
    notices: Option<Vec<serde_json::Value>>,
    #[schema(value_type = Vec<ResultTable<'a>>)]
    results: TypedTables<'a>,
}

impl<'a> ProcedureResult<'a> {
    /// `types` are the procedure's result types, if it declares them.
    pub(crate) fn new(response: &Response<'a>, types: &'a [Vec<Type>]) -> ProcedureResult<'a> {
        let notices = response::notices(response.app_status_text.unwrap_or_default());
        let notices: Vec<_> = notices.filter_map(|notice| serde_json::from_str(notice).ok()).collect();
        ProcedureResult {
            status: "ok",
            app_status: (response.app_status != APP_STATUS_NOT_SET).then_some(response.app_status),
            notices: (!notices.is_empty()).then_some(notices),
            results: TypedTables(response.tables, types),
        }
    }
}

/// Returns the column types of a response that describes its own tables.
pub(crate) fn described_types(response: &Response<'_>) -> Option<Vec<Vec<Type>>> {
    let text = response.app_status_text?;
    let physical = |table: TableReader<'_>| {
        table.columns().filter_map(|(_, type_code)| code::to_type(type_code)).collect()
    };
    let mut types: Vec<Vec<Type>> = response.tables.iter().flatten().map(physical).collect();
    for (name, table, column) in response::typed_columns(text) {
        *types.get_mut(table)?.get_mut(column)? = if name == "UUID" { Type::Uuid } else { Type::Boolean };
    }

    Some(types)
}

/// A JSON array of tables, each of which is converted to `T` as it is serialized.
pub(crate) struct ByTable<'a, T>(pub(crate) Tables<'a>, pub(crate) fn(TableReader<'a>) -> T);

impl<T: Serialize> Serialize for ByTable<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(usize::from(self.0.count)))?;
        for table in self.0.iter() {
            list.serialize_element(&self.1(table.map_err(S::Error::custom)?))?;
        }
        list.end()
    }
}

/// A JSON array of [`ResultTable`]s, with the declared column types of each.
struct TypedTables<'a>(Tables<'a>, &'a [Vec<Type>]);

impl Serialize for TypedTables<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(None)?;
        for (position, table) in self.0.iter().enumerate() {
            let types = self.1.get(position).map_or(&[][..], Vec::as_slice);
            list.serialize_element(&ResultTable::new(table.map_err(S::Error::custom)?, types))?;
        }
        list.end()
    }
}

/// The columns and rows of a result.
#[derive(Serialize, ToSchema)]
pub(crate) struct ResultTable<'a> {
    columns: Vec<ResultColumn<'a>>,
    /// Each row has one value per column.
    #[schema(value_type = Vec<Vec<serde_json::Value>>)]
    rows: RowArrays<'a>,
}

#[derive(Serialize, ToSchema)]
struct ResultColumn<'a> {
    name: &'a str,
    /// The SQL type, such as `BIGINT`.
    #[serde(rename = "type")]
    type_name: &'static str,
}

impl<'a> ResultTable<'a> {
    fn new(table: TableReader<'a>, types: &'a [Type]) -> ResultTable<'a> {
        // A replayed reply can predate a schema change.
        let is_current = table.columns().map(|(_, code)| code).eq(types.iter().copied().map(code::from_type));
        let types = if is_current { types } else { &[] };
        let columns = table.columns().enumerate().map(|(position, (name, code))| {
            let type_name = match types.get(position) {
                Some(Type::Boolean) => "BOOLEAN",
                Some(Type::Uuid) => "UUID",
                _ => code::name(code),
            };
            ResultColumn { name, type_name }
        });

        ResultTable { columns: columns.collect(), rows: RowArrays(table, types) }
    }
}

/// The rows of a table, serialized as `[[cell, …], …]`.
pub(crate) struct RowArrays<'a>(pub(crate) TableReader<'a>, pub(crate) &'a [Type]);

impl Serialize for RowArrays<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Cells<'a>(RowReader<'a>, &'a [Type]);
        impl Serialize for Cells<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut list = serializer.serialize_seq(None)?;
                for (position, cell) in self.0.enumerate() {
                    list.serialize_element(&json_cell::<S>(cell, self.1.get(position))?)?;
                }
                list.end()
            }
        }

        let mut list = serializer.serialize_seq(None)?;
        for row in self.0.rows() {
            list.serialize_element(&Cells(row.map_err(S::Error::custom)?, self.1))?;
        }

        list.end()
    }
}

/// The rows of a table, serialized as `[{"column": cell, …}, …]`.
pub(crate) struct RowObjects<'a>(pub(crate) TableReader<'a>);

impl Serialize for RowObjects<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let names: Vec<&str> = self.0.columns().map(|(name, _)| name).collect();
        let mut list = serializer.serialize_seq(None)?;
        for row in self.0.rows() {
            list.serialize_element(&Named {
                names: &names,
                cells: row.map_err(S::Error::custom)?,
                types: &[],
                mask: None,
            })?;
        }

        list.end()
    }
}

/// The remaining cells of a row, serialized as an object with `names` as its keys.
pub(crate) struct Named<'a> {
    pub(crate) names: &'a [&'a str],
    pub(crate) cells: RowReader<'a>,
    /// The declared column types, if known.
    pub(crate) types: &'a [Type],
    /// The personal data mask of the row's table.
    pub(crate) mask: Option<&'a Mask>,
}

impl Serialize for Named<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.names.len()))?;
        for (position, (name, cell)) in self.names.iter().zip(self.cells).enumerate() {
            let cell = json_cell::<S>(cell, self.types.get(position))?;
            match self.mask.and_then(|mask| mask.named(name, &cell.value.to_value()?)) {
                Some(substitute) => {
                    map.serialize_entry(name, &JsonValue::new(&substitute, cell.is_boolean, Style::Policy))?
                }
                None => map.serialize_entry(name, &cell)?,
            }
        }

        map.end()
    }
}

fn json_cell<'a, S: Serializer>(
    cell: Result<RawParam<'a>, CodecError>,
    declared: Option<&Type>,
) -> Result<JsonValue<'a>, S::Error> {
    let value = cell.map_err(S::Error::custom)?;
    Ok(JsonValue { value, is_boolean: declared == Some(&Type::Boolean), style: Style::Procedure })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::{
        codec::{TableHeader, TableWriter},
        types::{Type, VARCHAR_DEFAULT},
        value::Decimal,
    };

    fn table() -> Vec<u8> {
        let binary = Type::Varbinary { max: 4 };
        let header = TableHeader::new([
            ("ID", Type::BigInt),
            ("AMOUNT", Type::Decimal),
            ("NAME", VARCHAR_DEFAULT),
            ("BYTES", binary),
            ("AT", Type::Timestamp),
            ("RATIO", Type::Float),
        ]);

        let mut bytes = Vec::new();
        let mut table = TableWriter::new(&mut bytes, &header);
        table.row(|row| {
            row.put_i64(i64::MAX).put_decimal(Decimal(1)).put_str("a\"é").put_bytes(&[0, 255]);
            row.put_timestamp(-1).put_f64(0.5);
        });
        table.row(|row| {
            row.put_null().put_null().put_null().put_null().put_null().put_null();
        });
        table.finish();

        bytes
    }

    #[test]
    fn numbers_keep_full_precision() {
        let bytes = table();
        let response = Response::success(1, Tables { count: 1, bytes: &bytes });
        let expected = r#"{"status":"ok","results":[{"columns":[{"name":"ID","type":"BIGINT"},
            {"name":"AMOUNT","type":"DECIMAL"},{"name":"NAME","type":"VARCHAR"},{"name":"BYTES","type":"VARBINARY"},
            {"name":"AT","type":"TIMESTAMP"},{"name":"RATIO","type":"FLOAT"}],
            "rows":[[9223372036854775807,"0.000000000001","a\"é","00FF",-1,0.5],[null,null,null,null,null,null]]}]}"#;
        assert_eq!(
            serde_json::to_string(&ProcedureResult::new(&response, &[])).unwrap(),
            expected.replace("\n            ", "")
        );

        let response = Response { app_status: 3, ..Response::success(1, Tables::default()) };
        assert_eq!(
            serde_json::to_string(&ProcedureResult::new(&response, &[])).unwrap(),
            r#"{"status":"ok","app_status":3,"results":[]}"#
        );
    }

    #[test]
    fn rows_serialize_as_objects() {
        let bytes = table();
        let tables = Tables { count: 1, bytes: &bytes };
        let json = serde_json::to_string(&ByTable(tables, RowObjects)).unwrap();
        let start = r#"[[{"ID":9223372036854775807,"AMOUNT":"0.000000000001","NAME":"a\"é","BYTES":"00FF""#;
        assert!(json.starts_with(start), "{json}");
    }

    #[test]
    fn truncated_tables_return_errors() {
        let mut bytes = table();
        let offset = bytes.len() - 20;
        bytes[offset] ^= 0x55;

        let tables = Tables { count: 1, bytes: &bytes };
        for cut in 0..bytes.len() {
            let mut cut_table = bytes[..cut.max(4)].to_vec();
            let length = (cut_table.len() as i32 - 4).to_be_bytes();
            cut_table[..4].copy_from_slice(&length);
            let tables = Tables { count: 1, bytes: &cut_table };
            assert!(serde_json::to_string(&TypedTables(tables, &[])).is_err(), "cut at {cut}");
        }

        let _ = serde_json::to_string(&TypedTables(tables, &[]));
    }
}
