# shellcheck shell=bash
# Rolling upgrades under load. Each pod comes back with another address, while DNS still has its old one.
: "${chart:?}" "${program:?}"

small=config.bootstrap.partitions=16,config.dynamodb.listen=0.0.0.0:8000

# Takes the number of upgrades. Each one changes a setting, so it restarts all pods.
upgrades_under_load() {
  local round
  start_load quoral dynamodb
  for round in $(seq "$1"); do
    upgrade --set "config.storage.cache_bytes=$((32 + round))MiB"
    await_rollout
  done
  stop_load
  expect_no_crash
}

test_it_is_installed_and_upgraded() {
  machines a b c
  helm_does install quoral "$chart" --set "$small,security.mode=off" --wait
  expect "$(field configmap/quoral-founding .data)" ""
  quoral put greeting hello >/dev/null
  upgrades_under_load 1
}

test_the_chart_of_release_0_4_is_upgraded_three_times() {
  local old_chart
  if ! old_chart=$(chart_of c760d36f); then
    echo "SKIPPED: upgrades from the Helm chart of 0.4.0: this clone lacks its commit"
    return
  fi
  machines a b c
  # The machines have only the image of today's program.
  helm_does install quoral "$old_chart" --set "$small,image.tag=$("$program" --version | cut -d ' ' -f 2)"
  # That program founds an open cluster only when it is told to.
  kubectl set env statefulset/quoral QUORAL_SECURITY_MODE=off QUORAL_BOOTSTRAP_NEW_CLUSTER=true >/dev/null
  kubectl delete pods --all --grace-period 1 >/dev/null
  await quoral put greeting hello
  await_rollout
  upgrades_under_load 3
}
