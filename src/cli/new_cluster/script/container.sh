# shellcheck shell=sh
# Podman can also provide the command docker. A stopped Docker counts, because it may have the witness's state.
has_docker() { command -v dockerd || { docker --version | grep ^Docker && docker info; }; }
if has_docker >/dev/null 2>&1 && ! podman container exists pg-witness 2>/dev/null; then
    engine=docker
else
    engine=podman
fi
command -v $engine >/dev/null || refuse 'this host has no container engine; install Docker or Podman'

has_image() { $engine image inspect "$1" >/dev/null 2>&1; }

# load_image ARCHIVE IMAGE: without the archive, uses an image that was built or pulled on this host.
load_image() {
    if [ ! -e "$1" ] && has_image "$2"; then return; fi
    require_present 'Copy the container image beside this directory; see pg-witness help containers' "$1"
    loaded=$($engine load -i "$1")
    # Docker's classic image store needs a tag for each architecture.
    case $loaded in *"$2"-*)
        # On 32-bit Raspberry Pi OS, uname reports the architecture of the 64-bit kernel.
        architecture=$($engine version -f '{{.Server.Arch}}' | sed 's/arm$/armv7/')
        $engine tag "$2-$architecture" "$2" || refuse "$1 has no image for $architecture"
    esac
}

# Podman has no daemon, so a unit starts the container at a boot. The unit must be active at a shutdown: otherwise Podman
# restarts the container meanwhile, and cannot remove it later (podman#23504). Podman's own podman-restart.service fails if
# any container cannot start, and systemd then kills conmon, which logs and restarts the witness.
enable_podman_unit() {
    install -m 644 /dev/stdin /etc/systemd/system/pg-witness-podman.service <<END || return
[Unit]
Description=The Podman container pg-witness
Wants=network-online.target
After=network-online.target
Before=podman-restart.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecCondition=podman container exists pg-witness
ExecStart=podman start pg-witness
ExecStop=podman stop --ignore pg-witness

[Install]
WantedBy=multi-user.target
END
    systemctl enable --now pg-witness-podman
}

# start_container IMAGE: Docker's snap rejects the option no-new-privileges, and the binary sets that flag itself.
start_container() {
    $engine start pg-witness 2>/dev/null || $engine run -d --name pg-witness --restart unless-stopped \
        --network host --read-only --cap-drop ALL \
        --log-opt max-size=10m --log-opt max-file=3 \
        -v pg-witness:/var/lib/pg-witness -v /etc/pg-witness:/etc/pg-witness:ro "$1"
    [ $engine = docker ] || enable_podman_unit || echo 'Note: make this host run "podman start pg-witness" at each boot.'
    await 60 $engine exec pg-witness /pg-witness alive || refuse "the witness does not run; see $engine logs pg-witness"
}
