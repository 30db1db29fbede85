//! The memory available to this process: the host's, or the lowest limit of its cgroups.

use std::path::Path;

/// The smallest budget: room for a few batches of the default maximum size.
const PART_BYTES_MIN: u64 = 16 << 20;

/// The limit divided by `divisor`, for a budget that is not configured.
pub(crate) fn part(divisor: u64) -> Option<u64> {
    bytes().map(|bytes| (bytes / divisor).max(PART_BYTES_MIN))
}

/// The limit in bytes; `None` if the system does not report one.
pub(crate) fn bytes() -> Option<u64> {
    from_files(|path| std::fs::read_to_string(path).ok())
}

fn from_files(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let host = read(Path::new("/proc/meminfo")).and_then(|text| {
        let total = text.lines().find_map(|it| it.strip_prefix("MemTotal:"))?;
        total
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()?
            .checked_mul(1024)
    });
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limits = cgroups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (mount, files): (_, &[&str]) = match controllers {
            // Above memory.high, the kernel throttles the process.
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        // The limits of ancestors apply too, and a container may see its own group as the root.
        Path::new(group)
            .ancestors()
            .map(|group| Path::new(mount).join(group))
            .flat_map(|dir| files.iter().map(move |file| dir.join(file)))
            .filter_map(|file| read(&file))
            .filter_map(|limit| limit.trim().parse::<u64>().ok())
            .min()
    });
    limits.chain(host).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        from_files(|path| match path.to_str()? {
            "/proc/meminfo" => Some("MemTotal:    8 kB\n".into()),
            "/proc/self/cgroup" => Some(cgroups.into()),
            path => {
                let name = path.strip_prefix("/sys/fs/cgroup/")?;
                Some(format!("{}\n", files.iter().find(|it| it.0 == name)?.1))
            }
        })
    }

    #[test]
    fn the_lowest_of_the_host_and_cgroup_limits_applies() {
        assert_eq!(limit("", &[]), Some(8192));
        assert_eq!(limit("0::/", &[("memory.max", "max")]), Some(8192));
        assert_eq!(limit("0::/", &[("memory.max", "9000")]), Some(8192));
        assert_eq!(limit("0::/", &[("memory.max", "500")]), Some(500));
        let nested = [("pod/tarn/memory.max", "700"), ("pod/memory.max", "600")];
        assert_eq!(limit("0::/pod/tarn", &nested), Some(600));
        let high = [("memory.max", "500"), ("memory.high", "300")];
        assert_eq!(limit("0::/", &high), Some(300));
        let v1 = [("memory/memory.limit_in_bytes", "400")];
        assert_eq!(limit("5:cpu:/a\n4:memory:/docker/a\n0::/", &v1), Some(400));
        assert_eq!(limit("3:cpu,memory:/", &v1), Some(400));
        assert_eq!(limit("garbage\n:\n0::", &v1), Some(8192));
    }
}
