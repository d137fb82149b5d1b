//! The TYPEINFO selector of `@SystemCatalog`, which lists the supported column types.

use super::{jdbc, tables::put_opt_i32};
use crate::system_tables::tables::{INTEGER, ResultTables, SMALLINT, STRING, TINYINT};
use tollgate_schema::types::{Type, VALUE_BYTES_MAX};

const TYPES: [Type; 9] = [
    Type::TinyInt,
    Type::SmallInt,
    Type::Integer,
    Type::BigInt,
    Type::Float,
    Type::Decimal,
    Type::Timestamp,
    Type::Varchar { max: VALUE_BYTES_MAX, in_bytes: true },
    Type::Varbinary { max: VALUE_BYTES_MAX },
];

// These are JDBC's `typePredBasic` and `typeSearchable`.
const SEARCH_BUT_NOT_LIKE: i16 = 2;
const SEARCH_ALL: i16 = 3;

pub(super) fn type_info() -> ResultTables {
    let columns = [
        ("TYPE_NAME", STRING),
        ("DATA_TYPE", INTEGER),
        ("PRECISION", INTEGER),
        ("LITERAL_PREFIX", STRING),
        ("LITERAL_SUFFIX", STRING),
        ("CREATE_PARAMS", STRING),
        ("NULLABLE", SMALLINT),
        ("CASE_SENSITIVE", TINYINT),
        ("SEARCHABLE", SMALLINT),
        ("UNSIGNED_ATTRIBUTE", TINYINT),
        ("FIXED_PREC_SCALE", TINYINT),
        ("AUTO_INCREMENT", TINYINT),
        ("LOCAL_TYPE_NAME", STRING),
        ("MINIMUM_SCALE", SMALLINT),
        ("MAXIMUM_SCALE", SMALLINT),
        ("SQL_DATA_TYPE", INTEGER),
        ("SQL_DATETIME_SUB", INTEGER),
        ("NUM_PREC_RADIX", INTEGER),
    ];

    ResultTables::new().with(&columns, TYPES, |row, column_type| {
        let jdbc = jdbc::describe(column_type);
        let is_text = matches!(column_type, Type::Varchar { .. });
        let (prefix, suffix) = match column_type {
            Type::Varchar { .. } | Type::Timestamp => (Some("'"), Some("'")),
            Type::Varbinary { .. } => (Some("x'"), Some("'")),
            _ => (None, None),
        };

        row.put_str(jdbc.name).put_i32(jdbc.code).put_i32(jdbc.size).put_opt_str(prefix).put_opt_str(suffix);
        row.put_opt_str(jdbc.octets.map(|_| "max_length")).put_i16(1).put_i8(i8::from(is_text));
        row.put_i16(if is_text { SEARCH_ALL } else { SEARCH_BUT_NOT_LIKE });
        row.put_i8(0).put_i8(i8::from(jdbc.scale.is_some())).put_i8(0).put_str(jdbc.name);

        for _ in 0..2 {
            match jdbc.scale {
                Some(scale) => row.put_i16(scale as i16),
                None => row.put_null(),
            };
        }

        row.put_null().put_null();
        put_opt_i32(row, jdbc.radix);
    })
}

#[cfg(test)]
mod tests {
    use super::{super::super::testing::*, *};

    #[test]
    fn one_row_for_each_type() {
        let rendered = render(&type_info());
        assert_eq!(rendered.lines().count(), 1 + TYPES.len());

        let decimal = "  DECIMAL | 3 | 38 | NULL | NULL | NULL | 1 | 0 | 2 | 0 | 1 | 0 | DECIMAL | 12 | 12 | NULL | \
             NULL | 10";
        assert!(rendered.lines().any(|line| line == decimal), "{rendered}");

        let varchar = "  VARCHAR | 12 | 1048576 | ' | ' | max_length | 1 | 1 | 3 | 0 | 0 | 0 | VARCHAR | NULL | NULL \
             | NULL | NULL | NULL";
        assert!(rendered.lines().any(|line| line == varchar), "{rendered}");
    }
}
