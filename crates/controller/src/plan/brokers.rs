//! Brokers come, live and go.

use tarn_metadata::{BrokerImage, Image, PartitionImage, Record};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::{
    BrokerHeartbeatRequest, BrokerRegistrationChangeRecord, BrokerRegistrationRequest,
    RegisterBrokerRecord, UnregisterBrokerRecord,
    register_broker_record::{BrokerEndpoint, BrokerFeature},
};

use super::leaders::replace_broker;
use super::succession::Kept;
use super::{Ctx, Draft, Rules, fence_broker, hand_over, leads_for_others, unfence_broker};
use crate::ApiError;

/// Value of a change record's fenced field that unfences.
const UNFENCE: i8 = -1;
/// Value of a change record's fenced field that fences.
const FENCE: i8 = 1;
/// Value that leaves it as it is.
const UNCHANGED: i8 = 0;
/// Value of its field for a controlled shutdown that begins one.
const SHUTTING_DOWN: i8 = 1;

/// A planned registration.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    /// Its records.
    pub records: Vec<Record>,
    /// The broker's epoch.
    pub broker_epoch: i64,
}

/// Registers a broker, fenced. A new incarnation of a known broker first loses what it led, so that
/// nothing of its past counts: the partitions get new leader epochs when it is unfenced.
pub fn plan_registration(
    image: &Image,
    ctx: &Ctx,
    cluster_id: &str,
    request: &BrokerRegistrationRequest,
) -> Result<Registration, ApiError> {
    if request.cluster_id != *cluster_id {
        let message = format!(
            "broker {} belongs to cluster {}, this is cluster {cluster_id}",
            request.broker_id, request.cluster_id
        );
        return Err(ApiError::new(ErrorCode::INCONSISTENT_CLUSTER_ID, message));
    }
    let broker = NodeId(request.broker_id);
    if !broker.is_known() {
        return Err(ApiError::new(
            ErrorCode::INVALID_REQUEST,
            format!("broker id {broker} is negative"),
        ));
    }
    let mut lost = Vec::new();
    let mut broker_epoch = ctx.next_offset;
    let mut fenced = true;
    match image.broker(broker) {
        Some(known) if known.incarnation == request.incarnation_id => {
            broker_epoch = known.epoch;
            fenced = known.fenced;
        }
        Some(known) => {
            let kept = match request.previous_broker_epoch {
                epoch if epoch == known.epoch => Kept::All,
                // The clean-shutdown marker is from an earlier run, and so is the disk.
                epoch if (0..known.epoch).contains(&epoch) => Kept::Incomplete,
                _ => Kept::Unsure,
            };
            lost = replace_broker(image, &ctx.rules, broker, &request.log_dirs, kept);
        }
        None => {}
    }
    let mut records = vec![Record::from(registration_record(
        request,
        broker_epoch,
        fenced,
    ))];
    records.extend(lost);
    Ok(Registration {
        records,
        broker_epoch,
    })
}

/// Refuses a second process with the id of a broker that lives. One that has a log directory of
/// that broker has taken its place: the directory is locked while its process lives.
pub fn check_duplicate(image: &Image, request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
    let id = NodeId(request.broker_id);
    let Some(known) = image.broker(id).filter(|known| !known.fenced) else {
        return Ok(());
    };
    let took_over = known
        .log_dirs
        .iter()
        .any(|dir| request.log_dirs.contains(dir));
    if known.incarnation == request.incarnation_id || known.log_dirs.is_empty() || took_over {
        return Ok(());
    }
    let message = format!(
        "broker {id} is already registered and active with different log directories; check for a \
         second node with node.id={id}, or wait until the previous broker is fenced"
    );
    let code = ErrorCode::DUPLICATE_BROKER_REGISTRATION;
    Err(ApiError::new(code, message))
}

/// A planned heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// Its records.
    pub records: Vec<Record>,
    /// Whether the broker has replayed its own registration.
    pub caught_up: bool,
    /// Whether it is fenced afterwards.
    pub fenced: bool,
    /// Whether it may go.
    pub should_shut_down: bool,
}

/// A heartbeat: unfences a broker that has caught up, fences one that asks for it, and lets one
/// that wants to go hand over its leaderships. That one may go when it leads nothing that another
/// live replica could lead, be it after a while. What stands in a directory that failed is handed
/// over, too.
pub fn plan_heartbeat(
    image: &Image,
    rules: &Rules,
    request: &BrokerHeartbeatRequest,
) -> Result<Heartbeat, ApiError> {
    let broker = check_broker_epoch(image, NodeId(request.broker_id), request.broker_epoch)?;
    let caught_up = request.current_metadata_offset >= broker.epoch;
    let mut outcome = Heartbeat {
        records: Vec::new(),
        caught_up,
        fenced: broker.fenced,
        should_shut_down: false,
    };
    if request.want_fence {
        outcome.should_shut_down = request.want_shut_down;
        outcome.fenced = true;
        outcome.records = plan_fencing(image, rules, broker.id);
    } else if request.want_shut_down {
        if !broker.fenced {
            let mut draft = Draft::new(image);
            if !broker.in_controlled_shutdown {
                let mut leaving = broker_change(broker, UNCHANGED);
                leaving.in_controlled_shutdown = SHUTTING_DOWN;
                draft.add(vec![leaving.into()])?;
            }
            draft.add(hand_over(draft.image(), rules, broker.id, |_| true))?;
            outcome.should_shut_down = !leads_for_others(draft.image(), broker.id);
            outcome.records = draft.into_records();
        } else {
            outcome.should_shut_down = true;
        }
    } else if broker.fenced && caught_up {
        outcome.fenced = false;
        outcome.records.push(broker_change(broker, UNFENCE).into());
        let led = unfence_broker(image, rules, broker.id);
        outcome.records.extend(led);
    }
    if !request.offline_log_dirs.is_empty() && !outcome.fenced {
        let mut draft = Draft::new(image);
        draft.add(std::mem::take(&mut outcome.records))?;
        let is_lost = |partition: &PartitionImage| {
            let at = partition.replicas.iter().position(|id| *id == broker.id);
            let directory = at.and_then(|at| partition.directories.get(at));
            directory.is_some_and(|directory| request.offline_log_dirs.contains(directory))
        };
        draft.add(hand_over(draft.image(), rules, broker.id, is_lost))?;
        outcome.records = draft.into_records();
    }
    Ok(outcome)
}

/// Records that fence a broker which is not fenced yet, and have others lead what it led.
pub fn plan_fencing(image: &Image, rules: &Rules, broker: NodeId) -> Vec<Record> {
    let Some(known) = image.broker(broker).filter(|broker| !broker.fenced) else {
        return Vec::new();
    };
    let mut records = vec![broker_change(known, FENCE).into()];
    records.extend(fence_broker(image, rules, broker));
    records
}

/// Takes a broker out for good.
pub fn plan_unregistration(
    image: &Image,
    rules: &Rules,
    broker: NodeId,
) -> Result<Vec<Record>, ApiError> {
    let Some(known) = image.broker(broker) else {
        return Err(ApiError::new(
            ErrorCode::BROKER_ID_NOT_REGISTERED,
            format!("broker {broker} is not registered"),
        ));
    };
    let mut records = fence_broker(image, rules, broker);
    records.push(
        UnregisterBrokerRecord {
            broker_id: broker.0,
            broker_epoch: known.epoch,
            ..UnregisterBrokerRecord::default()
        }
        .into(),
    );
    Ok(records)
}

/// The broker, if it is registered with this epoch; 77 otherwise.
pub(super) fn check_broker_epoch(
    image: &Image,
    broker: NodeId,
    epoch: i64,
) -> Result<&BrokerImage, ApiError> {
    let Some(known) = image.broker(broker) else {
        return Err(ApiError::new(
            ErrorCode::BROKER_ID_NOT_REGISTERED,
            format!("broker {broker} is not registered"),
        ));
    };
    if known.epoch != epoch {
        let message = format!(
            "broker {broker} has epoch {}, but the request has epoch {epoch}",
            known.epoch
        );
        return Err(ApiError::new(ErrorCode::STALE_BROKER_EPOCH, message));
    }
    Ok(known)
}

fn broker_change(broker: &BrokerImage, fenced: i8) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        fenced,
        cordoned_log_dirs: None,
        ..BrokerRegistrationChangeRecord::default()
    }
}

fn registration_record(
    request: &BrokerRegistrationRequest,
    broker_epoch: i64,
    fenced: bool,
) -> RegisterBrokerRecord {
    let endpoint =
        |l: &tarn_wire::messages::broker_registration_request::Listener| BrokerEndpoint {
            name: l.name.clone(),
            host: l.host.clone(),
            port: l.port,
            security_protocol: l.security_protocol,
            ..BrokerEndpoint::default()
        };
    let feature = |f: &tarn_wire::messages::broker_registration_request::Feature| BrokerFeature {
        name: f.name.clone(),
        min_supported_version: f.min_supported_version,
        max_supported_version: f.max_supported_version,
        ..BrokerFeature::default()
    };
    RegisterBrokerRecord {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        broker_epoch,
        end_points: request.listeners.iter().map(endpoint).collect(),
        features: request.features.iter().map(feature).collect(),
        rack: request.rack.clone().filter(|rack| !rack.is_empty()),
        fenced,
        log_dirs: request.log_dirs.clone(),
        cordoned_log_dirs: None,
        ..RegisterBrokerRecord::default()
    }
}
