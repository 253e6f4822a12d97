/** The hello message, in which each side of a link announces its version and capabilities. */
import type { NodeDescription } from "../identity.ts";
import type { ProfileOverrides } from "./profiles.ts";

/** The wire protocol version, major and minor. Majors are incompatible; minors only add. */
export const protocolVersion = 0x0101;
/** The oldest protocol version that this build supports. */
export const minProtocolVersion = 0x0100;

/** The link features that a build supports and announces in its hello. */
export interface LinkCapabilities {
  /** How typed messages may be encoded. */
  readonly codecs: readonly string[];
  /** Compression algorithms, `"none"` among them. */
  readonly compressions: readonly string[];
  /** Reliability levels. Unknown ones are ignored. */
  readonly reliabilities: readonly string[];
  /** The schemes of its transports, e.g. `"tls"`. */
  readonly transports?: readonly string[];
}

/**
 * The capabilities of every build of this version. zstd and guaranteed messages are added where the
 * runtime supports them.
 */
export const defaultCapabilities: LinkCapabilities = Object.freeze({
  codecs: Object.freeze(["msgpack"]),
  compressions: Object.freeze(["none"]),
  reliabilities: Object.freeze(["best-effort", "high"]),
});

/** The limits that a hello announces, which the peer must respect. */
export interface AnnouncedLimits {
  /** The largest frame, without its 12-byte header. 1 KiB to 2^32-1. */
  readonly maxFrameBytes: number;
  /** The initial flow control window of each stream, in bytes. 1 to 2^31-1. */
  readonly streamWindowBytes: number;
  /** Maximum requests that the peer may have in flight. 1 to 2^31-1. */
  readonly maxExchanges: number;
  /** Maximum concurrent streams (exchanges with items) that the peer may open. 1 to 2^31-1. */
  readonly maxStreams: number;
}

/** The first handshake message of each side of a link. */
export interface Hello {
  /** The newest supported protocol version: major << 8 | minor. */
  readonly version: number;
  /** The oldest supported protocol version. */
  readonly minVersion: number;
  /** The sender's claimed identity and description. */
  readonly node: NodeDescription;
  /** Where it listens, `scheme://host:port`. At most 16. */
  readonly addresses: readonly string[];
  /**
   * The advertised gossip address, `host:port`, at most 255 characters. It is only a hint for
   * joining. Absent if the node does not gossip, or not yet.
   */
  readonly gossip?: string;
  /** The ids of at most 16 nodes to which the sender always keeps a link. */
  readonly seeds?: readonly string[];
  /**
   * The peer's address as the sender sees it, `host:port` with an IP literal, at most 255
   * characters. A dialer reports the address it reached, an acceptor the connection's source. This
   * reveals NAT.
   */
  readonly seen?: string;
  /**
   * Credentials for the peer's plugins, by plugin name: at most 8 strings of up to 4096 characters,
   * with names of up to 63.
   */
  readonly proofs?: Readonly<Record<string, string>>;
  /**
   * Optional link features that the sender offers, each with its parameter: at most 8 strings of up
   * to 4096 characters. A receiver ignores the names that it does not know.
   */
  readonly extensions?: Readonly<Record<string, string>>;
  /** The sender's capabilities. */
  readonly capabilities: LinkCapabilities;
  /** The sender's limits. */
  readonly limits: AnnouncedLimits;
  /** The sender's profile overrides. */
  readonly profiles: ProfileOverrides;
  /**
   * This link's index among the links between the two nodes, 0 to 63. The dialer's value applies;
   * an acceptor sends 0.
   */
  readonly slot: number;
  /** 16 random bytes, so that no two handshakes have the same transcript. */
  readonly nonce: Uint8Array;
}

/** The names of the hello extensions for signed batches, renegotiation and the WAN profile. */
export const profileExtensions = {
  signatures: "sign",
  renegotiation: "adapt",
  wan: "wan",
} as const;

/** Returns true if a hello offers version 1 of one of {@linkcode profileExtensions}. */
export function offersExtension(hello: Hello, name: string): boolean {
  return hello.extensions?.[name]?.split(",").includes("1") ?? false;
}
