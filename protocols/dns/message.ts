/**
 * The subset of DNS messages (RFC 1035) that node discovery needs: one question, and the address
 * (A, AAAA) and service (SRV, RFC 2782) records of its response.
 *
 * The platform's resolver reports no TTL, and does not distinguish a nonexistent name from a lack
 * of response. Watching a name needs both. Responses are untrusted input, so decoding never throws:
 * it returns undefined for anything but a valid response to the query.
 */

/** The supported record types and their wire numbers. */
export const dnsTypes = { A: 1, AAAA: 28, SRV: 33 } as const;
/** A supported record type. */
export type DnsType = keyof typeof dnsTypes;

/** A DNS query. */
export interface DnsQuestion {
  /** A random id, 0 to 65535, that the response echoes. */
  readonly id: number;
  /** A fully qualified name, with or without a trailing dot. */
  readonly name: string;
  /** The record type. */
  readonly type: DnsType;
}

/** A DNS record. Names are lowercase, without a trailing dot. */
export type DnsRecord =
  & {
    readonly name: string;
    /** The time to live, in seconds. */
    readonly ttl: number;
  }
  & (
    | { readonly type: "A" | "AAAA"; readonly address: string }
    | {
      readonly type: "SRV";
      readonly priority: number;
      readonly weight: number;
      readonly port: number;
      /** The target host; empty if the service is unavailable. */
      readonly target: string;
    }
  );

/** A DNS response. */
export interface DnsAnswer {
  /** The response code: 0 NOERROR, 2 SERVFAIL, 3 NXDOMAIN, 5 REFUSED. */
  readonly code: number;
  /** True if the response was truncated; retry over TCP. */
  readonly truncated: boolean;
  /** The answer section, without unsupported record types. */
  readonly answers: readonly DnsRecord[];
  /** The additional section, such as the addresses of SRV targets. */
  readonly additional: readonly DnsRecord[];
}

/** The largest response that fits in one packet without IP fragmentation (DNS flag day 2020). */
const maxPacket = 1232;
/** The maximum number of records kept per section. */
const maxRecords = 10_000;
/** The maximum number of compression pointers followed in one name, which stops pointer loops. */
const maxJumps = 32;

/** True for a valid DNS name: labels of 1 to 63 characters, at most 253 in total. */
export function isDnsName(name: string): boolean {
  return name.length <= 254 &&
    /^([a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?(\.(?=.)|\.?$))+$/i.test(name);
}

/**
 * Encodes a query, with EDNS (RFC 6891) for responses of up to 1232 bytes. The name must pass
 * {@linkcode isDnsName}.
 */
export function encodeDnsQuestion({ id, name, type }: DnsQuestion): Uint8Array<ArrayBuffer> {
  const bytes = [id >> 8, id & 255, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1]; // Recursion desired.
  for (const label of name.replace(/\.$/, "").split(".")) {
    bytes.push(label.length, ...[...label].map((it) => it.charCodeAt(0)));
  }
  bytes.push(0, 0, dnsTypes[type], 0, 1);
  bytes.push(0, 0, 41, maxPacket >> 8, maxPacket & 255, 0, 0, 0, 0, 0, 0);
  return Uint8Array.from(bytes);
}

/** Decodes the response to a query; undefined if it is malformed or does not match. */
export function decodeDnsAnswer(bytes: Uint8Array, question: DnsQuestion): DnsAnswer | undefined {
  try {
    const reader = new Reader(bytes);
    const id = reader.uint16();
    const flags = reader.uint16();
    const [questions, answers, authorities, additional] = [0, 0, 0, 0].map(() => reader.uint16());
    const asked = question.name.replace(/\.$/, "").toLowerCase();
    if (id !== question.id || (flags & 0x8000) === 0 || questions !== 1) return undefined;
    if (reader.name() !== asked || reader.uint16() !== dnsTypes[question.type]) return undefined;
    reader.uint16();
    const truncated = (flags & 0x0200) !== 0;
    const head = { code: flags & 15, truncated };
    if (truncated) return { ...head, answers: [], additional: [] };
    const found = reader.records(answers!);
    reader.records(authorities!);
    return { ...head, answers: found, additional: reader.records(additional!) };
  } catch (error) {
    if (error instanceof RangeError) return undefined;
    throw error;
  }
}

/** Reads a message sequentially. Throws a RangeError if the message is truncated or malformed. */
class Reader {
  readonly #bytes: Uint8Array;
  #at = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  uint8(): number {
    const byte = this.#bytes[this.#at++];
    if (byte === undefined) throw new RangeError("the message ends too early");
    return byte;
  }

  uint16(): number {
    return this.uint8() << 8 | this.uint8();
  }

  name(): string {
    const labels: string[] = [];
    let resumeAt: number | undefined;
    for (let jumps = 0, length = 0;;) {
      const size = this.uint8();
      if (size >= 192) {
        const to = (size & 63) << 8 | this.uint8();
        resumeAt ??= this.#at;
        if (++jumps > maxJumps) throw new RangeError("an unterminated name");
        this.#at = to;
      } else if (size === 0) {
        if (resumeAt !== undefined) this.#at = resumeAt;
        return labels.join(".").toLowerCase();
      } else {
        if ((length += size + 1) > 255) throw new RangeError("a name that is too long");
        let label = "";
        for (let i = 0; i < size; i++) label += String.fromCharCode(this.uint8());
        labels.push(label);
      }
    }
  }

  /** Reads the records of a section, skipping unsupported types. */
  records(count: number): DnsRecord[] {
    const records: DnsRecord[] = [];
    for (let i = 0; i < count; i++) {
      const name = this.name();
      const type = this.uint16();
      this.uint16();
      const ttl = this.uint16() * 65_536 + this.uint16();
      const end = this.uint16() + this.#at;
      const record = this.#record({ name, ttl: ttl > 0x7fffffff ? 0 : ttl }, type); // RFC 2181, 8.
      if (record !== undefined && records.length < maxRecords) records.push(record);
      if (end > this.#bytes.length) throw new RangeError("the message ends too early");
      this.#at = end;
    }
    return records;
  }

  #record(head: { name: string; ttl: number }, type: number): DnsRecord | undefined {
    if (type === dnsTypes.A) {
      const address = [0, 0, 0, 0].map(() => this.uint8()).join(".");
      return { ...head, type: "A", address };
    }
    if (type === dnsTypes.AAAA) {
      const groups = Array.from({ length: 8 }, () => this.uint16().toString(16));
      return { ...head, type: "AAAA", address: compressIpv6(groups.join(":")) };
    }
    if (type !== dnsTypes.SRV) return undefined;
    const [priority, weight, port] = [this.uint16(), this.uint16(), this.uint16()];
    return { ...head, type: "SRV", priority, weight, port, target: this.name() };
  }
}

/** Returns the canonical form of an IPv6 address (RFC 5952), without its longest run of zeros. */
function compressIpv6(address: string): string {
  const runs = address.match(/\b0(:0)+\b/g) ?? [];
  const longest = runs.reduce((a, b) => b.length > a.length ? b : a, "");
  return longest === "" ? address : address.replace(longest, ":").replace(/:{2,}/g, "::");
}
