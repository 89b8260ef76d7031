//! Checks that MongoDB can run on this host. The server itself would crash without saying why.

use std::ops::RangeInclusive;

/// The server's memory allocator does not work with these versions of Linux.
const BROKEN_KERNELS: RangeInclusive<[u32; 3]> = [6, 19, 0]..=[7, 0, 13];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedHost {
    #[error(
        "MongoDB needs a processor with AVX, which this host lacks: in a virtual machine, choose the CPU type \"host\""
    )]
    NoAvx,
    #[error(
        "MongoDB 8 crashes on Linux 6.19 to 7.0.13, and this host runs {0}: install another kernel, or set \
         SKIP_KERNEL_CHECK=true if this kernel has the fix of 7.0.14"
    )]
    Kernel(String),
}

pub(crate) fn check_processor() -> Result<(), UnsupportedHost> {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx") {
        return Ok(());
    }
    Err(UnsupportedHost::NoAvx)
}

/// Takes the output of `uname -r`.
pub(crate) fn check_kernel(release: &str) -> Result<(), UnsupportedHost> {
    let dotted = release.split(|letter: char| letter != '.' && !letter.is_ascii_digit()).next().unwrap_or_default();
    let mut version = [0; 3];
    for (number, text) in version.iter_mut().zip(dotted.split('.')) {
        *number = text.parse().unwrap_or_default();
    }
    if BROKEN_KERNELS.contains(&version) { Err(UnsupportedHost::Kernel(release.to_owned())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_broken_kernels_are_refused() {
        for release in ["6.19", "6.19.3+deb14-amd64", "7.0.0-22-generic", "7.0-22", "7.0.13"] {
            assert_eq!(check_kernel(release), Err(UnsupportedHost::Kernel(release.to_owned())));
        }
        for release in ["6.2.0-39-generic", "6.18.40", "7.0.14", "7.1.0-rc1", "custom"] {
            assert_eq!(check_kernel(release), Ok(()));
        }
    }
}
