/**
 * Configures taps and bridges with the ioctls of netdevice(7). Running `ip` would delay a takeover.
 */
import { Buffer } from "node:buffer";
import { MycnetError, textOf } from "../../../../core/mod.ts";
import type { Linux } from "./linux.ts";

const [SIOCSIFFLAGS, SIOCSIFHWADDR, SIOCGIFINDEX, SIOCBRADDIF] = [0x8914, 0x8924, 0x8933, 0x89a2];
const [AF_INET, SOCK_DGRAM, ARPHRD_ETHER, CAP_NET_ADMIN] = [2, 2, 1, 12n];
/** IFF_UP, IFF_BROADCAST and IFF_MULTICAST. */
const upFlags = [0x03, 0x10];

/** Whether this process may create tap devices. */
export function mayMakeTaps(linux: Linux): boolean {
  const capabilities = BigInt(`0x${/^CapEff:\s*(\w+)/m.exec(linux.proc("self/status"))![1]}`);
  return (capabilities >> CAP_NET_ADMIN & 1n) === 1n && linux.mayOpen("/dev/net/tun");
}

/** Makes a tap a port of a bridge. It stays down, so that no stale frames pile up for a standby. */
export function joinBridge(linux: Linux, tap: string, bridge: string, random: Uint8Array): void {
  // A bridge takes the lowest address among its ports, and must not change it for a guest.
  request(linux, SIOCSIFHWADDR, tap, [ARPHRD_ETHER, 0, 0xfe, ...random]);
  try {
    request(linux, SIOCBRADDIF, bridge, request(linux, SIOCGIFINDEX, tap, []));
  } catch (error) {
    throw new MycnetError(
      "invalid_argument",
      `bridge: ${bridge} is not a bridge (${textOf(error)})`,
      {
        remedy: `Create it on each node: ip link add ${bridge} up type bridge`,
      },
    );
  }
}

/** Brings a tap device up. */
export function bringUp(linux: Linux, tap: string): void {
  request(linux, SIOCSIFFLAGS, tap, upFlags);
}

/** `struct ifreq` is a name of 16 bytes and a value, which is also the answer. */
function request(linux: Linux, number: number, name: string, value: ArrayLike<number>): Uint8Array {
  using socket = linux.own(linux.call("socket", AF_INET, SOCK_DGRAM));
  const ifreq = Buffer.alloc(40);
  ifreq.write(name);
  ifreq.set(value, 16);
  linux.call("ioctl", socket.fd, number, ifreq);
  return ifreq.subarray(16);
}
