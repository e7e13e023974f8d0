"""A virtual machine for VMware in one file (OVA): an archive of a description (OVF), the
checksums, and the disk in the format that is made for transport."""

import io
import re
import shutil
import struct
import tarfile
import tempfile
from pathlib import Path

from .common import Fault, run, sha256

#: Memory in MB. Under qemu's UEFI the kernel cannot unpack itself in 160.
MEMORY = 256

#: The kinds of hardware, by CIM's numbers.
CPU, RAM, SCSI, NETWORK, DISK = 3, 4, 6, 10, 17

SCHEMA = "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM"

DESCRIPTION = f"""\
<?xml version="1.0" encoding="UTF-8"?>
<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
    xmlns:rasd="{SCHEMA}_ResourceAllocationSettingData" xmlns:vssd="{SCHEMA}_VirtualSystemSettingData"
    xmlns:vmw="http://www.vmware.com/schema/ovf">
  <References>
    <File ovf:id="file1" ovf:href="{{disk}}" ovf:size="{{size}}"/>
  </References>
  <DiskSection>
    <Info>Disks</Info>
    <Disk ovf:diskId="disk1" ovf:fileRef="file1" ovf:capacity="{{capacity}}" ovf:capacityAllocationUnits="byte"
        ovf:format="http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized"/>
  </DiskSection>
  <NetworkSection>
    <Info>Networks</Info>
    <Network ovf:name="VM Network"/>
  </NetworkSection>
  <VirtualSystem ovf:id="pg-witness">
    <Info>A virtual machine</Info>
    <Name>pg-witness</Name>
    <OperatingSystemSection ovf:id="101" vmw:osType="other3xLinux64Guest">
      <Info>Linux, 64 bits</Info>
    </OperatingSystemSection>
    <VirtualHardwareSection>
      <Info>Hardware</Info>
      <System>
        <vssd:ElementName>Virtual Hardware Family</vssd:ElementName>
        <vssd:InstanceID>0</vssd:InstanceID>
        <vssd:VirtualSystemIdentifier>pg-witness</vssd:VirtualSystemIdentifier>
        <vssd:VirtualSystemType>vmx-13</vssd:VirtualSystemType>
      </System>
{{items}}
      <vmw:Config ovf:required="true" vmw:key="firmware" vmw:value="efi"/>
    </VirtualHardwareSection>
  </VirtualSystem>
</Envelope>
"""


def item(number, kind, name, **more):
    """One piece of hardware. VMware wants its elements in the order of their names."""
    elements = {"ElementName": name, "InstanceID": number, "ResourceType": kind, **more}
    lines = (f"        <rasd:{key}>{elements[key]}</rasd:{key}>" for key in sorted(elements))
    return "\n".join(["      <Item>", *lines, "      </Item>"])


def describe(disk, capacity):
    items = [
        item(1, CPU, "1 CPU", AllocationUnits="hertz * 10^6", VirtualQuantity=1),
        item(2, RAM, f"{MEMORY} MB", AllocationUnits="byte * 2^20", VirtualQuantity=MEMORY),
        item(3, SCSI, "SCSI controller", Address=0, ResourceSubType="VirtualSCSI"),
        item(4, DISK, "Disk", AddressOnParent=0, HostResource="ovf:/disk/disk1", Parent=3),
        item(5, NETWORK, "Network adapter", AddressOnParent=7, AutomaticAllocation="true",
             Connection="VM Network", ResourceSubType="VmxNet3"),
    ]
    return DESCRIPTION.format(disk=disk.name, size=disk.stat().st_size, capacity=capacity, items="\n".join(items))


def write_disk(image, disk):
    """The image in VMware's format; the same image gives the same bytes."""
    run("qemu-img", "convert", "-f", "raw", "-O", "vmdk",
        "-o", "subformat=streamOptimized,adapter_type=lsilogic", image, disk)
    content = disk.read_bytes()
    # The header has the offset and size of the descriptor, a text that is padded with zeros.
    start, size = (sectors * 512 for sectors in struct.unpack_from("<QQ", content, 28))
    descriptor = content[start:start + size].partition(b"\0")[0]
    # The content ID is random, also in its length. It has no meaning for a disk without a parent.
    descriptor = re.sub(rb"\nCID=[0-9a-f]+\n", b"\nCID=11111111\n", descriptor)
    disk.write_bytes(content[:start] + descriptor.ljust(size, b"\0") + content[start + size:])


def pack(image):
    """Writes `NAME.ova` beside the disk image `NAME.img`. Returns its path."""
    if not shutil.which("qemu-img"):
        raise Fault("install this package: qemu-utils")
    if not image.is_file():
        raise Fault(f"there is no {image}; `image/cards x86` makes one")
    out = image.with_suffix(".ova")
    with tempfile.TemporaryDirectory(dir=image.parent) as folder:
        disk = Path(folder, f"{image.stem}.vmdk")
        write_disk(image, disk)
        description = Path(folder, f"{image.stem}.ovf")
        description.write_text(describe(disk, image.stat().st_size))
        sums = "".join(f"SHA256({file.name})= {sha256(file)}\n" for file in (description, disk))
        # The description comes first.
        with tarfile.open(out, "w", format=tarfile.USTAR_FORMAT) as archive:
            for name, data in ((description.name, description.read_bytes()),
                               (f"{image.stem}.mf", sums.encode()), (disk.name, disk.read_bytes())):
                member = tarfile.TarInfo(name)
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    return out
