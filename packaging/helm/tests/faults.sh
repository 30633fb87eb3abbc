# shellcheck shell=bash
# Faults of the network and of DNS.
: "${chart:?}" "${program:?}"

installs_on_one_machine() {
  machines a
  helm_does install quoral "$chart" --set security.mode=off,config.bootstrap.partitions=16 --wait
  quoral put greeting hello >/dev/null
  await_rollout
}

# Lets the pod $1, which waits for the cordoned machine, start there with the address $2.
start_with_address() {
  local leases=m1/var/cni/networks/pods
  printf %s "${2%.*}.$((${2##*.} - 1))" > "$leases/last_reserved_ip.0"
  kubectl wait pod "$1" --for create >/dev/null
  kubectl create --filename - >/dev/null <<< "{\"apiVersion\": \"v1\", \"kind\": \"Binding\",
    \"metadata\": {\"name\": \"$1\"}, \"target\": {\"name\": \"m1\"}}"
  await test -e "$leases/$2"
}

# Each of the two nodes reaches itself under the other's name.
test_pods_swap_their_addresses() {
  local first second
  installs_on_one_machine
  first=$(field pod/quoral-0 .status.podIP)
  second=$(field pod/quoral-1 .status.podIP)
  kubectl cordon m1 >/dev/null
  # The new cache keeps the old addresses for all of its 30 seconds.
  start_dns
  await getent ahostsv4 quoral-0.quoral-nodes.shop.svc quoral-1.quoral-nodes.shop.svc
  kubectl delete pod quoral-0 quoral-1 --grace-period 1 >/dev/null
  start_with_address quoral-0 "$second"
  start_with_address quoral-1 "$first"
  await_rollout
  expect "$(field pod/quoral-0 .status.podIP)" "$second"
  expect_no_crash
}

writes_through_the_service() {
  for _ in {1..20}; do
    "$program" --endpoints quoral:7400 put key value || return
  done
}

test_a_pod_that_is_cut_off_gets_no_clients() {
  local address
  installs_on_one_machine
  address=$(field pod/quoral-2 .status.podIP)
  on_machine m1 nft "add table ip cut; add chain ip cut peers { type filter hook forward priority -10; };
    add rule ip cut peers ip saddr $address ip daddr 10.244.0.0/16 drop; add rule ip cut peers ip daddr $address ip saddr 10.244.0.0/16 drop"
  kubectl wait pod quoral-2 --for condition=Ready=false --timeout 5m >/dev/null
  await writes_through_the_service
  on_machine m1 nft delete table ip cut
  await_rollout
  expect_no_crash
}

# Cuts the power of the machine of the pod $1, and prints the name of that machine.
power_off() {
  local machine
  machine=$(field "pod/$1" .spec.nodeName)
  ip link delete "$machine"
  kill -KILL "$(cat "$machine/pid")"
  echo "$machine"
}

# Nobody deletes the Node object, so Kubernetes evicts the pod, and then waits for the dead machine to confirm that.
test_a_dead_machine_needs_no_command() {
  local old
  machines a b c c
  # Without its own toleration, a pod is evicted only after five minutes.
  helm_does install quoral "$chart" --wait --set security.mode=off,antiAffinity=required,config.bootstrap.partitions=16,config.cluster.dead_after_ms=20s \
    --set-json 'tolerations=[{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "tolerationSeconds": 10}]'
  quoral put greeting hello >/dev/null
  await_rollout
  await has_members 3
  old=$(field pod/quoral-2 .metadata.uid)
  power_off quoral-2 >/dev/null
  start_load quoral
  await is_replaced quoral-2 "$old"
  await_rollout
  stop_load
  expect "$(quoral get greeting --r 3)" hello
}

# The others remove the node before Kubernetes gives its pod up. So the pod comes back as a newcomer.
test_a_removed_pod_joins_again() {
  local machine
  machines a b c d d
  helm_does install quoral "$chart" --wait --set firstNodes=4,replicas=4,antiAffinity=required,resources.requests.cpu=100m \
    --set config.bootstrap.partitions=16,config.cluster.dead_after_ms=10s,config.cluster.gather_ms=5s,config.node.zone=a
  quoral put greeting hello >/dev/null
  await_rollout
  machine=$(power_off quoral-2)
  await has_members 3
  kubectl delete node "$machine" >/dev/null
  await has_members 4
  await_rollout
}

# The only first pod of a grown cluster comes back first, with an empty volume.
test_a_lost_volume_founds_no_second_cluster() {
  machines a
  helm_does install quoral "$chart" --wait --set firstNodes=1,replicas=1,config.bootstrap.partitions=16,config.cluster.gather_ms=5s
  kubectl scale statefulset quoral --replicas 2 >/dev/null
  await has_members 2
  kubectl scale statefulset quoral --replicas 0 >/dev/null
  kubectl wait pod quoral-0 quoral-1 --for delete --timeout 5m >/dev/null
  kubectl delete pvc data-quoral-0 >/dev/null
  kubectl scale statefulset quoral --replicas 1 >/dev/null
  await prints "it waits for a member of its cluster" kubectl logs quoral-0
  kubectl scale statefulset quoral --replicas 2 >/dev/null
  await has_members 2
}
