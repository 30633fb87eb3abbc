# shellcheck shell=bash
# Rolling upgrades under load. Each pod comes back with another address, while DNS still has its old one.
: "${chart:?}" "${images:?}" "${program:?}"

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

test_it_is_upgraded_three_times() {
  machines a b c
  helm_does install quoral "$chart" --set "$small,security.mode=off" --wait
  upgrades_under_load 3
}

# Installs the chart and the program of 0.5.0 with the values $1. Fails if this run lacks one of them.
install_last_release() {
  local old_chart
  if ! old_chart=$(chart_of 6074a9ad) || [ ! -e "$images/last-release.tar" ]; then
    echo "SKIPPED: upgrades of release 0.5.0 in pods: they need its commit, and its program in \$LAST_RELEASE"
    return 1
  fi
  machines a b c
  helm_does install quoral "$old_chart" --set "$1,image.tag=last-release" --wait
}

is_at_level() {
  quoral status --output json | "$PYTHON" -c 'import json, sys
sys.exit(json.load(sys.stdin)["release_level"] != int(sys.argv[1]))' "$1"
}

# Takes the values of the installation, and the clients of the load.
upgrade_last_release() {
  await quoral put greeting hello
  start_load "${@:2}"
  helm_does upgrade quoral "$chart" --set "$1"
  await_rollout
  await is_at_level 16
  stop_load
  expect_no_crash
}

test_an_open_release_of_0_5_is_upgraded_with_its_values() {
  local values=$small,config.upgrade.settle_ms=1000
  install_last_release "$values" || return 0
  upgrade_last_release "$values" quoral dynamodb
}

test_a_secure_release_of_0_5_is_upgraded_with_its_values() {
  local values=config.bootstrap.partitions=16,config.upgrade.settle_ms=1000,security.mode=required
  install_last_release "$values" || return 0
  add_user
  upgrade_last_release "$values" quoral
}
