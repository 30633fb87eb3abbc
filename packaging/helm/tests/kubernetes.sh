# shellcheck shell=bash
# Starts Kubernetes: the API server and its controllers, and for tests with pods also DNS, volumes and machines. The present
# folder takes all files. The test resolves and reaches services as a pod of the namespace `shop` does.
: "${tests:?}" "${images:?}" "${apart:?}"

start_kubernetes() {
  local token
  export KUBECONFIG=$PWD/kubeconfig
  mount --types tmpfs none /var/lib
  # This namespace routes between the machines. A packet for an address that nobody has goes to `void`, and gets no answer.
  ip link add void up arp off type bridge
  ip address add 10.0.0.1/8 dev void

  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" > tokens
  openssl genrsa -out accounts.key 2048 2> /dev/null
  etcd --data-dir /run/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
    --listen-peer-urls http://127.0.0.1:2380 > etcd.log 2>&1 &
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --advertise-address 10.0.0.1 \
    --service-cluster-ip-range 10.96.0.0/24 --token-auth-file tokens --authorization-mode RBAC \
    --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
    --feature-gates PodTopologyLabelsAdmission=true > api.log 2>&1 &
  {
    kubectl config set-cluster test --server https://10.0.0.1:6443 --certificate-authority certs/apiserver.crt
    kubectl config set-credentials admin --token "$token"
    kubectl config set-context test --cluster test --user admin
    kubectl config use-context test
  } > /dev/null
  await kubectl get --raw /readyz
  kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file certs/apiserver.crt \
    --service-account-private-key-file accounts.key --flex-volume-plugin-dir /run/flex --kube-api-qps 100 > controllers.log 2>&1 &
}

# Starts CoreDNS, or starts it again with an empty cache. As in most clusters, it keeps each answer for 30 seconds. Don't turn that
# off: pods that restart then find old addresses, as they do for users.
start_dns() {
  if [ -n "${dns:-}" ]; then
    kill "$dns"
    wait "$dns" || true
  fi
  cat > Corefile << END
cluster.local:53 {
  bind 10.0.0.1
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG test
    ttl 30
  }
  cache 30
  loadbalance
}
.:53 {
  bind 10.0.0.1
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
  coredns > dns.log 2>&1 &
  dns=$!
}

# Gives each claim a folder as soon as its pod has a machine. The volume is tied to that machine, and has no size limit.
provide_volumes() {
  local columns namespace name uid size machine phase
  kubectl create --filename - > /dev/null <<< '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "rig/folders", "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true}'
  columns=$(printf 'X:%s,' .metadata.{namespace,name,uid} .spec.resources.requests.storage \
    '.metadata.annotations.volume\.kubernetes\.io/selected-node' .status.phase)
  kubectl get pvc --all-namespaces --watch --no-headers --output "custom-columns=${columns%,}" |
    while read -r namespace name uid size machine phase; do
      if [ "$phase" != Pending ] || [ "$machine" = '<none>' ] || [ -d "volumes/$uid" ]; then
        continue
      fi
      # A new ext4 volume has this folder, which only root can read.
      install -d -m 700 "volumes/$uid/lost+found"
      kubectl create --filename - > /dev/null << END
apiVersion: v1
kind: PersistentVolume
metadata: {name: pv-$uid}
spec:
  storageClassName: local
  capacity: {storage: $size}
  accessModes: [ReadWriteOnce]
  local: {path: $PWD/volumes/$uid}
  claimRef: {namespace: $namespace, name: $name, uid: $uid}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$machine]}]}]}}
END
    done &
}

# Boots the machine with the number $1 in the zone $2. The file `pid` in its folder names its first process.
boot() {
  local name=m$1 groups
  mkdir -p "$name"
  mapfile -t groups < <(groups_below "$name")
  (
    enter_groups "${groups[@]}"
    exec env --chdir "$name" "${apart[@]}" "$tests/machine" "$1" "$2" "$images"
  ) > "$name/machine.log" 2>&1 < /dev/null &
  await pgrep --parent $! --full "^bash $tests/machine"
  cp await.out "$name/pid"
  ip link add "$name" up type veth peer name eth0 netns "$(cat "$name/pid")"
  ip address add "10.0.$1.1/24" dev "$name"
  ip route add "10.244.$1.0/24" via "10.0.$1.2"
}

# Runs a command in the network of the machine called $1.
on_machine() {
  nsenter --target "$(cat "$1/pid")" --net "${@:2}"
}

# Boots the machines m1, m2 and so on, each in the zone that is its argument, and enters the namespace `shop`.
machines() {
  local number=0 zone
  if ! has_cgroup_v1; then
    echo "SKIPPED: ${FUNCNAME[1]}: pods need cgroup v1"
    exit 0
  fi
  printf 'search shop.svc.cluster.local svc.cluster.local cluster.local\nnameserver 10.0.0.1\noptions ndots:5\n' > resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0 > scheduler.log 2>&1 &
  start_dns
  route_services test
  provide_volumes
  for zone in "$@"; do
    boot $((++number)) "$zone"
  done
  enter shop
  for number in $(seq $#); do
    # Nothing of Quoral runs yet, so the kernel or its rights are the cause.
    if ! (await kubectl wait node "m$number" --for condition=Ready --timeout 10s); then
      echo "SKIPPED: ${FUNCNAME[1]}: a kubelet does not get ready on this machine: $(tail -n 5 "m$number"/*.log)"
      exit 0
    fi
  done
}
