# shellcheck shell=bash
# What the chart accepts and refuses. These tests have no machines, so no node runs.
: "${chart:?}"

# Does the work of the hook pod $1 if it begins with `kubectl scale`, with the rights of its account.
run_scale_hook() {
  local words
  read -ra words <<< "$(field "pod/$1" '.metadata.namespace} {.spec.containers[0].args[*]')"
  [ "${words[1]:-}" != scale ] || kubectl --as "system:serviceaccount:${words[0]}:$1" "${words[@]:1}"
}

# Enters the namespace $1, and lets all its other hooks pass at once.
enter_without_pods() {
  local pod hook phase
  enter "$1"
  kubectl get pods --field-selector status.phase=Pending --watch --no-headers \
    --output 'custom-columns=X:.metadata.name,X:.metadata.annotations.helm\.sh/hook' |
    while read -r pod hook; do
      # The watch also names a pod that has ended.
      if [ "$hook" = '<none>' ] || [ "$(field "pod/$pod" .status.phase)" != Pending ]; then
        continue
      fi
      run_scale_hook "$pod" && phase=Succeeded || phase=Failed
      kubectl patch pod "$pod" --subresource status --patch "{\"status\":{\"phase\":\"$phase\"}}" || true
    done >/dev/null 2>&1 &
}

refuses_harmful_upgrades() {
  local upgrade=(upgrade quoral "$chart") reuse=(upgrade quoral "$chart" --reuse-values) pod
  # The default tag is the version of each chart, and another image would restart the pods.
  helm_does install quoral "$chart" --set firstNodes=5,replicas=5,storage.size=1024Mi,storage.className=7-fast,nodeIdPrefix=2,image.tag=same \
    --set security.mode=off
  helm_refuses "firstNodes can't be changed from 5 to 3" "${upgrade[@]}" --set image.tag=next
  helm_refuses "firstNodes can't be changed from 5 to 6" "${reuse[@]}" --set firstNodes=6,replicas=6 --no-hooks
  helm_refuses "nodeIdPrefix can't be changed" "${reuse[@]}" --set nodeIdPrefix=0
  helm_refuses "config.bootstrap.cluster can't be changed from quoral to shop" "${reuse[@]}" --set config.bootstrap.cluster=shop
  helm_refuses "config.bootstrap.partitions can't be changed from 256 to 64" "${reuse[@]}" --set config.bootstrap.partitions=64
  helm_refuses "storage.size can't be changed from 1Gi to 20Gi" "${reuse[@]}" --set storage.size=20Gi,config.log.level=debug
  helm_refuses "storage.className can't be changed" "${reuse[@]}" --set storage.className=
  helm_refuses 'security.mode can'\''t go from "off" to "required"' "${reuse[@]}" --set security.mode=required
  helm_refuses "must be at least the request of 1Gi" "${reuse[@]}" --set resources.limits.memory=512Mi
  helm_refuses "must be a quantity" "${reuse[@]}" --set resources.limits.memory=4GB
  helm_refuses "stopWaitSeconds is 1h" "${reuse[@]}" --set stopWaitSeconds=1h

  # The same values, also in other words, keep all objects and restart no pod.
  helm_does "${reuse[@]}"
  pod=$(field statefulset/quoral .spec.template)
  helm_does "${reuse[@]}" --set storage.size=1073741824
  expect "$(field statefulset/quoral .spec.template)" "$pod"
  helm_does "${reuse[@]}" --set config.bootstrap.partitions=256,config.bootstrap.cluster=quoral,config.redis.cluster=false
}

test_harmful_upgrades_are_refused() {
  enter_without_pods present
  refuses_harmful_upgrades
  # The way out for a release whose values are wrong already.
  kubectl delete configmap quoral >/dev/null
  helm_does upgrade quoral "$chart" --reuse-values --set firstNodes=4
}

test_pods_are_deleted_only_on_request() {
  enter_without_pods pods
  helm_does install quoral "$chart" --set replicas=5,automatic=false,security.mode=off
  helm_refuses "would leave 3 of 5 pods" upgrade quoral "$chart" --set image.tag=next
  kubectl scale statefulset quoral --replicas 0 >/dev/null
  helm_refuses "would leave 3 of 5 pods" upgrade quoral "$chart" --reset-values
  kubectl delete statefulset quoral >/dev/null
  helm_refuses "would leave 3 of 5 pods" upgrade quoral "$chart" --set storage.size=50Gi
  # The check of the members must use the addresses that the nodes have now.
  helm_does upgrade quoral "$chart" --reuse-values --set "config.listen.advertise_client=\$(POD_NAME).example.com:7400"
  helm_does upgrade quoral "$chart" --set replicas=3
  expect "$(helm get hooks quoral | sed -n 's/^ *hostnames: //p')" '["quoral-3.example.com","quoral-4.example.com"]'
}

test_an_automatic_release_keeps_its_number_of_pods() {
  enter_without_pods automatic
  helm_does install quoral "$chart" --set security.mode=off
  kubectl scale statefulset quoral --replicas 5 >/dev/null
  helm_does upgrade quoral "$chart" --set image.tag=next
  expect "$(field statefulset/quoral .spec.replicas)" 5
  helm_refuses "would leave 3 of 5 pods" upgrade quoral "$chart" --set automatic=false
  helm_does upgrade quoral "$chart" --set automatic=false,replicas=5
  expect "$(field statefulset/quoral .spec.template.spec.serviceAccountName)" default
  helm_does upgrade quoral "$chart" --set automatic=true
  helm_refuses "must be true or false" upgrade quoral "$chart" --set automatic=yes
  await kubectl get pvc data-quoral-4
  kubectl delete statefulset quoral >/dev/null
  helm_does upgrade quoral "$chart" --set storage.size=50Gi
  expect "$(field statefulset/quoral .spec.replicas)" 5
}

expect_mode() {
  expect "$(field configmap/quoral '.metadata.annotations.quoral/security')" "$1"
}

test_an_installation_is_secure_and_an_upgrade_keeps_the_mode() {
  local old_chart mode
  enter_without_pods new
  helm_does install quoral "$chart"
  expect_mode required
  expect "$(field configmap/quoral-founding .data)" ""
  await kubectl get pvc data-quoral-0
  # No pod runs here, so the hook has made no key.
  helm_does uninstall quoral
  helm_refuses "has left volumes, but no key" install quoral "$chart"

  if ! old_chart=$(chart_of 6074a9ad); then
    echo "SKIPPED: upgrades from the Helm chart of 0.5.0: this clone lacks its commit"
    return
  fi
  for mode in off required; do
    enter_without_pods "was-$mode"
    kubectl create secret generic quoral-key --from-literal cluster.key=one >/dev/null
    helm_does install quoral "$old_chart" --set "security.mode=$mode"
    helm_does upgrade quoral "$chart" --reset-values
    expect_mode "$mode"
    kubectl delete configmap quoral >/dev/null
    helm_does upgrade quoral "$chart" --set automatic=true
    expect_mode "$mode"
  done
}

test_helm_and_kubectl_scale_take_turns() {
  local reuse=(upgrade quoral "$chart" --reuse-values)
  enter_without_pods turns
  helm_does install quoral "$chart" --set security.mode=off
  helm_does "${reuse[@]}" --set config.log.level=debug
  kubectl scale statefulset quoral --replicas 5 >/dev/null
  # Both revisions have three pods.
  helm_refuses quoral-rollback rollback quoral 1
  kubectl delete secret --selector owner=helm,name=quoral,status=pending-rollback >/dev/null

  helm get values quoral --revision 1 --output yaml > values.yaml
  helm_does upgrade quoral "$chart" --reset-values --values values.yaml
  expect "$(field statefulset/quoral .spec.replicas) $(field configmap/quoral .data | grep -c debug)" "5 0"
  helm_does "${reuse[@]}" --set replicas=6
  expect "$(field statefulset/quoral .spec.replicas)" 6
  kubectl scale statefulset quoral --replicas 8 >/dev/null
  helm_refuses "replicas is still 6, but the StatefulSet was scaled to 8 pods" "${reuse[@]}"
  helm_does "${reuse[@]}" --set replicas=
  expect "$(field statefulset/quoral .spec.replicas)" 8
  kubectl scale statefulset quoral --replicas 3 >/dev/null
  helm_does rollback quoral 2
  expect "$(field statefulset/quoral .spec.replicas) $(field configmap/quoral .data | grep -c debug)" "3 1"
}

test_a_scaled_release_of_the_chart_of_0_5_is_upgraded_and_rolled_back() {
  local old_chart
  if ! old_chart=$(chart_of 6074a9ad); then
    echo "SKIPPED: upgrades from the Helm chart of 0.5.0: this clone lacks its commit"
    return
  fi
  enter_without_pods scaled
  helm_does install quoral "$old_chart"
  kubectl scale statefulset quoral --replicas 5 >/dev/null
  helm_refuses "replicas is still 3" upgrade quoral "$chart" --set replicas=3
  helm_does upgrade quoral "$old_chart"
  helm_does upgrade quoral "$chart"
  helm_does rollback quoral 2
  expect "$(field statefulset/quoral .spec.replicas)" 5
  helm_does upgrade quoral "$chart" --set replicas=6
  expect "$(field statefulset/quoral .spec.replicas)" 6
}

test_pods_keep_their_key() {
  local name reuse=(upgrade quoral "$chart" --reuse-values)
  enter_without_pods keys
  for name in a:one b:one c:two; do
    kubectl create secret generic "${name%:*}" --from-literal "cluster.key=${name#*:}" >/dev/null
  done
  helm_does install quoral "$chart" --set security.mode=optional,security.existingSecret=a
  helm_refuses "lacks the same cluster.key" "${reuse[@]}" --set security.existingSecret=c
  helm_refuses "lacks the same cluster.key" "${reuse[@]}" --set security.existingSecret=missing
  helm_refuses "while the nodes run" upgrade quoral "$chart" --reset-values --set security.mode=off
  helm_does "${reuse[@]}" --set security.existingSecret=b
}

# Each kind of object must be valid, and each controller must be able to make its pods under Pod Security.
test_any_name_of_a_release_works() {
  local release name long=a-name-with-53-characters-the-most-that-helm-allows-
  enter_without_pods 2026
  for release in 7 1e3 true null 1db a.b a-b quoral.eu "${long}1" "${long}2"; do
    helm_does install "$release" "$chart" --set firstNodes=1,replicas=1,security.mode=required \
      --set backup.enabled=true,backup.existingClaim=backups,mirrors.us.enabled=true,mirrors.us.ownSecret=mirror
    name=$(kubectl get statefulsets --selector "app.kubernetes.io/instance=$release" --output 'jsonpath={.items[0].metadata.name}')
    await_field "statefulset/$name" .status.replicas 1
    await_field "deployment/$name-mirror-us" .status.replicas 1
    helm_refuses "firstNodes can't be changed" upgrade "$release" "$chart" --reuse-values --set firstNodes=2,replicas=2
  done
  kubectl create job backup --from "cronjob/$name-backup" >/dev/null
  await_field job/backup .status.active 1
  # Volumes are found by these names, so they must stay.
  kubectl get statefulset a-b-quoral quoral-a-b-2e7336dc >/dev/null
}
