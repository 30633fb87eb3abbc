# shellcheck shell=bash
# The words in which the tests are written. The Helm release is called `quoral`.
: "${tests:?}" "${chart:?}"

failed() {
  echo "FAILED: $*" >&2
  exit 1
}

expect() {
  [ "$1" = "$2" ] || failed "found \"$1\" instead of \"$2\""
}

# Waits until a command succeeds.
await() {
  local end=$((SECONDS + 300))
  until "$@" >await.out 2>&1; do
    [ "$SECONDS" -lt "$end" ] || failed "for five minutes this did not succeed: $*: $(cat await.out)"
    sleep 0.5
  done
}

# Whether a command succeeds, and prints the text $1.
prints() {
  "${@:2}" | tee printed.out && grep -qF -- "$1" printed.out
}

# Makes a namespace that enforces the strictest Pod Security, and uses it from now on.
enter() {
  kubectl create namespace "$1"
  kubectl label namespace "$1" pod-security.kubernetes.io/enforce=restricted
  kubectl config set-context --current --namespace "$1"
  await kubectl get serviceaccount default
} >/dev/null

helm_does() {
  helm "$@" >helm.out 2>&1 || failed "helm $*: $(cat helm.out)"
}

objects() {
  kubectl get configmaps,statefulsets,services,poddisruptionbudgets,cronjobs,deployments \
    --output 'jsonpath={range .items[*]}{.metadata.name} {.metadata.annotations} {.spec} {.data}{"\n"}{end}'
}

# Helm must fail with an error that contains $1, and change no object.
helm_refuses() {
  objects > before.out
  if helm "${@:2}" >helm.out 2>&1; then
    failed "this was not refused: helm ${*:2}"
  fi
  grep -qF -- "$1" helm.out || failed "helm ${*:2} does not say \"$1\": $(cat helm.out)"
  objects | diff before.out - || failed "this has changed something: helm ${*:2}"
}

# Prints the field $2 of the object $1.
field() {
  kubectl get "$1" --output "jsonpath={$2}"
}

# Waits until the field $2 of the object $1 is $3.
await_field() {
  kubectl wait "$1" --for "jsonpath={$2}=$3" --timeout 5m >/dev/null
}

# Prints the file of the chart that the commit $1 has. Fails if this clone lacks that commit.
chart_of() {
  git -C "$tests/../../.." archive --prefix quoral/ --output "$PWD/$1.tgz" "$1:packaging/helm/quoral" 2>/dev/null && echo "$PWD/$1.tgz"
}

quoral() {
  kubectl exec quoral-0 -- quoral "$@"
}

# Writes the files with which load.py logs in.
add_user() {
  quoral user add shop --read default --write default 2>/dev/null > token
  kubectl get secret quoral-key --output 'go-template={{ index .data "ca.pem" | base64decode }}' > ca.pem
}

upgrade() {
  helm_does upgrade quoral "$chart" --reuse-values "$@"
}

await_rollout() {
  kubectl rollout status statefulset/quoral --timeout 10m >/dev/null
  await quoral health --all
  expect "$(quoral get greeting)" hello
}

expect_no_crash() {
  expect "$(field pods '.items[*].status.containerStatuses[?(@.restartCount>0)].lastState')" ""
}

# Takes the clients that load.py should use.
start_load() {
  rm -f load.began load.stop
  "$PYTHON" -B "$tests/load.py" "$@" &
  load=$!
  await test -e load.began
}

# Fails if a request has failed, or a write is lost.
stop_load() {
  touch load.stop
  wait "$load"
}

# Whether the cluster has $1 members, and no change is staged or in progress.
has_members() {
  quoral status --output json | "$PYTHON" -c 'import json, sys
status = json.load(sys.stdin)
sys.exit(len(status["nodes"]) != int(sys.argv[1]) or bool(status["change"] or status["staged"]))' "$1"
}

# Whether the members are in $1 zones, and no change is staged or in progress.
has_zones() {
  quoral status --output json | "$PYTHON" -c 'import json, sys
status = json.load(sys.stdin)
sys.exit(len({node["zone"] for node in status["nodes"]}) != int(sys.argv[1]) or bool(status["change"] or status["staged"]))' "$1"
}

scale_to() {
  kubectl scale statefulset quoral --replicas "$1" >/dev/null
  await has_members "$1"
  await_field statefulset/quoral .status.replicas "$1"
  await_rollout
}
