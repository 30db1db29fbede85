#!/usr/bin/env bash
# Keeps a virtual CPU from halting, as the kernel option idle=poll does.
#   .ci/idle-loop.sh --list-cpus   the CPUs that need the loop
#   .ci/idle-loop.sh CPU           runs the loop on one CPU until the caller ends
#
# A halted virtual CPU must wait for a busy host before it continues. The processes of a test wake
# each other thousands of times a second, so these waits can take more than half of a run. The loop
# has the lowest priority, and any other process preempts it at once.
set -uo pipefail

host_is_shared() { awk '$1 == "cpu" { exit !($9 > 0) }' /proc/stat 2>/dev/null; }

# In a container, the loops would use up the CPU quota, or the CPUs of other containers.
owns_all_cpus() {
  [ "$(nproc)" = "$(nproc --all)" ] &&
    ! grep -qs '^[0-9]' /sys/fs/cgroup/cpu.max /sys/fs/cgroup/cpu/cpu.cfs_quota_us
}

if [ "$1" = --list-cpus ]; then
  if host_is_shared && owns_all_cpus; then seq 0 $(($(nproc) - 1)); fi
  exit 0
fi

# The scheduler of the cases takes only niced time for idle time.
{ renice -n 19 -p $$ && chrt --idle --pid 0 $$ && taskset --cpu-list --pid "$1" $$; } >/dev/null || exit 1
while kill -0 $PPID 2>/dev/null; do
  for ((turn = 0; turn < 100000; turn++)); do :; done
done
