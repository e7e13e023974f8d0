# U-Boot on a Raspberry Pi does what grub.cfg does on a PC. System a is on the first partition, b on the
# third. The block is a sector before the first: to write a file, U-Boot would rewrite the FAT.
# image/board/src/loader.rs has the other side.
block=0x09000000
fdt addr ${fdt_addr}
fdt get value words /chosen bootargs
setenv save 'env export -t -s 0x200 ${block} system disk && ${devtype} write ${block} 0x400 1'
setenv start 'if test ${system} = a; then place=${devnum}:1; else place=${devnum}:3; fi
    setenv bootargs ${words} PG_WITNESS_SYSTEM=${system} PG_WITNESS_DISK=${disk} ${trial}
    load ${devtype} ${place} 0x0a000000 kernel8.img && unzip 0x0a000000 0x00200000 0x07000000 &&
    load ${devtype} ${place} 0x0a000000 initramfs && run guard &&
    booti 0x00200000 0x0a000000:${filesize} ${fdt_addr}'

# Linux cannot restart a Pi 3 or 4 before it has loaded the watchdog's driver, not even after a crash.
# So a system on trial starts with the watchdog running: 16 s, the most that it can count, then a full
# reset. The driver takes it over.
fdt get value chip / compatible 1
test "${chip}" = brcm,bcm2837 && watchdog=0x3f1000
test "${chip}" = brcm,bcm2711 && watchdog=0xfe1000
setexpr without sub PG_WITNESS_WATCHDOG=off "" "${words}"
test -n "${without}" && test "${without}" != "${words}" && watchdog=
setenv guard 'if test -n "${trial}" && test -n "${watchdog}"; then
    mw.l ${watchdog}24 0x5a0fffff
    setexpr.l control *${watchdog}1c \\& 0xffffcf
    setexpr control ${control} \\| 0x5a000020
    mw.l ${watchdog}1c ${control}
fi; true'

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
