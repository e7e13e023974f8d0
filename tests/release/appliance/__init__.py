"""The appliance images in QEMU."""
