//! `cluster refill-pod`: the refill hook of the Helm chart. It frees the pod of a dead node from its machine and its volume.
//!
//! The nodes run it only when all of them have missed that node for long, and run it again until it exits with 0.

use serde_json::Value;

use super::leave::done;
use super::pod::{Pod, Scale, split_name, variable};
use crate::cli::global::Global;
use crate::cli::output::{CliError, CliResult, Exit};

/// What keeps a pod from running.
#[derive(Debug, PartialEq, Eq)]
enum Hindrance {
    /// Kubernetes has evicted it from a machine that does not answer, and waits for that machine to confirm the end of the pod.
    DeadMachine,
    /// It is unschedulable, and at least one machine was rejected because the volume is elsewhere.
    Volume,
    /// Something that an empty volume would not mend.
    Other,
}

fn hindrance(pod: &Value) -> Hindrance {
    let conditions = pod["status"]["conditions"].as_array().map_or(&[][..], Vec::as_slice);
    let with_reason = |reason: &str| conditions.iter().find(|condition| condition["reason"] == reason);
    // The scheduler's words for it differ between the versions of Kubernetes.
    let names_volume = |condition: &Value| {
        let message = condition["message"].as_str().unwrap_or_default().to_lowercase();
        message.split(',').any(|part| part.contains("volume") && part.contains("node affinity"))
    };
    if !pod["metadata"]["deletionTimestamp"].is_null() && with_reason("DeletionByTaintManager").is_some() {
        Hindrance::DeadMachine
    } else if pod["spec"]["nodeName"].is_null() && with_reason("Unschedulable").is_some_and(names_volume) {
        Hindrance::Volume
    } else {
        Hindrance::Other
    }
}

pub async fn run(global: &Global) -> CliResult {
    let name = variable("DEAD_NODE")?;
    let own = Pod::own()?;
    let Some((_, number)) = split_name(&name).filter(|(set, _)| *set == own.set) else {
        return Err(CliError::usage(format!("DEAD_NODE: is {name:?}, must be a pod of {}", own.set)));
    };
    if matches!(own.scale().await, Some(Scale::Replicas(replicas)) if number >= replicas) {
        return done(global, &format!("{name} was scaled away"));
    }
    let not_yet = |why: String| CliError::new(Exit::Unavailable, why);
    let path = format!("pods/{name}");
    let pod = own.get(&path).await.map_err(not_yet)?;
    match hindrance(&pod) {
        // The volume stays for now, because the next pod may be able to attach it on another machine.
        Hindrance::DeadMachine => {
            own.delete(&path, &pod).await.map_err(not_yet)?;
            Err(not_yet(format!("{name} was deleted from its dead machine, and waits for another one")))
        }
        Hindrance::Volume => {
            let claim = format!("persistentvolumeclaims/data-{name}");
            own.delete(&claim, &own.get(&claim).await.map_err(not_yet)?).await.map_err(not_yet)?;
            // The StatefulSet makes a new claim together with the next pod.
            own.delete(&path, &pod).await.map_err(not_yet)?;
            done(global, &format!("{name} gets a new volume"))
        }
        Hindrance::Other => Err(not_yet(format!("neither a dead machine nor its volume holds {name} back"))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_is_given_up_only_if_it_keeps_the_pod_from_a_machine() {
        let pending = |message: &str| {
            hindrance(
                &json!({ "status": { "conditions": [{ "reason": "Unschedulable", "message": message }] } }),
            )
        };
        assert_eq!(pending("0/3 nodes: 3 node(s) had volume node affinity conflict."), Hindrance::Volume);
        assert_eq!(
            pending("1 Insufficient cpu, 2 node(s) didn't match PersistentVolume's node affinity."),
            Hindrance::Volume
        );
        assert_eq!(
            pending(
                "1 node(s) exceed max volume count, 2 node(s) didn't match Pod's node affinity/selector."
            ),
            Hindrance::Other
        );
        assert_eq!(pending("3 Insufficient cpu."), Hindrance::Other);
        assert_eq!(hindrance(&Value::Null), Hindrance::Other);
    }

    #[test]
    fn a_pod_is_forced_only_off_a_machine_that_kubernetes_has_given_up() {
        let ending = |reason: &str| {
            let status = json!({ "conditions": [{ "reason": reason }] });
            hindrance(
                &json!({ "metadata": { "deletionTimestamp": "2027-01-01T00:00:00Z" }, "status": status }),
            )
        };
        assert_eq!(ending("DeletionByTaintManager"), Hindrance::DeadMachine);
        assert_eq!(ending("EvictionByEvictionAPI"), Hindrance::Other);
    }
}
