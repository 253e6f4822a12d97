/**
 * Configures taps and bridges with the ioctls of netdevice(7). Running `ip` would delay a takeover.
 */
import { Buffer } from "node:buffer";
import { codeOf, MycnetError, textOf } from "../../../../core/mod.ts";
import type { Linux } from "./linux.ts";

const [SIOCSIFFLAGS, SIOCSIFHWADDR, SIOCGIFINDEX, SIOCBRADDIF] = [0x8914, 0x8924, 0x8933, 0x89a2];
const SIOCGIFMTU = 0x8921;
const SIOCSIFMTU = 0x8922;
const SIOCBRDELIF = 0x89a3;
const [AF_INET, SOCK_DGRAM, ARPHRD_ETHER, CAP_NET_ADMIN] = [2, 2, 1, 12n];
/** IFF_UP, IFF_BROADCAST and IFF_MULTICAST. */
const upFlags = [0x03, 0x10];

/** Whether this process may create tap devices. */
export function mayMakeTaps(linux: Linux): boolean {
  const capabilities = BigInt(`0x${/^CapEff:\s*(\w+)/m.exec(linux.proc("self/status"))![1]}`);
  return (capabilities >> CAP_NET_ADMIN & 1n) === 1n && linux.mayOpen("/dev/net/tun");
}

/** Checks a bridge for a tap that has not joined it, and changes nothing. @throws `invalid_argument`. */
export function checkBridge(linux: Linux, tap: string, bridge: string): void {
  try {
    request(linux, SIOCBRDELIF, bridge, request(linux, SIOCGIFINDEX, tap, []));
  } catch (error) {
    if (codeOf(error) === "EINVAL") return; // Only a bridge answers that the tap is not its port.
    throw new MycnetError(
      "invalid_argument",
      `bridge: ${bridge} is not a bridge (${textOf(error)})`,
      {
        remedy: `Create it on each node: ip link add ${bridge} up type bridge`,
      },
    );
  }
}

/**
 * Makes a tap a port of a bridge, and brings it up. A standby does that only when it takes over,
 * because the bridge may be recreated while it waits.
 */
export function joinBridge(linux: Linux, tap: string, bridge: string, random: Uint8Array): void {
  // A bridge takes the lowest address and MTU among its ports, and must not change them for a guest.
  request(linux, SIOCSIFHWADDR, tap, [ARPHRD_ETHER, 0, 0xfe, ...random]);
  request(linux, SIOCSIFMTU, tap, request(linux, SIOCGIFMTU, bridge, []));
  request(linux, SIOCBRADDIF, bridge, request(linux, SIOCGIFINDEX, tap, []));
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
