# shellcheck shell=bash
# Joins, leaves and zones that need no person.
: "${chart:?}"

few=security.mode=off,config.bootstrap.partitions=32,resources.requests.cpu=100m

test_the_cluster_follows_kubectl_scale() {
  machines a b c
  helm_does install quoral "$chart" --set "$few,config.dynamodb.listen=0.0.0.0:8000" --wait
  quoral put greeting hello >/dev/null
  start_load quoral dynamodb
  scale_to 6
  await has_zones 3
  scale_to 3
  # These two pods find the volumes of nodes that have left.
  scale_to 5
  stop_load
  expect_no_crash
}

test_helm_scales_and_rolls_back_after_kubectl_scale() {
  machines a
  helm_does install quoral "$chart" --set "$few,config.cluster.gather_ms=5s" --wait
  quoral put greeting hello >/dev/null
  scale_to 4
  helm_refuses "Expected replicas to be 3, was 4" rollback quoral 1
  kubectl delete secret --selector owner=helm,name=quoral,status=pending-rollback >/dev/null
  upgrade --set replicas=3
  await has_members 3
  await_rollout
  helm_does rollback quoral 1
  await_rollout
}

test_no_scale_leaves_a_pod_stuck() {
  local old
  machines a
  helm_does install quoral "$chart" --set "$few,config.cluster.gather_ms=5s,firstNodes=4,replicas=4" --wait
  quoral put greeting hello >/dev/null
  await_rollout

  # Three replicas need three nodes. The third pod waits, until it is wanted again.
  old=$(field pod/quoral-2 .metadata.uid)
  kubectl scale statefulset quoral --replicas 2 >/dev/null
  kubectl wait pod quoral-3 --for delete --timeout 5m >/dev/null
  await has_members 3
  expect "$(field pod/quoral-2 .metadata.uid)" "$old"
  kubectl scale statefulset quoral --replicas 3 >/dev/null
  await is_replaced quoral-2 "$old"
  await_rollout

  kubectl scale statefulset quoral --replicas 0 >/dev/null
  kubectl wait pod quoral-0 quoral-1 quoral-2 --for delete --timeout 50s >/dev/null
  scale_to 4

  # A pod whose node has left, and which is not stopped, joins again.
  quoral cluster leave --self >/dev/null 2>&1
  await prints "this node has left the cluster: it asks to join again" kubectl logs quoral-0
  await has_members 4
  await_rollout
}

all_are_replaced() {
  ! field pods '.items[*].metadata.deletionTimestamp' | grep -q .
}

test_a_scale_down_can_be_taken_back() {
  machines a
  helm_does install quoral "$chart" --set "$few,firstNodes=5,replicas=5,config.node.zone=a" --wait
  quoral put greeting hello >/dev/null
  await_rollout
  quoral cluster hold 1h >/dev/null
  start_load quoral
  kubectl scale statefulset quoral --replicas 3 >/dev/null
  await prints "quoral-3 leaves" quoral cluster plan
  await prints "quoral-4 leaves" quoral cluster plan
  kubectl scale statefulset quoral --replicas 5 >/dev/null
  await all_are_replaced
  await has_members 5
  await_rollout
  stop_load
}

is_replaced() {
  local uid
  uid=$(field "pod/$1" .metadata.uid) && [ "$uid" != "$2" ]
}
