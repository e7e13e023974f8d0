//! Current problems of the machine in plain sentences: logged when they change, and
//! shown on the page while they last. The manual (appliance.md) lists them.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use heapless::LinearMap;
use pg_witness::appliance::host;
use pg_witness::util::limits::NOTES_MAX;

use super::dhcp::packet::Mac;
use super::disks::ImagedDisk;

/// The subject of a note. Each has at most one note; they are shown in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Another machine had the IPv4 address first.
    Taken,
    /// Another machine uses the IPv4 address that this one had first.
    Rival,
    /// `self_addr` is another machine's address.
    SelfAddr,
    /// The boot partition.
    Card,
    /// A file that may be meant as `pg-witness.json`.
    Misnamed,
    /// `pg-witness.json`.
    Configuration,
    /// The data partition.
    Data,
    /// The witness's process.
    Witness,
    /// Further disks of ours.
    Disks,
    /// The cable.
    Link,
    /// The address.
    Network,
    /// The static IPv6 address.
    Ipv6,
    /// The WireGuard interface.
    Tunnel,
    /// A configuration that was received over the network.
    Remote,
    /// A new version of the program.
    Update,
    /// The wall clock.
    Clock,
    /// The hardware watchdog.
    Watchdog,
}

/// No partition has the boot label.
pub const NO_CARD: &str =
    "No boot partition: check that the card is inserted. The appliance keeps looking for it.";

/// More than one disk has an image of ours; their names follow.
const SEVERAL_DISKS: &str = "Several disks have pg-witness";

/// No partition has the data label, or it cannot be mounted.
pub const NO_DATA: &str = "The data partition cannot be used, so the witness is not started: it could not store its votes. Write the image to the card again; the witness then rejoins with empty Raft state";

/// The partition was damaged; the number of times follows.
pub const RECREATED: &str = "The data partition was damaged and has been recreated";

/// No network interface was found.
pub const NO_INTERFACE: &str = "Waiting for a network interface. Connect a supported Ethernet adapter; Wi-Fi is not supported.";

/// No carrier.
pub const NO_LINK: &str = "No link on the network interface: check the cable and the switch.";

/// The DHCP server is silent.
const NO_LEASE: &str = "Waiting for an address: no DHCP server has answered yet.";

/// SNTP has not answered.
pub const NO_TIME: &str = "The clock is not trusted: no NTP server has answered yet. Times in the log are wrong; voting is not affected.";

/// No time server is configured.
pub const TIME_OFF: &str = "The clock is not trusted: no NTP server is configured. Times in the log are wrong; voting is not affected.";

/// No watchdog driver.
pub const NO_WATCHDOG: &str =
    "No hardware watchdog: if this appliance hangs, you must power-cycle it.";

/// Returns the note for an interface without a DHCP lease.
pub fn no_lease(mac: Mac) -> String {
    let mac = hardware_address(mac);
    format!(
        "{NO_LEASE} The MAC address is {mac}. Check the DHCP server, or set \"address\" and \"gateway\" in the section \"appliance\" of pg-witness.json."
    )
}

/// The note for an invalid configuration.
pub fn refused(error: &str) -> String {
    let end = if error.ends_with(['.', '?', '!']) {
        ""
    } else {
        "."
    };
    format!(
        "{error}{end} The witness is not running. Correct the file on the card: it is read again every few seconds."
    )
}

/// The note if every cluster on the card conflicts with another. The card is mounted by then, so it is
/// not read again.
pub fn none_usable(error: &str) -> String {
    format!(
        "{error}. The witness is not running. Turn the appliance off, and correct the file on the card."
    )
}

/// The note for a file that may be meant as the configuration.
pub fn misnamed(name: &str) -> String {
    format!(
        "A file on the card has a wrong name: the appliance reads pg-witness.json, not {name}. If that file contains your settings, rename it to replace pg-witness.json; otherwise delete it. Windows hides the extension: first turn on \"File name extensions\" under View in Explorer."
    )
}

/// The note for a `self_addr` that is not the address of this board, which is `own`.
pub fn foreign(self_addr: Ipv4Addr, own: Ipv4Addr) -> String {
    format!(
        "This board has another address than its self_addr: it has {own}, but the servers connect to {self_addr}. If that address belongs to another appliance, write {own} into self_addr in pg-witness.json on this card. If it is meant for this one, reserve it in the DHCP server or set \"address\" in that file."
    )
}

/// The note for an address that the machine with this hardware address had first.
pub fn taken(address: Ipv4Addr, other: Mac, is_leased: bool) -> String {
    let other = hardware_address(other);
    let place = match is_leased {
        true => "the DHCP server",
        false => "pg-witness.json on its card",
    };
    format!(
        "The address is taken: the host with the MAC address {other} has {address}, so this appliance cannot use it and cannot vote. If that host is the witness that this appliance replaces, shut it down permanently. Otherwise change that host's address, or change this appliance's address in {place}. The appliance keeps trying."
    )
}

/// The note for a machine that came later and uses the address too.
pub fn rival(address: Ipv4Addr, other: Mac) -> String {
    let other = hardware_address(other);
    format!(
        "Another machine uses this board's address: the host with the MAC address {other} has used {address}. This appliance keeps the address, but the servers may reach the wrong host. Shut that host down, or give it another address."
    )
}

/// `02:00:00:00:00:09`
pub fn hardware_address(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// The note for disks of ours, none of which the board was started from.
pub fn other_disks_alone(disks: &[ImagedDisk]) -> String {
    let disks = listed(disks);
    format!(
        "No boot partition: the appliance did not boot from {disks}, so it does not use it. Reconnect the disk that it booted from, or power-cycle the appliance."
    )
}

/// The note for disks of ours, any of which the board may have been started from.
pub fn unknown_disk(disks: &[ImagedDisk]) -> String {
    let disks = listed(disks);
    format!(
        "{SEVERAL_DISKS}: {disks}. The appliance cannot tell which one it booted from, so the witness is not running. Power it off, and remove all disks but the one that was in use last."
    )
}

/// The note for disks of ours beside the one in use.
pub fn other_disks(used: &ImagedDisk, others: &[ImagedDisk]) -> String {
    let others = listed(others);
    format!(
        "{SEVERAL_DISKS}: the appliance uses {used}. Remove or erase {others}: if the appliance ever boots from there, it has other settings and outdated Raft state, and may vote twice."
    )
}

fn listed(disks: &[ImagedDisk]) -> String {
    let disks: Vec<_> = disks.iter().map(ImagedDisk::to_string).collect();
    disks.join(" and ")
}

/// The note for a recreated data partition.
pub fn recreated(count: u32) -> String {
    format!(
        "{RECREATED} (times so far: {count}). The witness lost its state and votes again once it has caught up with a leader. Unless you have formatted that partition, as Windows offers to do, replace the card soon."
    )
}

/// The note for a witness whose process cannot be started.
pub fn no_witness(error: &io::Error) -> String {
    format!("The witness cannot be started: {error}.")
}

/// The note for a witness that has ended.
pub fn ended(how: &str, pause: Duration) -> String {
    let seconds = pause.as_secs();
    format!("The witness ended: {how}. It is started again in {seconds} s.")
}

/// The current notes.
#[derive(Default)]
pub struct Notes(Mutex<NotesByTopic>);

type NotesByTopic = LinearMap<Topic, String, NOTES_MAX>;

// There is room for a note of each topic, up to the last one.
const _: () = assert!((Topic::Watchdog as usize) < NOTES_MAX);

impl Notes {
    /// Sets the note of a topic, and logs it if it is new.
    pub fn say(&self, topic: Topic, sentence: impl Into<String>) {
        let sentence = sentence.into();
        let mut notes = self.lock();
        if notes.get(&topic) != Some(&sentence) {
            log::warn!("{sentence}");
            // This cannot fail, because the map has space for every topic.
            let _ = notes.insert(topic, sentence);
            publish(&notes);
        }
    }

    /// Removes the note of a topic. If there was one, logs `news`.
    pub fn clear(&self, topic: Topic, news: &str) {
        let mut notes = self.lock();
        if notes.remove(&topic).is_some() {
            log::info!("{news}");
            publish(&notes);
        }
    }

    /// Whether there is a note of a topic.
    pub fn has(&self, topic: Topic) -> bool {
        self.lock().contains_key(&topic)
    }

    /// Returns the current notes with their topics, in any order.
    pub fn all(&self) -> Vec<(Topic, String)> {
        let notes = self.lock();
        notes
            .iter()
            .map(|(topic, it)| (*topic, it.clone()))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, NotesByTopic> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Publishes the notes for the witness to show. The caller holds the lock, so that the
/// last change is published last.
fn publish(notes: &NotesByTopic) {
    if let Err(error) = host::publish_notes(Path::new(host::NOTES), &in_order(notes)) {
        log::debug!("cannot pass the appliance's warnings to the status page: {error}");
    }
}

/// The sentences in the order of their topics.
fn in_order(notes: &NotesByTopic) -> Vec<String> {
    let mut notes: Vec<(&Topic, &String)> = notes.iter().collect();
    notes.sort_unstable();
    let sentences = notes.into_iter().map(|(_, sentence)| sentence.clone());
    sentences.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_one_sentence_at_a_time() {
        let notes = Notes::default();
        notes.say(Topic::Network, NO_LEASE);
        notes.say(Topic::Network, NO_INTERFACE);
        notes.say(Topic::Card, NO_CARD);
        assert_eq!(in_order(&notes.lock()), [NO_CARD, NO_INTERFACE]);
        notes.clear(Topic::Network, "there");
        assert_eq!(notes.lock().len(), 1);
    }

    #[test]
    fn conflict_note_is_first_untruncated_and_names_both_addresses() {
        let (address, other) = ([192, 168, 100, 200].into(), [2, 0, 0, 0, 10, 254]);
        let notes = Notes::default();
        notes.say(Topic::Card, NO_CARD);
        for (topic, sentence) in [
            (Topic::Rival, rival(address, other)),
            (Topic::Taken, taken(address, other, false)),
            (Topic::Taken, taken(address, other, true)),
        ] {
            assert!(sentence.contains("192.168.100.200") && sentence.contains("02:00:00:00:0a:fe"));
            assert!(sentence.len() <= pg_witness::util::limits::NOTE_CHARS_MAX);
            let first = sentence.split(':').next().unwrap();
            assert!(
                include_str!("../../../src/manual/appliance.md").contains(first),
                "{first}"
            );
            notes.say(topic, &sentence);
            assert_eq!(in_order(&notes.lock())[0], sentence);
        }
    }

    #[test]
    fn setup_mistake_note_is_untruncated_and_names_the_values() {
        let (self_addr, own) = ([192, 168, 100, 200].into(), [192, 168, 100, 201].into());
        for (sentence, named) in [
            (misnamed("pg-witness.json.txt"), "not pg-witness.json.txt."),
            (foreign(self_addr, own), "write 192.168.100.201 into"),
        ] {
            assert!(sentence.contains(named), "{sentence}");
            assert!(sentence.len() <= pg_witness::util::limits::NOTE_CHARS_MAX);
            let first = sentence.split(':').next().unwrap();
            assert!(include_str!("../../../src/manual/appliance.md").contains(first));
        }
    }

    #[test]
    fn the_remedy_for_a_full_partition_is_not_cut_off() {
        let how = format!(
            "exit status 1, no space left for /data/{}/checkpoint.new. {}. If that fails, replace the card",
            "n".repeat(24),
            host::factory_reset()
        );
        let note = ended(&how, Duration::from_secs(60));
        assert!(
            note.len() <= pg_witness::util::limits::NOTE_CHARS_MAX,
            "{note}"
        );
    }

    #[test]
    fn manual_lists_the_fixed_notes() {
        let manual = include_str!("../../../src/manual/appliance.md").replace("\n", " ");
        for sentence in [
            NO_CARD,
            SEVERAL_DISKS,
            NO_DATA,
            RECREATED,
            NO_INTERFACE,
            NO_LINK,
            NO_LEASE,
            NO_TIME,
            TIME_OFF,
            NO_WATCHDOG,
        ] {
            let first = sentence.split(['.', ':', ',']).next().unwrap();
            assert!(manual.contains(first), "{first}");
        }
    }
}
