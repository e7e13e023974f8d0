"""The list of the images for Raspberry Pi Imager, which takes it as a repository."""

import json
from datetime import date

from .common import epoch, sha256, version

BEFORE_PI5 = {"pi4-64bit": "Raspberry Pi 4", "pi3-64bit": "Raspberry Pi 3 or Zero 2 W"}

#: Which machines Imager offers each image for: its tag for them, and their name.
DEVICES = {
    "pi": {"pi5-64bit": "Raspberry Pi 5 (experimental)", **BEFORE_PI5},
    "pi-lts": BEFORE_PI5,
    "x86": {"x86-64bit": "PC"},
    "arm64": {"arm-uefi": "ARM machine with UEFI"},
}


def repository(images, url, downloads=None):
    """The list as JSON, of images (files by their names) that will be at `url`. Imager's own
    customisation is for another system, so it is switched off. Imager 2 goes on only when one
    of the repository's own devices is chosen. `downloads` has the compressed files, by the same names."""
    downloads = downloads or images
    devices = {tag: {"name": device, "description": downloads[name].name, "tags": [tag], "matching_type": "exclusive"}
               for name in images for tag, device in DEVICES[name].items()}
    entries = [{
        "name": f"pg-witness {version()} ({name})",
        "description": "The third vote of a two-node PostgreSQL cluster run by Patroni",
        # One of Imager's own.
        "icon": "icons/use_custom.png",
        "url": f"{url.rstrip('/')}/{downloads[name].name}",
        "release_date": date.fromtimestamp(epoch()).isoformat(),
        "extract_size": image.stat().st_size, "extract_sha256": sha256(image),
        "image_download_size": downloads[name].stat().st_size, "image_download_sha256": sha256(downloads[name]),
        "init_format": "none",
        "devices": list(DEVICES[name]),
    } for name, image in images.items()]
    return json.dumps({"imager": {"devices": list(devices.values())}, "os_list": entries}, indent=1) + "\n"
