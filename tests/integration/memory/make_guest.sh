#!/bin/sh
# Makes a small guest from Debian's packages in the folder that is named: vmlinuz, initrd, and
# disk.qcow2, which boots them and has 8 MiB to write to from 24 MiB on. Needs no root.
# The guest is 10.0.2.15 and gives a shell to whoever connects to its port 23: it is for tests.
set -eu
mkdir -p "$1/work" && cd "$1/work"
kernel=$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2 }')
apt-get -qq -o APT::Sandbox::User=root download "$kernel" busybox-static
for package in *.deb; do dpkg -x "$package" debian; done

mkdir -p root/bin root/dev root/proc root/tmp root/modules root/etc/acpi/PWRF root/var/log
cp "$(find debian -path '*bin/busybox')" root/bin
number=10 # They are loaded in this order. Some kernels have some built in.
for module in virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci failover \
  net_failover virtio_net virtio_blk pvpanic pvpanic-mmio button evdev; do
  number=$((number + 1))
  find debian -name "$module.ko*" -exec cp {} "root/modules/$number.ko" \;
done
printf '#!/bin/sh\npoweroff -f\n' >root/etc/acpi/PWRF/00000080
cat >root/init <<'END'
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod "$module"; done
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
acpid
nc -ll -p 23 -e /bin/sh &
until netstat -ltn | grep -q :23; do :; done
echo "The guest is up."
wait
END
chmod +x root/init root/etc/acpi/PWRF/*
(cd root && find . | bin/busybox cpio -o -H newc) >../initrd
cp debian/boot/vmlinuz-* ../vmlinuz

echo "DEFAULT vmlinuz initrd=initrd console=ttyS0 quiet tsc=unstable mitigations=off" \
  "no_timer_check cryptomgr.notests" >syslinux.cfg
mformat -C -i disk.raw -t 24 -h 64 -s 32 ::
mcopy -i disk.raw ../vmlinuz ../initrd syslinux.cfg ::
syslinux disk.raw
truncate -s 32M disk.raw
qemu-img convert -f raw -O qcow2 disk.raw ../disk.qcow2
cd .. && rm -r work
