/**
 * Parses and formats network addresses.
 *
 * An address is `scheme://host:port`, or `host:port` for the most secure transport available.
 */
import { isNodeId } from "@mycnet/protocols/identity";
import { textOf } from "@mycnet/protocols/text";
import { z } from "zod";
import type { Settings } from "../contracts/node.ts";
import type { Connection, Transport } from "../contracts/transport.ts";
import { codeOf, MycnetError } from "../kernel/errors.ts";

/** A host and port to listen on or connect to. */
export interface HostPort {
  /** A name or an IP address, without brackets. Empty: every interface. */
  readonly host: string;
  /** When listening, 0 means any free port. */
  readonly port: number;
}

/**
 * Parses `host:port`, `[v6]:port`, or `:port` for every interface.
 * @param field the field name for the error message, e.g. `"bindAddress"`.
 * @throws {MycnetError} `address_invalid`.
 */
export function parseHostPort(text: string, field: string = "address"): HostPort {
  const match = /^(?:\[([0-9a-fA-F:.]+(?:%[\w.-]+)?)\]|([^:\s/[\]]*)):(\d{1,5})$/.exec(text);
  const port = Number(match?.[3]);
  if (match === null || port > 65_535) {
    throw new MycnetError(
      "address_invalid",
      `${field}: ${JSON.stringify(text.slice(0, 300))} is not host:port ` +
        `(with brackets around an IPv6 host and a port of at most 65535)`,
    );
  }
  return { host: match[1] ?? match[2] ?? "", port };
}

/**
 * Formats `host:port`, with brackets around an IPv6 host. IPv4-mapped addresses (`::ffff:a.b.c.d`)
 * are written as IPv4.
 */
export function formatHostPort(host: string, port: number): string {
  if (host.startsWith("::ffff:") && host.includes(".")) return `${host.slice(7)}:${port}`;
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Returns 4 or 6 for an IP address, or else 0. Most commands never need `node:net`, which is slow to load. */
function isIP(host: string): number {
  return globalThis.process.getBuiltinModule("node:net").isIP(host);
}

/** True for a host that means every interface. */
export function isWildcard(host: string): boolean {
  return host === "" || host === "0.0.0.0" || (isIP(host) === 6 && /^[0:]+$/.test(host));
}

/** The inputs of a listener's advertised address. */
export interface Announcement {
  /** The bound host and the actual port. */
  readonly bound: HostPort;
  /** The transport's `advertiseAddress`, or else the node's. Port 0 means the bound port. */
  readonly advertise: string | undefined;
}

/**
 * Returns the `host:port` for `Transport.addresses`.
 * @throws {MycnetError} `address_invalid` for a malformed advertiseAddress.
 */
export function announcedAddress({ bound, advertise }: Announcement): string {
  if (advertise !== undefined) {
    const { host, port } = parseHostPort(advertise, "advertiseAddress");
    return formatHostPort(host, port === 0 ? bound.port : port);
  }
  return formatHostPort(isWildcard(bound.host) ? "0.0.0.0" : bound.host, bound.port);
}

/** Listens on a host. A wildcard gets a dual-stack socket, or an IPv4 one if there is no IPv6. */
export async function listenAt<T>(
  host: string,
  listen: (hostname: string) => T | Promise<T>,
): Promise<T> {
  if (!isWildcard(host)) return await listen(host);
  try {
    return await listen("::");
  } catch (error) {
    if (error instanceof Deno.errors.AddrInUse || codeOf(error) === "EADDRINUSE") throw error;
    return await listen("0.0.0.0");
  }
}

/** The part of a transport's configuration that overrides the node's. */
export interface BindingConfig {
  readonly bindAddress?: string | undefined;
  readonly advertiseAddress?: string | undefined;
}

/** A bind address and its advertised address. */
export interface Binding {
  readonly bind: string;
  /** Undefined means the bind address. */
  readonly advertise: string | undefined;
}

/**
 * Returns a transport's binding, or undefined if it does not listen. A transport with its own
 * `bindAddress` has another port, so it uses only the host of the node's `advertiseAddress`.
 */
export function bindingOf(
  config: BindingConfig,
  settings: Pick<Settings, "bindAddress" | "advertiseAddress">,
): Binding | undefined {
  const bind = config.bindAddress ?? settings.bindAddress;
  if (bind === undefined) return undefined;
  if (config.advertiseAddress !== undefined) return { bind, advertise: config.advertiseAddress };
  const advertise = config.bindAddress === undefined
    ? settings.advertiseAddress
    : settings.advertiseAddress?.replace(/:\d+$/, ":0");
  return { bind, advertise };
}

/** A parsed address. */
export interface Address {
  /** Undefined: any transport will do. */
  readonly scheme: string | undefined;
  /** The address without its scheme. */
  readonly target: string;
}

/** The order of transports for an address without a scheme, most secure first. */
export const schemeOrder: readonly string[] = ["tls", "quic", "tcp", "memory"];

/** The maximum length of an address, in characters. */
const maxLength = 300;

/** Parses an address. @throws {MycnetError} `address_invalid`. */
export function parseAddress(text: string): Address {
  const match = /^(?:([a-z][a-z0-9+.-]*):\/\/)?([^\s/]+)$/.exec(text);
  if (match === null || text.length > maxLength) {
    throw invalid(text, "write host:port, or scheme://host:port");
  }
  const [, scheme, target] = match;
  if (scheme === "relay") parseRelayed(target);
  else if (scheme !== "memory") checkHostPort(text, target);
  return { scheme, target };
}

/** Returns the address of a node through a relay. */
export function relayAddress(node: string, via: string): string {
  return `relay://${node}@${via}`;
}

/** Reads `node@relay`. @throws {MycnetError} `address_invalid`. */
export function parseRelayed(target: string): { readonly node: string; readonly via: string } {
  const [node, via, ...more] = target.split("@");
  if (isNodeId(node) && isNodeId(via) && more.length === 0) return { node, via };
  throw invalid(`relay://${target}`, "write relay://node@relay, using both node ids");
}

/** True for a valid address with a scheme, the form in which nodes advertise addresses. */
export function isFullAddress(text: string): boolean {
  try {
    return parseAddress(text).scheme !== undefined;
  } catch {
    return false;
  }
}

/** Tells an address from a node id, which has no colon. */
export function isAddress(target: string): boolean {
  return target.includes(":");
}

/** The transports an address can be dialled over, in the order in which to try them. */
export function transportsFor(address: Address, transports: Iterable<Transport>): Transport[] {
  const usable = [...transports].filter(({ scheme }) =>
    address.scheme === undefined || address.scheme === scheme
  );
  return usable.sort((a, b) => rank(a.scheme) - rank(b.scheme));
}

/** Returns a scheme's index in {@linkcode schemeOrder}. Unknown schemes come last. */
export function rank(scheme: string | undefined): number {
  const index = schemeOrder.indexOf(scheme ?? "");
  return index === -1 ? schemeOrder.length : index;
}

/** Returns an address without its port, to count and log inbound connections by origin. */
export function hostOf(address: string): string {
  const colon = address.lastIndexOf(":");
  return colon === -1 ? address : address.slice(0, colon);
}

/** True if the host of `host:port` is an IP address, which needs no name resolution. */
export function hasIp(target: string): boolean {
  return isIP(hostOf(target).replace(/^\[|\]$|%.*$/g, "")) !== 0;
}

function checkHostPort(text: string, target: string): void {
  const match = /^(\[[0-9a-fA-F:.%]+\]|[^:[\]]+):(\d{1,5})$/.exec(target);
  if (match === null) throw invalid(text, "write host:port, with brackets around an IPv6 host");
  const port = Number(match[2]);
  if (port < 1 || port > 65_535) throw invalid(text, "the port must be a number from 1 to 65535");
}

function invalid(text: string, remedy: string): MycnetError {
  return new MycnetError(
    "address_invalid",
    `${JSON.stringify(text.slice(0, maxLength))} is not a valid address: ${remedy}`,
  );
}

/** Returns a connection's quota key: the node in its certificate, or else its source network. */
export function holderOf({ authentication, remoteAddress }: Connection): string {
  if (authentication.kind === "verified") return authentication.principal.id;
  try {
    return networkOf(parseHostPort(remoteAddress).host);
  } catch {
    return remoteAddress; // This transport's addresses have no host.
  }
}

/**
 * Returns an IPv4 address unchanged, and the /64 prefix of an IPv6 one, since one host controls all
 * of it.
 */
export function networkOf(host: string): string {
  const plain = host.replace(/^::ffff:(?=[\d.]+$)/i, "");
  if (isIP(plain) !== 6) return plain;
  const [before, after] = plain.split("::");
  const groups = before === "" ? [] : before!.split(":");
  if (after !== undefined) {
    const rest = after === "" ? [] : after.split(":");
    while (groups.length + rest.length < 8) groups.push("0");
    groups.push(...rest);
  }
  const words = groups.map((it) => parseInt(it, 16));
  if (words.slice(0, 6).join() === "0,0,0,0,0,65535" && !plain.includes(".")) {
    return words.slice(6).flatMap((it) => [it >> 8, it & 255]).join("."); // IPv4, mapped in hex.
  }
  return `${words.slice(0, 4).map((it) => it.toString(16)).join(":")}::/64`;
}

// Configuration schemas for addresses.

/**
 * A schema for strings that `parse` accepts. The error is `message`, or else what `parse` throws.
 */
const parsable = (parse: (text: string) => unknown, message?: string): z.ZodString =>
  z.string().check(({ value, issues }) => {
    try {
      parse(value);
    } catch (error) {
      issues.push({ code: "custom", input: value, message: message ?? textOf(error) });
    }
  });

/** A schema for a bind address: `host:port`, or `:port` for every interface. */
export const bindField = (): z.ZodString =>
  parsable(
    (text) => parseHostPort(text),
    "must be host:port, with brackets around an IPv6 host and a port of at most 65535",
  );

/** A schema for an advertised address: `host:port`, where port 0 means the bound port. */
export const advertiseField = (): z.ZodString =>
  parsable((text) => {
    if (!isWildcard(parseHostPort(text).host)) return;
    throw new Error("must be an address that other nodes can reach, not a wildcard");
  });

/** A schema for a dial address: `host:port` or `scheme://host:port`. */
export const addressField = (): z.ZodString => parsable(parseAddress);

/** True for `localhost` and the loopback addresses. */
export function isLoopback(hostname: string): boolean {
  const name = hostname.toLowerCase();
  return name === "localhost" || name === "::1" ||
    (z.regexes.ipv4.test(name) && name.startsWith("127."));
}
