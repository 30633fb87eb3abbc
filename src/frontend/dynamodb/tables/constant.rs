//! The operations that tools call to look around, and whose answers never change.

use serde_json::json;

use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::Call;
use crate::frontend::dynamodb::error::ApiError;

/// `DescribeLimits`. These are Amazon's default quotas, and nothing enforces them.
pub async fn limits((): (), _: Call) -> Result<Answer, ApiError> {
    let mut answer = Answer::of("AccountMaxReadCapacityUnits", 80_000);
    answer.add("AccountMaxWriteCapacityUnits", 80_000);
    answer.add("TableMaxReadCapacityUnits", 40_000);
    answer.add("TableMaxWriteCapacityUnits", 40_000);
    Ok(answer)
}

/// `DescribeEndpoints`. A client keeps the address that it has used, which may be that of a load balancer.
pub async fn endpoints((): (), call: Call) -> Result<Answer, ApiError> {
    Ok(Answer::of("Endpoints", json!([{ "Address": call.host, "CachePeriodInMinutes": 1_440 }])))
}
