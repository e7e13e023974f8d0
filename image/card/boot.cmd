# U-Boot on a Raspberry Pi does what grub.cfg does on a PC. Its block is a sector before the first partition:
# to write a file it would rewrite the FAT. System a is on the first partition, b on the third.
# image/board/src/loader.rs has the other side.
block=0x09000000
fdt addr ${fdt_addr}
fdt get value words /chosen bootargs
setenv save 'env export -t -s 0x200 ${block} system disk && ${devtype} write ${block} 0x400 1'
setenv start 'if test ${system} = a; then place=${devnum}:1; else place=${devnum}:3; fi
    setenv bootargs ${words} PG_WITNESS_SYSTEM=${system} PG_WITNESS_DISK=${disk} ${trial}
    load ${devtype} ${place} 0x0a000000 kernel8.img && unzip 0x0a000000 0x00200000 0x07000000 &&
    load ${devtype} ${place} 0x0a000000 initramfs && booti 0x00200000 0x0a000000:${filesize} ${fdt_addr}'

setenv system a
${devtype} dev ${devnum} && ${devtype} read ${block} 0x400 1 && env import -t ${block} 0x200 system try disk
if test -z "${disk}"; then
    setenv disk new
    run save || setenv disk
fi
if test -n "${try}" && run save; then
    setenv system ${try}
    setenv trial PG_WITNESS_TRIAL=1
fi
run start
if test ${system} = a; then setenv system b; else setenv system a; fi
setenv trial
run start
sleep 10
reset
