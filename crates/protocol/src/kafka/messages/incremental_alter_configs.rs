//! IncrementalAlterConfigs: changes individual settings of a topic or broker.

use super::{codes::ErrorCode, message::message};

message! {
    struct IncrementalAlterConfigsRequest {
        resources: Vec<AlterConfigsResource>;
        validate_only: bool;
    }

    struct AlterConfigsResource {
        /// 2: topic; 4: broker.
        resource_type: i8;
        resource_name: String;
        configs: Vec<AlterableConfig>;
    }

    struct AlterableConfig {
        name: String;
        /// 0: set; 1: reset to the default; 2: append to a list; 3: remove from a list.
        config_operation: i8;
        value: Option<String>;
    }

    struct IncrementalAlterConfigsResponse {
        throttle_time_ms: i32;
        responses: Vec<AlterConfigsResourceResponse>;
    }

    struct AlterConfigsResourceResponse {
        error: ErrorCode;
        error_message: Option<String>;
        resource_type: i8;
        resource_name: String;
    }
}
