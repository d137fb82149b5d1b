//! `@Subscribe("TOPOLOGY")`, which makes the server push the topology and the procedure list whenever they
//! change. Pushes use the reserved handles in [`tollgate_protocol::volt::invocation`].

use super::{ResultTables, read_params};
use tollgate_node::calls::volt::SystemError;

/// Validates the parameter set and returns an empty result. On success, the caller subscribes the connection.
pub fn respond(params: &[u8]) -> Result<ResultTables, SystemError> {
    let params = read_params("@Subscribe", params)?;
    if params.is_empty() {
        return Err(SystemError::graceful("@Subscribe requires the parameter TOPOLOGY"));
    }

    for param in params {
        let name = param.as_str().unwrap_or(param.type_name());
        if !name.eq_ignore_ascii_case("TOPOLOGY") {
            return Err(SystemError::graceful(format!("Parameter \"{name}\" is not recognized/supported")));
        }
    }

    Ok(ResultTables::new())
}

#[cfg(test)]
mod tests {
    use super::{super::testing::*, *};

    #[test]
    fn only_topology_is_accepted() {
        assert_eq!(respond(&string_params(&["TOPOLOGY"])), Ok(ResultTables::new()));
        let error = respond(&string_params(&["x"])).unwrap_err();
        assert_eq!(error.text, "Parameter \"x\" is not recognized/supported");
        assert!(respond(&string_params(&[])).is_err());
    }
}
