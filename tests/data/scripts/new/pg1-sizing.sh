# shellcheck shell=sh
# The functions that size PostgreSQL for its host. They need functions.sh. See pg-witness help sizing.

# Prints this host's memory in MB, or the lowest limit of this process's cgroups.
memory_mb() {
    {
        awk '/^MemTotal:/ {printf "%.0f\n", $2 * 1024}' /proc/meminfo
        while IFS=: read -r _ controllers group; do
            case ,$controllers, in ,,) top='' limit=max ;; *,memory,*) top=/memory limit=limit_in_bytes ;; *) continue ;; esac
            while [ -n "$group" ]; do
                cat "/sys/fs/cgroup$top$group/memory.$limit" || true
                group=${group%/*}
            done
            cat "/sys/fs/cgroup$top/memory.$limit" || true
        done < /proc/self/cgroup
    } 2>/dev/null | grep -xE '[0-9]+' | sort -n | awk 'NR == 1 {print int($1 / 1048576)}'
}

# disk_mb DIRECTORY
disk_mb() { df -Pm "$1" | awk 'NR == 2 {print $2}'; }

# within MINIMUM MAXIMUM VALUE
within() { echo $(($3 < $1 ? $1 : $3 > $2 ? $2 : $3)); }

wal_gb() { within 1 4 $(($(disk_mb "$1") / 16384)); }

# Writes the settings that follow this host's memory. They take effect at PostgreSQL's next start.
resize_memory() {
    memory=$(memory_mb)
    write "${memory_file:?}" "# For ${memory:?} MB of memory. patronictl edit-config overrides these; see pg-witness help sizing." \
        "shared_buffers = $(within 128 8192 $(((memory - 512) / 4)))MB" \
        "effective_cache_size = $((memory * 3 / 4))MB" \
        "maintenance_work_mem = $(within 64 1024 $((memory / 16)))MB"
    echo "For this host's $memory MB of memory, $memory_file has: $(grep -v '^#' "$memory_file" | paste -sd , | sed 's/,/, /g')."
}

# An existing file may have been edited, so it is kept.
size_memory() { [ -e "$memory_file" ] || resize_memory; }

# size_cluster FILE DIRECTORY: sets the limits for both servers in the section bootstrap of Patroni's FILE, unless the
# operator has chosen them. DIRECTORY is on the database's disk.
size_cluster() {
    python '
import sys, yaml
file, connections, wal = sys.argv[1:]
text = open(file, newline="").read()
def parameters():
    node = yaml.compose(text)
    for name in "bootstrap", "dcs", "postgresql", "parameters":
        node = {key.value: value for key, value in node.value}[name]
    return node, {key.value: value for key, value in node.value}
def put(name, generated, value):
    global text
    section, values = parameters()
    if name not in values:
        first = section.value[0][0].start_mark
        separator = ", " if section.flow_style else ("\r\n" if "\r\n" in text else "\n") + " " * first.column
        text = text[:first.index] + f"{name}: {value}" + separator + text[first.index:]
    elif values[name].value == generated:
        text = text[:values[name].start_mark.index] + str(value) + text[values[name].end_mark.index:]
reserved = 15 if "reserved_connections" in parameters()[1] else 0
put("max_connections", "115", int(connections) + reserved)
put("max_wal_size", None, wal)
put("wal_keep_size", "1GB", parameters()[1]["max_wal_size"].value)
open(file, "w", newline="").write(text)
chosen = (f"{it} = {parameters()[1][it].value}" for it in ("max_connections", "max_wal_size", "wal_keep_size"))
print("If this server creates the database, both servers get: " + ", ".join(chosen) + ".")' \
        "$1" "$(within 100 500 $(($(memory_mb) / 32)))" "$(wal_gb "$2")GB"
}

# Prints the MB of WAL that the dynamic configuration lets a server keep.
wal_of_cluster() {
    timeout 20 patronictl -c /etc/patroni/config.yml show-config | python '
import sys, yaml
from patroni.utils import parse_int
parameters = yaml.safe_load(sys.stdin.buffer)["postgresql"]["parameters"]
keep, slots, size = (parse_int(parameters.get(it, 1024), "MB") for it in ("wal_keep_size", "max_slot_wal_keep_size", "max_wal_size"))
print(max(keep, slots) + size)'
}

# check_disk DIRECTORY: warns if another server has sized the WAL for a much larger disk. That is known only once the
# database exists.
check_disk() {
    if ! await 1 pg-witness dcs get initialize || ! wal=$(wal_of_cluster 2>/dev/null); then
        echo 'Note: if the disks of the servers differ in size, run this script again on the smaller one when the cluster runs.'
        return
    fi
    disk=$(disk_mb "$1") own=$(($(wal_gb "$1") * 1024))
    slots=$((disk / 4 > own ? disk / 4 : own))
    [ "$wal" -le $((disk / 2)) ] || [ "$wal" -le $((slots + own)) ] || printf '%s\n' >&2 \
        "Warning: the cluster's settings allow $wal MB of WAL, and this server's disk has only $disk MB. To lower them, run:" \
        "    patronictl edit-config --force -p max_wal_size=${own}MB -p wal_keep_size=${own}MB -p max_slot_wal_keep_size=${slots}MB"
}
