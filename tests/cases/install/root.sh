#!/bin/sh
# root.sh DIRECTORY
# Creates a private mount namespace with a disposable copy of this machine's system directories,
# prints "ready", and keeps it until standard input closes. All changes stay in memory.
set -eu
[ "${2:-}" = inside ] || exec unshare --mount --propagation private "$0" "$1" inside
umask 022
mount -t tmpfs -o mode=755 tmpfs "$1"
cd "$1"
for name in bin etc lib lib64 sbin usr var; do
  if [ -L "/$name" ]; then
    cp -P "/$name" "$name"
  elif [ -d "/$name" ]; then
    layers=$1/.layers/$name
    mkdir -p "$name" "$layers/upper" "$layers/work"
    mount -t overlay -o "lowerdir=/$name,upperdir=$layers/upper,workdir=$layers/work" overlay "$name"
  fi
done
mkdir dev proc run mnt .old
mkdir -m 1777 tmp
mount -t proc proc proc
for name in null random urandom zero; do
  : > "dev/$name"
  mount --bind "/dev/$name" "dev/$name"
done
# Names are resolved only through the file that the test writes.
rm -f etc/hosts etc/nsswitch.conf
echo '127.0.0.1 localhost' > etc/hosts
printf '%s: files\n' passwd group shadow hosts > etc/nsswitch.conf
# Detaching the old root hides the checkout, and releases the disks that other tests mount.
pivot_root . .old
cd /
umount --lazy --no-mtab /.old
echo ready
exec cat
