# shellcheck shell=bash
# Keeps Kubernetes and each of its machines away from the host: namespaces, control groups, and read-only settings of the kernel.

# shellcheck disable=SC2034 # The scripts that source this file use it.
apart=(unshare --net --mount --uts --ipc --cgroup --pid --fork --mount-proc --kill-child)

has_cgroup_v1() {
  grep -q '^[0-9]*:[^:]*memory' /proc/self/cgroup
}

# Prints the folder of each hierarchy of control groups, its controllers, and the group that this process is in.
hierarchies() {
  local controllers own
  has_cgroup_v1 || return 0
  while IFS=: read -r _ controllers own; do
    controllers=${controllers:-unified}
    echo "/sys/fs/cgroup/${controllers#name=} $controllers ${own%/}"
  done < /proc/self/cgroup
}

# Prints, for each hierarchy, the folder of a group called $1 below that of this process.
groups_below() {
  hierarchies | awk -v name="$1" '{ print $1 $3 "/" name }'
}

# Makes the groups, and moves this shell into them. A cgroup namespace then hides all others from it.
enter_groups() {
  local group file
  for group in "$@"; do
    mkdir -p "$group"
    for file in cpuset.cpus cpuset.mems; do
      [ ! -e "$group/$file" ] || cat "$group/../$file" > "$group/$file"
    done
    echo "$BASHPID" > "$group/cgroup.procs"
  done
}

# A group stays busy for a moment after its last process was killed.
delete_groups() {
  local group
  for group in "$@"; do
    for _ in {1..50}; do
      if [ ! -e "$group" ] || find "$group" -depth -type d -delete 2> /dev/null; then
        break
      fi
      sleep 0.2
    done
  done
}

mount_own_groups() {
  local folder controllers
  mount --types tmpfs none /sys/fs/cgroup
  while read -r folder controllers _; do
    mkdir "$folder"
    case $controllers in
      unified) mount --types cgroup2 none "$folder" ;;
      name=*) mount --types cgroup --options "none,$controllers" none "$folder" ;;
      *) mount --types cgroup --options "$controllers" none "$folder" ;;
    esac
  done < <(hierarchies)
}

# Makes /sys and /proc/sys read-only, except for the settings of this network namespace. Call it in new namespaces.
seal() {
  local setting file
  mount --types tmpfs none /run
  mount --types sysfs --options ro none /sys
  mount_own_groups
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount --options remount,bind,ro /proc/sys
  # A kubelet insists on these, so plain files show it what it wants to see.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp --tmpdir=/run)
    echo "${setting#*=}" > "$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
  mount --bind /dev/null /dev/kmsg
  ip link set lo up
  echo 1 > /proc/sys/net/ipv4/ip_forward
}

# Routes the services in this network namespace, which is called $1. The zeros keep kube-proxy from changing the kernel's settings.
route_services() {
  kube-proxy --kubeconfig "$KUBECONFIG" --hostname-override "$1" --cluster-cidr 10.244.0.0/16 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 > proxy.log 2>&1 &
}
