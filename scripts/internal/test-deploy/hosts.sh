# shellcheck shell=bash
# Hosts for scripts/test-deploy: containers that boot systemd. Host N has the address 10.0.0.N, and all share /shared.
# The caller sets `work`, `image` and `cgroup`, and has its own network, mount, process and cgroup namespaces.
# shellcheck disable=SC2154

# The process id of each host's systemd-nspawn.
declare -A supervisors=()

create_hosts() {
    local host
    mount -t tmpfs tmpfs /run
    mount --bind "$cgroup" /sys/fs/cgroup
    mkdir "$work/shared"
    ip link add switch type bridge
    ip link set switch up
    for host in "$@"; do
        mkdir -p "$work/$host/"{root,changes,scratch}
        mount -t overlay overlay -o "lowerdir=$image,upperdir=$work/$host/changes,workdir=$work/$host/scratch" "$work/$host/root"
        : >"$work/$host/root/etc/machine-id"
        echo "host-$host" >"$work/$host/root/etc/hostname"
        # Debian enables etcd when it installs it.
        rm "$work/$host/root/etc/systemd/system/multi-user.target.wants/etcd.service"
        ip netns add "host-$host"
        ip link add "port-$host" master switch up type veth peer eth0 netns "host-$host"
        ip -n "host-$host" address add "10.0.0.$host/24" dev eth0
        ip -n "host-$host" link set eth0 up
        ip -n "host-$host" link set lo up
    done
}

# on HOST COMMAND: runs a shell command as the host's root.
on() {
    local init
    init=$(pgrep --parent "${supervisors[$1]}" --exact systemd) || return
    nsenter --target "$init" --all env -i PATH=/usr/sbin:/usr/bin timeout 120 bash -euo pipefail -c "$2"
}

# Returns once the boot is complete.
boot() {
    local group
    group=$(mktemp -d /sys/fs/cgroup/host.XXXXXX)
    (
        echo "$BASHPID" >"$group/cgroup.procs"
        exec systemd-nspawn --boot --directory "$work/$1/root" --machine "host-$1" --register no --keep-unit \
            --network-namespace-path "/run/netns/host-$1" --bind "$work/shared:/shared" --bind /dev/fuse \
            --link-journal no --resolv-conf off --console read-only
    ) &>>"$work/$1/console.log" &
    supervisors[$1]=$!
    eventually on "$1" 'systemctl is-active multi-user.target'
}

power_off() {
    kill "${supervisors[$1]}"
    wait "${supervisors[$1]}"
    unset "supervisors[$1]"
}

save_logs() {
    local host
    for host in "${!supervisors[@]}"; do
        on "$host" 'journalctl --no-pager --output short-precise' >"$work/$host/journal.log" || true
    done
}
