# A boot sector that waits for the ACPI power button, and then powers off. It reports both on the serial port.
        .code16
        .set PM, 0x600          # SeaBIOS puts the power management registers here.
        .set BUTTON, 0x100
start:  xor %ax, %ax
        mov %ax, %ds
        mov $PM + 2, %dx        # PM1 enable
        mov $BUTTON, %ax
        out %ax, %dx
        mov $0x7c00 + booted - start, %si
        call print
        mov $PM, %dx            # PM1 status
        sti
poll:   hlt
        in %dx, %ax
        test $BUTTON, %ax
        jz poll
        mov $0x7c00 + pressed - start, %si
        call print
        mov $PM + 4, %dx        # PM1 control
        mov $0x2000, %ax        # Enters the state "soft off".
        out %ax, %dx
        cli
        hlt

print:  mov $0x3f8, %dx
        pushf
        cli                     # The BIOS writes to the same port from its timer.
next:   lodsb
        out %al, %dx
        cmp $10, %al
        jne next
        popf
        ret

booted: .ascii "guest booted\n"
pressed: .ascii "power button\n"
        .org 510
        .word 0xaa55
