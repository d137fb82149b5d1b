//! Has the machine's idle processors poll for work instead of sleeping. A host gives a virtual processor that
//! sleeps to others, and may take milliseconds to give it back (docs/DESIGN.md).
//! Never knows: what the work is.

use anyhow::{Context as _, Result, ensure};
use std::{
    fs::{self, File},
    io::Write as _,
    path::Path,
};

/// Takes the microseconds that a processor may need to wake, as an `i32`. The least that any open file asks
/// for holds (Linux, Documentation/power/pm_qos_interface.rst).
const LATENCY_DEVICE: &str = "/dev/cpu_dma_latency";

/// Names the driver that chooses how a processor idles. Without one, nobody heeds the device.
const IDLE_DRIVER: &str = "/sys/devices/system/cpu/cpuidle/current_driver";

/// The processors poll while it lives. The system ends that with the process, also after `kill -9`.
pub(crate) struct IdlePoll {
    _request: File,
}

impl IdlePoll {
    /// `None` if the machine does not allow it, which the log tells: slower replies are better than none.
    pub(crate) fn start() -> Option<IdlePoll> {
        let poll = IdlePoll::by(Path::new(IDLE_DRIVER), Path::new(LATENCY_DEVICE));
        poll.inspect_err(|error| tracing::warn!("idle_poll has no effect: {error:#}")).ok()
    }

    fn by(driver: &Path, device: &Path) -> Result<IdlePoll> {
        ensure!(
            fs::read_to_string(driver).is_ok_and(|name| name.trim() != "none"),
            "the kernel has no driver for idle processors: boot it with cpuidle_haltpoll.force=1, or with idle=poll \
             in place of this setting"
        );
        let request = File::options().write(true).open(device).and_then(|mut request| {
            request.write_all(&0_i32.to_ne_bytes())?;
            Ok(IdlePoll { _request: request })
        });
        request.with_context(|| {
            format!("let the server see {} and write to it (docs/OPERATIONS.md)", device.display())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_asks_for_no_latency_or_says_what_the_machine_lacks() {
        let directory = tempfile::tempdir().expect("a directory");
        let [driver, device] = ["driver", "device"].map(|name| directory.path().join(name));
        let refusal = || IdlePoll::by(&driver, &device).err().map(|error| error.to_string());
        fs::write(&driver, "none\n").expect("it is written");
        assert!(refusal().is_some_and(|text| text.contains("no driver")));
        fs::write(&driver, "haltpoll\n").expect("it is written");
        assert!(refusal().is_some_and(|text| text.starts_with("let the server see")));
        fs::write(&device, "").expect("it is written");
        assert_eq!((refusal(), fs::read(&device).expect("it is there")), (None, vec![0; 4]));
    }
}
