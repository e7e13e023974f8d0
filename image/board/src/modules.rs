//! Loads kernel modules. Three files come with the image:
//!
//! * `/lib/modules/order` has a line `WORD FILE [OPTION=VALUE]...` for each module, dependencies
//!   first. WORD is `*` for every machine, a word of the device tree's `compatible`, or the name
//!   of a driver;
//! * `/lib/modules/alias` has a line `PATTERN DRIVER` for each kind of device. The kernel
//!   describes each device that it finds by such a text, its `modalias`;
//! * `/lib/modules/alias.late` is the same for what the witness does not need.
//!
//! Modules are compressed with xz, as in Debian. The exceptions (`.ko`) are those that the boot may
//! wait for until it has its disk, and some for devices that are never plugged in later:
//! decompressing them would take the kernel another second. A file is removed when it has been
//! loaded.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::mem;
use std::path::Path;

use rustix::io::Errno;
use rustix::system::{finit_module, init_module};

/// Folder of the modules and of their order.
const FOLDER: &str = "/lib/modules";

/// `MODULE_INIT_COMPRESSED_FILE`: the kernel unpacks `.ko.xz` by itself.
const COMPRESSED: i32 = 4;

/// How a signed module ends.
const SIGNED: &[u8] = b"~Module signature appended~\n";

/// One module to load.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ModuleStep {
    file: String,
    options: String,
}

/// Loads the modules for this board. Failures are logged and ignored: the board may
/// lack the device.
pub fn load() {
    let compatible = std::fs::read("/proc/device-tree/compatible").unwrap_or_default();
    let compatible = String::from_utf8_lossy(&compatible);
    let order = std::fs::read_to_string(Path::new(FOLDER).join("order")).unwrap_or_default();
    let mut loaded = 0_usize;
    for step in steps(&order, &compatible) {
        match insert(&step) {
            Ok(()) => loaded = loaded.saturating_add(1),
            Err(error) => log::debug!("module not loaded: {}: {error}", step.file),
        }
    }
    let board: Vec<&str> = compatible
        .split('\0')
        .filter(|word| !word.is_empty())
        .collect();
    log::info!(
        "hardware: {}; loaded {loaded} kernel modules",
        board.first().unwrap_or(&std::env::consts::ARCH)
    );
}

/// Where the kernel lists devices by their buses.
const BUSES: &str = "/sys/bus";

/// How many devices and drivers have come, gone or changed since the kernel's start.
const EVENT_COUNT: &str = "/sys/kernel/uevent_seqnum";

/// Loads the drivers of the attached devices. A driver may find further devices.
#[derive(Debug, Default)]
pub struct Drivers {
    /// Whether those of watchdogs and keyboards are loaded too.
    all: bool,
    loaded: BTreeSet<String>,
    known: BTreeSet<String>,
    /// The contents of [`EVENT_COUNT`] at the last check.
    event_count: Option<String>,
}

impl Drivers {
    /// Loads the drivers of all devices that have appeared; those that the witness does not need
    /// only with `all`.
    pub fn load_new(&mut self, all: bool) {
        let had_event = self.had_event(Path::new(EVENT_COUNT));
        if all && !self.all {
            self.all = true;
            self.known.clear();
        } else if !had_event {
            return;
        }
        let new: Vec<String> = devices(Path::new(BUSES))
            .into_iter()
            .filter(|device| self.known.insert(device.clone()))
            .collect();
        if new.is_empty() {
            return;
        }
        let read = |name| fs::read_to_string(Path::new(FOLDER).join(name)).unwrap_or_default();
        let mut aliases = read("alias");
        if self.all {
            aliases += &read("alias.late");
        }
        for driver in drivers(&aliases, &new) {
            if self.loaded.insert(driver.to_owned()) {
                load_for(driver);
            }
        }
    }

    /// Returns `true` if a device may have appeared since the last call. PID 1 checks every second,
    /// and reading every modalias that often would take more CPU time than the witness uses.
    fn had_event(&mut self, counter: &Path) -> bool {
        let before = mem::replace(&mut self.event_count, fs::read_to_string(counter).ok());
        self.event_count.is_none() || self.event_count != before
    }
}

/// Returns the modalias of each device on all buses. Like udev, it reads the file `uevent`: SD cards,
/// eMMC and auxiliary devices have no file `modalias`.
fn devices(buses: &Path) -> BTreeSet<String> {
    let folders = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let devices = folders(buses).flat_map(|bus| folders(&bus.path().join("devices")));
    let names = devices.filter_map(|device| {
        let text = fs::read_to_string(device.path().join("uevent")).ok()?;
        let name = text.lines().find_map(|line| line.strip_prefix("MODALIAS="));
        name.map(str::to_owned)
    });
    names.filter(|name| !name.is_empty()).collect()
}

/// The drivers for these devices, in the order of the list.
fn drivers<'a>(aliases: &'a str, devices: &[String]) -> Vec<&'a str> {
    let mut found = Vec::new();
    for line in aliases.lines() {
        let Some((pattern, driver)) = line.rsplit_once(' ') else {
            continue;
        };
        if !found.contains(&driver) && devices.iter().any(|device| matches(pattern, device)) {
            found.push(driver);
        }
    }
    found
}

/// Whether a text is one that the pattern describes, in which `*` stands for anything.
fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = parts.next().and_then(|first| text.strip_prefix(first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        let Some((_, behind)) = rest.split_once(part) else {
            return false;
        };
        rest = behind;
    }
    rest.ends_with(last)
}

/// Loads a driver and its dependencies.
pub fn load_for(driver: &str) {
    let order = std::fs::read_to_string(Path::new(FOLDER).join("order")).unwrap_or_default();
    for step in steps(&order, driver) {
        if let Err(error) = insert(&step) {
            log::debug!("module not loaded: {}: {error}", step.file);
        }
    }
}

/// Removes the uncompressed modules that were not loaded: this machine does not have their devices.
/// To be called once the card was found, because until then any of them may be needed.
pub fn remove_unused() {
    for entry in fs::read_dir(FOLDER).into_iter().flatten().flatten() {
        let file = entry.path();
        if file.extension().is_some_and(|kind| kind == "ko") {
            drop(fs::remove_file(file));
        }
    }
}

/// Returns `true` if the module is loaded. The kernel would decompress the file before it reported
/// that.
fn is_loaded(file: &str) -> bool {
    let name = file.split('.').next().unwrap_or_default();
    Path::new("/sys/module")
        .join(name.replace('-', "_"))
        .exists()
}

fn insert(step: &ModuleStep) -> io::Result<()> {
    if is_loaded(&step.file) {
        return Ok(());
    }
    let file = Path::new(FOLDER).join(&step.file);
    let options = CString::new(step.options.as_str())?;
    let loaded = if step.file.ends_with(".ko") {
        let module = fs::read(&file)?;
        // Most of the time that a small module takes is the check of its signature. Without
        // Secure Boot the kernel does not insist on one.
        match init_module(without_signature(&module), &options) {
            Err(Errno::PERM | Errno::KEYREJECTED) => init_module(&module, &options),
            loaded => loaded,
        }
    } else {
        finit_module(File::open(&file)?, &options, COMPRESSED)
    };
    match loaded {
        Ok(()) | Err(Errno::EXIST) => {
            drop(fs::remove_file(&file));
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns the module without its trailer: the signature, 8 bytes, the signature's length in 4
/// bytes, and `SIGNED` (`struct module_signature`, include/linux/module_signature.h).
fn without_signature(module: &[u8]) -> &[u8] {
    let found = || {
        let (signed, length) = module.strip_suffix(SIGNED)?.split_last_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let end = signed.len().checked_sub(8)?.checked_sub(length)?;
        signed.get(..end)
    };
    found().unwrap_or(module)
}

/// The modules for this board, without duplicates.
fn steps(order: &str, compatible: &str) -> Vec<ModuleStep> {
    let mut steps: Vec<ModuleStep> = Vec::new();
    for line in order.lines() {
        let mut words = line.split_whitespace();
        let (Some(board), Some(file)) = (words.next(), words.next()) else {
            continue;
        };
        let ours = board == "*" || compatible.split('\0').any(|word| word == board);
        if ours && !steps.iter().any(|step| step.file == file) {
            steps.push(ModuleStep {
                file: file.into(),
                options: words.collect::<Vec<_>>().join(" "),
            });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_gets_its_driver() {
        let aliases = "pci:v00008086d000010D3sv*sd*bc*sc*i* e1000e\n\
                       pci:v*d*sv*sd*bc01sc06i01* ahci\nusb:v*p*d*dc*dsc*dp*ic08isc06ip50in* usb-storage\n\
                       virtio:d00000002v* virtio_blk\nbroken\n";
        let found = |device: &str| drivers(aliases, &[device.to_owned()]);
        let card = "pci:v00008086d000010D3sv00008086sd00000000bc02sc00i00";
        assert_eq!(found(card), ["e1000e"]);
        assert_eq!(
            found("pci:v00008086d00002922sv00001AF4sd00001100bc01sc06i01"),
            ["ahci"]
        );
        assert_eq!(found("virtio:d00000002v00001AF4"), ["virtio_blk"]);
        assert_eq!(
            found("pci:v00008086d000010D4sv00008086sd00000000bc02sc00i00"),
            [""; 0]
        );
        for (pattern, text, expected) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("a*", "ab", true),
            ("a*b", "ab", true),
            ("a*b", "b", false),
            ("*b*c", "abbc", true),
            ("a*ab", "ab", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_device_without_a_modalias_file_is_found() {
        let buses = tempfile::tempdir().unwrap();
        for (device, uevent) in [
            ("mmc/devices/mmc0:4567", "MMC_TYPE=SD\nMODALIAS=mmc:block\n"),
            ("scsi/devices/host0", "DEVTYPE=scsi_host\n"),
        ] {
            let directory = buses.path().join(device);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("uevent"), uevent).unwrap();
        }
        assert_eq!(devices(buses.path()), ["mmc:block".to_owned()].into());
    }

    #[test]
    fn devices_are_read_only_after_an_event() {
        let folder = tempfile::tempdir().unwrap();
        let counter = folder.path().join("uevent_seqnum");
        let mut drivers = Drivers::default();
        // Without the counter file, every call reports an event.
        assert!(drivers.had_event(&counter) && drivers.had_event(&counter));
        for (count, had_event) in [("7\n", true), ("7\n", false), ("8\n", true)] {
            fs::write(&counter, count).unwrap();
            assert_eq!(drivers.had_event(&counter), had_event, "{count}");
        }
    }

    #[test]
    fn a_signature_is_taken_off() {
        let signed = |length: u32| {
            let parts = [
                b"MODULE",
                b"signature".as_slice(),
                &[0; 8],
                &length.to_be_bytes(),
                SIGNED,
            ];
            parts.concat()
        };
        assert_eq!(without_signature(&signed(9)), b"MODULE");
        for whole in [
            signed(16),
            signed(u32::MAX),
            SIGNED.to_vec(),
            b"MODULE".to_vec(),
        ] {
            assert_eq!(without_signature(&whole), whole);
        }
    }

    #[test]
    fn common_and_board_modules_are_selected_in_order() {
        let order = "* fat.ko.xz\n* vfat.ko.xz\n\
                     brcm,bcm2837 smsc95xx.ko.xz\n\
                     brcm,bcm2712 macb.ko.xz\n\
                     linux,dummy-virt i6300esb.ko.xz heartbeat=15 nowayout=1\n\
                     linux,dummy-virt fat.ko.xz\n\nbroken\n";
        let files = |compatible: &str| -> Vec<String> {
            steps(order, compatible)
                .into_iter()
                .map(|step| step.file)
                .collect()
        };
        assert_eq!(files(""), ["fat.ko.xz", "vfat.ko.xz"]);
        assert_eq!(
            files("raspberrypi,3-model-b\0brcm,bcm2837\0"),
            ["fat.ko.xz", "vfat.ko.xz", "smsc95xx.ko.xz"]
        );
        let virt = steps(order, "linux,dummy-virt\0");
        assert_eq!(virt.last().unwrap().options, "heartbeat=15 nowayout=1");
        assert_eq!(virt.len(), 3);
    }
}
