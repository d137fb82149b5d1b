//! Condition names and their SQLSTATE codes.

/// The codes of the errors that a procedure can encounter or is likely to raise, each followed by its name.
const CONDITIONS: &str = "
    0A000 feature_not_supported  20000 case_not_found  21000 cardinality_violation  22000 data_exception
    22001 string_data_right_truncation  22003 numeric_value_out_of_range  22004 null_value_not_allowed
    22005 error_in_assignment  22007 invalid_datetime_format  22008 datetime_field_overflow
    22009 invalid_time_zone_displacement_value  22011 substring_error  22012 division_by_zero
    22015 interval_field_overflow  22018 invalid_character_value_for_cast  2201B invalid_regular_expression
    2201E invalid_argument_for_logarithm  2201F invalid_argument_for_power_function
    2201W invalid_row_count_in_limit_clause  22021 character_not_in_repertoire  22023 invalid_parameter_value
    22025 invalid_escape_sequence  22026 string_data_length_mismatch  2202E array_subscript_error
    22032 invalid_json_text  22P01 floating_point_exception  22P02 invalid_text_representation
    23000 integrity_constraint_violation  23001 restrict_violation  23502 not_null_violation
    23503 foreign_key_violation  23505 unique_violation  23514 check_violation  23P01 exclusion_violation
    25000 invalid_transaction_state  28000 invalid_authorization_specification  28P01 invalid_password
    40000 transaction_rollback  40001 serialization_failure  40P01 deadlock_detected
    42000 syntax_error_or_access_rule_violation  42501 insufficient_privilege  42601 syntax_error
    42703 undefined_column  42704 undefined_object  42710 duplicate_object  42804 datatype_mismatch
    42883 undefined_function  42P01 undefined_table  53000 insufficient_resources
    53400 configuration_limit_exceeded  54000 program_limit_exceeded  55000 object_not_in_prerequisite_state
    55006 object_in_use  55P03 lock_not_available  57014 query_canceled  P0000 plpgsql_error
    P0001 raise_exception  P0002 no_data_found  P0003 too_many_rows  P0004 assert_failure
    XX000 internal_error  XX001 data_corrupted";

/// Returns the SQLSTATE for a condition name or for a well-formed code.
pub(crate) fn sqlstate(name: &str) -> Option<&str> {
    if name.len() == 5 && name.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase()) {
        return Some(name);
    }
    let words = CONDITIONS.split_ascii_whitespace();
    words.clone().zip(words.skip(1)).find(|(_, known)| *known == name).map(|(code, _)| code)
}

/// Returns whether a handler for `condition` catches an error. `None` stands for `OTHERS`.
pub(crate) fn catches(condition: Option<&str>, sqlstate: &str) -> bool {
    match condition {
        None => !matches!(sqlstate, "P0004" | "57014"),
        Some(code) => sqlstate.starts_with(code.strip_suffix("000").unwrap_or(code)),
    }
}
