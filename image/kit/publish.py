"""Completes a release folder for publication: release notes, the cards' licences, and signatures."""

import json
import re
import subprocess
import tarfile
import tempfile
from email import message_from_string
from pathlib import Path
from urllib.parse import quote

from . import authorities, sign, system
from .common import Fault, output, run, sha256, versions
from .debian import pinned
from .pins import LOADERS, Pinned
from .release import FOR_BOARDS, entry

CARD_LICENCES = "THIRD-PARTY-CARDS.txt"

#: The kind in the manifest of each file that is added after `image/release`, by suffix.
KINDS = {
    ".img": "card",
    ".xz": "compressed-card",
    ".json": "imager",
    ".txt": "licences",
    ".pub": "key",
    ".minisig": "signature",
}

#: The name of an OS image from `image/cards`, with its version and architecture.
SYSTEM = re.compile(rf"pg-witness-system-(.+)-({'|'.join(FOR_BOARDS)})")

#: These list the other files, and are not in the manifest.
LISTS = ("manifest.json", "SHA256SUMS", "SHA256SUMS.minisig")


def notes(tag: str, version: str, changelog: str) -> str:
    """Returns the changelog's section for `version`. Raises Fault if there is none, or if `tag` is another version."""
    if tag != f"v{version}":
        raise Fault(f"the tag is {tag}, but Cargo.toml has version {version}: tag the commit v{version}")
    for section in re.split(r"^## ", changelog, flags=re.MULTILINE):
        heading, _, text = section.partition("\n")
        if heading.startswith(f"[{version}]"):
            return text.strip()
    raise Fault(f"CHANGELOG.md has no section `## [{version}]`: rename `Unreleased`, and tag again")


def read_manifest(folder: Path) -> dict:
    try:
        return json.loads((folder / "manifest.json").read_text())
    except (OSError, ValueError) as error:
        raise Fault(f"cannot read {folder}/manifest.json: {error}; run image/release first") from None


def write_card_licences(folder: Path) -> None:
    """Writes the source address and the copyright file of each Debian package that the cards use."""
    read_manifest(folder)
    pins = versions()
    kernels = [package for name in pins["kernel"] for package in Pinned.of(pins, name).packages]
    parts = ["The disk images contain files of these Debian packages. THIRD-PARTY.txt covers pg-witness itself.\n"]
    packages = [*kernels, *LOADERS, authorities.PACKAGE]
    for package in packages:
        arch = next(iter(pins["deb"][package]["sha256"]))
        deb = pinned(package, "amd64" if arch == "all" else arch)
        addresses = "".join(f"Source: {url}\n" for url in sources(output("dpkg-deb", "--field", deb)))
        parts.append(f"==== {package} {pins['deb'][package]['version']}\n{addresses}\n{copyright_of(deb, packages)}")
    # Debian's copyright files refer to these texts instead of quoting them.
    for name in sorted(set(re.findall(r"/usr/share/common-licenses/([\w.-]*\w)", "".join(parts)))):
        file = Path("/usr/share/common-licenses", name)
        if file.exists():
            parts.append(f"==== {file}\n\n{file.read_text()}")
    (folder / CARD_LICENCES).write_text("\n".join(parts))


def sources(control: str) -> list[str]:
    """Returns the addresses of a package's sources. A signed kernel or loader names its code in `Built-Using`."""
    fields = message_from_string(control)
    name, _, version = fields.get("Source", fields["Package"]).partition(" ")
    used = [
        (name, version.strip("()") or fields["Version"]),
        *re.findall(r"([^\s,]+) \(= ([^)]+)\)", fields.get("Built-Using", "")),
    ]
    return [f"https://snapshot.debian.org/package/{source}/{quote(release, safe='')}/" for source, release in used]


def copyright_of(deb: Path, listed: list[str]) -> str:
    """Returns a package's copyright file. `listed` names the packages whose files the caller includes."""
    with (
        subprocess.Popen(
            ["dpkg-deb", "--fsys-tarfile", deb], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        ) as unpacking,
        tarfile.open(fileobj=unpacking.stdout, mode="r|") as tar,
    ):
        for member in tar:
            if re.fullmatch(r"\./usr/share/doc/[^/]+/copyright", member.name) and (file := tar.extractfile(member)):
                return file.read().decode()
            if re.fullmatch(r"\./usr/share/doc/[^/]+", member.name) and member.issym():
                return shared_copyright(member.linkname, listed)
    raise Fault(f"{deb} has no copyright file")


def shared_copyright(owner: str, listed: list[str]) -> str:
    """Returns the notice for a package whose documentation directory is a link to that of package `owner`."""
    if owner in listed:
        return f"See the copyright file of {owner}.\n"
    file = Path("/usr/share/doc", owner, "copyright")
    if not file.exists():
        raise Fault(f"cannot read {file}: install the package {owner}")
    return f"The copyright file of {owner}, as installed on the build host:\n\n{file.read_text()}"


def system_comments(folder: Path, version: str) -> dict[Path, str]:
    """Returns the comment to sign for each OS image. Raises Fault for another version or a built-in key."""
    comments = {}
    for file in sorted(folder.iterdir()):
        if named := SYSTEM.fullmatch(file.name):
            if named[1].partition("+")[0] != version:
                raise Fault(f"{file} is not an OS image of version {version}; build the release again")
            sign.refuse_built_in_key(system.program_of(file), str(file))
            comments[file] = sign.comment(named[1], named[2], name="pg-witness-system")
    return comments


def kind_of(file: Path) -> str:
    """Returns the kind in the manifest of a file that was added after `image/release`."""
    return "system" if SYSTEM.fullmatch(file.name) else KINDS.get(file.suffix, "other")


def sign_folder(folder: Path, secret_key: str, password: str) -> None:
    """Signs the binaries, the OS images and SHA256SUMS, after adding the public key and all new files to both lists."""
    if not secret_key.strip():
        raise Fault("MINISIGN_SECRET_KEY is not set: set it to the text of the secret key file from `minisign -G`")
    manifest = read_manifest(folder)
    version = manifest["version"]
    listed = {file["file"]: file for file in manifest["files"] if file["kind"] not in ("signature", "key")}
    for name, file in listed.items():
        if not (folder / name).is_file() or sha256(folder / name) != file["sha256"]:
            raise Fault(f"{folder / name} is missing or differs from manifest.json; build the release again")
    comments = {folder / f"pg-witness-{version}-{board}": sign.comment(version, board) for board in FOR_BOARDS}
    comments |= system_comments(folder, version)
    with tempfile.TemporaryDirectory() as private:
        key = Path(private, "MINISIGN_SECRET_KEY")
        key.write_text(secret_key.strip() + "\n")
        run(
            "minisign",
            "-R",
            "-f",
            "-s",
            key,
            "-p",
            folder / "minisign.pub",
            input=f"{password}\n",
            capture_output=True,
            text=True,
        )
        for update, comment in comments.items():
            sign.sign(update, key, password, comment)
        names = sorted(file.name for file in folder.iterdir() if file.name not in LISTS)
        manifest["files"] = [listed.get(name) or entry(folder / name, kind_of(folder / name)) for name in names]
        (folder / "manifest.json").write_text(json.dumps(manifest, indent=1, sort_keys=True) + "\n")
        (folder / "SHA256SUMS").write_text(
            "".join(f"{sha256(folder / name)}  {name}\n" for name in sorted([*names, "manifest.json"]))
        )
        sign.sign(folder / "SHA256SUMS", key, password, f"pg-witness {version}, all files")
