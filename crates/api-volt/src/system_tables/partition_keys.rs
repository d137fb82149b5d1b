//! `@GetPartitionKeys(type)`, which returns one key per partition. Clients use these keys to call a procedure
//! on every partition.

use super::{
    read_params,
    tables::{BINARY, INTEGER, ResultTables, STRING},
};
use tollgate_node::calls::volt::SystemError;
use tollgate_schema::ring::{KeyKind, Ring};

/// Builds the result table for the key type named in the parameter set `params`.
pub fn respond(params: &[u8], ring: &Ring) -> Result<ResultTables, SystemError> {
    let params = read_params("@GetPartitionKeys", params)?;
    let [name] = params[..] else {
        return Err(SystemError::graceful("@GetPartitionKeys takes one parameter, the type of the key"));
    };

    let name = name.as_str().unwrap_or(name.type_name());
    let (kind, key_type) = match name.to_ascii_uppercase().as_str() {
        "INTEGER" => (KeyKind::Integer, INTEGER),
        "STRING" | "VARCHAR" => (KeyKind::Varchar, STRING),
        "VARBINARY" => (KeyKind::Varbinary, BINARY),
        _ => {
            return Err(SystemError::graceful(format!(
                "invalid partition key type {name}: expected INTEGER, STRING or VARBINARY"
            )));
        }
    };

    let columns = [("PARTITION_ID", INTEGER), ("PARTITION_KEY", key_type)];
    Ok(ResultTables::new().with(&columns, (0..).zip(ring.keys(kind)), |row, (partition, key)| {
        row.put_i32(partition);
        match kind {
            KeyKind::Integer => row.put_i32(key),
            KeyKind::Varchar => row.put_str(&key.to_string()),
            KeyKind::Varbinary => row.put_bytes(&key.to_be_bytes()),
        };
    }))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{super::testing::*, *};

    #[test]
    fn keys_of_each_kind() {
        let ring = Ring::new(2);
        expect![[r#"
            PARTITION_ID | PARTITION_KEY
              0 | 0
              1 | 2
        "#]]
        .assert_eq(&render(&respond(&string_params(&["integer"]), &ring).unwrap()));
        assert!(respond(&string_params(&["VARCHAR"]), &ring).is_ok());
        assert!(render(&respond(&string_params(&["VARBINARY"]), &ring).unwrap()).contains("4 bytes"));
        assert!(respond(&string_params(&["FLOAT"]), &ring).is_err());
        assert!(respond(&string_params(&[]), &ring).is_err());
    }
}
