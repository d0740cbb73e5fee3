#!/bin/sh
# Usage: node.sh COMMAND...
# Prepares new namespaces for a kubelet, and runs the command. isolate_test.go starts it as their first process.
set -eu

if [ $$ != 1 ]; then
	echo 'node.sh: this would change the mounts of the machine: run "make test-all PART=kubernetes"' >&2
	exit 1
fi
PATH=$PATH:/usr/sbin:/sbin

unified=
if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
	unified=yes
fi

mount --make-rprivate /
mount -t proc proc /proc
mount --bind -o ro /proc/sys /proc/sys # the kubelet would change the kernel's settings
for dir in /run /var/lib /var/log /opt; do
	mount -t tmpfs -o mode=755 tmpfs "$dir"
done
mount -t sysfs sysfs /sys

if [ "$unified" ]; then
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
	mkdir /sys/fs/cgroup/node
	echo 1 >/sys/fs/cgroup/node/cgroup.procs
	sed 's/[^ ]*/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
else
	mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
	while IFS=: read -r _ controllers _; do
		case $controllers in
		'') continue ;;
		name=*) options=none,$controllers ;;
		*) options=$controllers ;;
		esac
		mkdir "/sys/fs/cgroup/${controllers#name=}"
		mount -t cgroup -o "$options" cgroup "/sys/fs/cgroup/${controllers#name=}"
	done </proc/self/cgroup
fi
mount --make-rshared /

ip link set lo up
ip link add cni0 address 02:00:00:00:00:01 type bridge # or the address would change with the pods
ip address add "$NODE_ADDRESS/24" dev cni0
ip link set cni0 up

# Not exec: the shell reaps the processes that lose their parents.
"$@"
exit $?
