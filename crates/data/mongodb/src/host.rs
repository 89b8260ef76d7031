//! Checks that MongoDB can run on this host. The server itself would crash without saying why.

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedHost {
    #[error(
        "MongoDB needs a processor with AVX, which this host lacks: in a virtual machine, choose the CPU type \"host\""
    )]
    NoAvx,
}

pub(crate) fn check_processor() -> Result<(), UnsupportedHost> {
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx") {
        return Ok(());
    }
    Err(UnsupportedHost::NoAvx)
}
