# shellcheck shell=bash
# Follows docs/kubernetes.md in a secure cluster. Each function goes on from the one before.
: "${chart:?}" "${program:?}"

revision() {
  helm history quoral | awk '/deployed/ { last = $1 } END { print last }'
}

commit() {
  quoral cluster commit --version "$(quoral cluster plan | sed -n 's/.*--version //p')" >/dev/null 2>&1
}

installs() {
  helm_does install quoral "$chart" --set automatic=false,config.bootstrap.partitions=16 --wait
  quoral status >/dev/null
  add_user
  await env QUORAL_CA_FILE=ca.pem QUORAL_TOKEN="$(cat token)" "$program" --endpoints quoral:7400 put greeting hello --w all
  helm_does test quoral
}

adds_a_node() {
  upgrade --set replicas=4
  await prints "quoral-3 joins" quoral cluster plan
  commit
  await_rollout
}

keeps_a_member() {
  local machine
  helm_refuses "quoral-3, which is still a member" upgrade quoral "$chart" --reuse-values --set replicas=3 --no-hooks
  # The member is not ready, because its machine's probes don't reach it. Only the hook can tell that it has not left.
  machine=$(field pod/quoral-3 .spec.nodeName)
  on_machine "$machine" nft "add table ip probes; add chain ip probes out { type filter hook output priority 0; };
    add rule ip probes out ip daddr $(field pod/quoral-3 .status.podIP) tcp dport 7402 reject"
  kubectl wait pod quoral-3 --for condition=Ready=false --timeout 5m >/dev/null
  helm_refuses quoral-upgrade upgrade quoral "$chart" --reuse-values --set replicas=3
  await prints 'health: quoral-3: ' kubectl logs quoral-upgrade --all-containers
  on_machine "$machine" nft delete table ip probes
  await_rollout
}

# Takes the revision, and the part of the hook's log that tells its values.
refuses_rollback() {
  helm_refuses quoral-rollback rollback quoral "$1"
  await prints "$2" kubectl logs quoral-rollback --all-containers
  kubectl delete secret --selector owner=helm,name=quoral,status=pending-rollback >/dev/null
}

refuses_rollbacks_to_fewer_pods() {
  # The second one is the upgrade that the hook has stopped.
  refuses_rollback 1 replicas-3
  refuses_rollback 3 replicas-3
}

removes_a_node() {
  quoral cluster leave quoral-3 >/dev/null
  commit
  kubectl wait pod quoral-3 --for condition=Ready=false --timeout 5m >/dev/null
  upgrade --set replicas=3
  kubectl delete pvc data-quoral-3 >/dev/null
  await_rollout
}

rolls_back_while_a_node_is_down() {
  local good
  good=$(revision)
  helm_refuses quoral-upgrade upgrade quoral "$chart" --reuse-values --set config.log.no_such_key=1
  upgrade --set config.log.no_such_key=1 --no-hooks
  await prints no_such_key kubectl logs quoral-2
  helm_does rollback quoral "$good"
  await_rollout
}

grows_the_volumes() {
  local pod before small
  small=$(revision)
  before=$(field pods '.items[?(@.spec.subdomain)].metadata.uid')
  for pod in 0 1 2; do
    kubectl patch pvc "data-quoral-$pod" --patch '{"spec":{"resources":{"requests":{"storage":"50Gi"}}}}'
  done >/dev/null
  kubectl delete statefulset quoral --cascade=orphan >/dev/null
  upgrade --set storage.size=50Gi
  await_rollout
  expect "$(field pods '.items[?(@.spec.subdomain)].metadata.uid')" "$before"
  refuses_rollback "$small" storage-10Gi
}

replaces_a_volume() {
  local old
  old=$(field pvc/data-quoral-2 .metadata.uid)
  kubectl delete pvc data-quoral-2 --wait=false >/dev/null
  kubectl delete pod quoral-2 >/dev/null
  await prints 50Gi field pvc/data-quoral-2 .spec.resources.requests.storage
  await_rollout
  [ "$(field pvc/data-quoral-2 .metadata.uid)" != "$old" ] || failed "the pod has its old volume"
}

drains_a_machine() {
  local machine
  machine=$(field pod/quoral-1 .spec.nodeName)
  # The pods of failed hooks belong to no controller.
  kubectl drain "$machine" --force --timeout 5m >/dev/null 2>&1
  kubectl uncordon "$machine" >/dev/null
  await_rollout
}

makes_a_backup() {
  kubectl create --filename - >/dev/null <<< '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}'
  upgrade --set backup.enabled=true,backup.existingClaim=backups
  kubectl create job backup --from cronjob/quoral-backup >/dev/null
  await_field job/backup .status.succeeded 1
  kubectl delete job backup >/dev/null
}

rotates_the_key() {
  local old
  old=$(field secret/quoral-key '.data.cluster\.key')
  for _ in 1 2 3; do
    mkdir -p secrets
    (umask 077; kubectl get secret quoral-key --output 'go-template={{ index .data "cluster.key" | base64decode }}' > secrets/cluster.key)
    # It refuses a step that is not safe yet.
    await "$program" --endpoints quoral:7400 key rotate secrets
    kubectl create secret generic quoral-key --from-file=secrets --dry-run=client --output yaml | kubectl replace --filename - >/dev/null
  done
  [ "$(field secret/quoral-key '.data.cluster\.key')" != "$old" ] || failed "the key is the old one"
  await_rollout
}

makes_a_service_monitor() {
  local token
  token=$(quoral user add prometheus --monitor 2>/dev/null)
  printf %s "$token" | kubectl create secret generic quoral-monitor --from-file=token=/dev/stdin --from-file=ca.pem >/dev/null
  local values=(--set 'serviceMonitor.enabled=true,serviceMonitor.existingSecret=quoral-monitor')
  helm_refuses ServiceMonitor upgrade quoral "$chart" --reuse-values "${values[@]}"
  # The Prometheus Operator would have brought this kind.
  kubectl create --filename - >/dev/null <<< '{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
      "versions": [{"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}'
  await kubectl get servicemonitors
  upgrade "${values[@]}"
}

turns_security_off_and_on() {
  local secure mode
  secure=$(revision)
  upgrade --set security.mode=optional,stopWaitSeconds=0
  await_rollout
  await prints 'unlock cluster' kubectl logs --selector app.kubernetes.io/instance=quoral --tail 1000
  kubectl delete statefulset quoral --cascade=foreground >/dev/null
  upgrade --no-hooks --set security.mode=off,stopWaitSeconds=3600,security.existingSecret=,security.certificateSecret=
  await_rollout
  refuses_rollback "$secure" security-on
  for mode in optional required; do
    upgrade --set "security.mode=$mode"
    await_rollout
  done
}

becomes_automatic() {
  upgrade --set automatic=true,config.cluster.gather_ms=5s
  await_rollout
  await has_zones 3
  scale_to 4
  scale_to 3
}

keeps_its_data_when_uninstalled() {
  helm get values quoral --output yaml > values.yaml
  helm_does uninstall quoral
  kubectl wait pods --selector app.kubernetes.io/instance=quoral --for delete --timeout 5m >/dev/null
  helm_does install quoral "$chart" --values values.yaml
  await_rollout
}

follow() {
  local part
  for part in "$@"; do
    echo "   $part, after ${SECONDS}s"
    "$part"
  done
}

test_the_manual_can_be_followed() {
  machines a b c
  follow installs
  start_load quoral
  follow adds_a_node keeps_a_member refuses_rollbacks_to_fewer_pods removes_a_node rolls_back_while_a_node_is_down grows_the_volumes \
    replaces_a_volume drains_a_machine makes_a_backup makes_a_service_monitor becomes_automatic
  stop_load
  # These need a new ca.pem, or downtime.
  follow rotates_the_key turns_security_off_and_on keeps_its_data_when_uninstalled
}
