# shellcheck shell=bash
# Faults of the network and of DNS.
: "${chart:?}" "${program:?}"

installs_on_one_machine() {
  machines a
  helm_does install quoral "$chart" --set config.bootstrap.partitions=16 --wait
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
