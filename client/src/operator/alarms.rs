//! A node's status, with the stable codes of its alarms.

use candor_macros::compiled_once;
use candor_proto::cluster_v1::{GetStatusRequest, GetStatusResponse};
use candor_proto::{AlarmCode, header};
use tonic::Response;

use super::Operator;
use crate::error::Error;

/// A node's view of the cluster, and its alarms.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The status, as [`Operator::status`] returns it.
    pub status: GetStatusResponse,
    /// One alarm for each message in the status's `trouble`.
    pub alarms: Vec<Alarm>,
}

/// A problem that a node reports about itself or the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Alarm {
    /// The stable code. `None` if this SDK is too old to know it.
    pub code: Option<AlarmCode>,
    /// A description for people. Its wording can change between releases.
    pub message: String,
}

impl Operator {
    /// Like [`Operator::status`], but also returns the code of each alarm.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn status_with_alarms(&self) -> Result<NodeStatus, Error> {
        self.call(GetStatusRequest {}, async |mut client, request| {
            let response = client.get_status(request).await?;
            Ok(Response::new(NodeStatus::from_response(response)))
        })
        .await
    }
}

impl NodeStatus {
    fn from_response(response: Response<GetStatusResponse>) -> Self {
        let (metadata, status, _) = response.into_parts();
        let mut codes = metadata
            .get(header::ALARM_CODES)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .split(',');

        let alarms = status
            .trouble
            .iter()
            .map(|message| Alarm {
                code: codes.next().and_then(AlarmCode::parse),
                message: message.clone(),
            })
            .collect();
        Self { status, alarms }
    }
}

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataValue;

    use super::*;

    #[test]
    fn an_alarm_without_a_known_code_is_still_reported() {
        for (value, expected) in [
            (None, [None, None]),
            (Some("DISK_SLOW"), [Some(AlarmCode::DiskSlow), None]),
            (
                Some("NEW,DISK_STALLED"),
                [None, Some(AlarmCode::DiskStalled)],
            ),
        ] {
            let mut response = Response::new(GetStatusResponse {
                trouble: vec!["first".to_owned(), "second".to_owned()],
                ..GetStatusResponse::default()
            });
            if let Some(value) = value {
                let value = MetadataValue::from_static(value);
                response.metadata_mut().insert(header::ALARM_CODES, value);
            }

            let alarms = NodeStatus::from_response(response).alarms;
            let codes: Vec<_> = alarms.iter().map(|alarm| alarm.code).collect();
            assert_eq!(codes, expected);
        }
    }
}
