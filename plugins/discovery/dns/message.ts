/**
 * The subset of DNS messages (RFC 1035) that node discovery needs: one question, and the address
 * (A, AAAA) and service (SRV, RFC 2782) records of its response.
 *
 * The platform's resolver reports no TTL, and does not distinguish a nonexistent name from a lack
 * of response. Watching a name needs both. Responses are untrusted input, so decoding never throws:
 * it returns undefined for anything but a valid response to the query.
 */
import { Buffer } from "node:buffer";
import packets from "dns-packet";

/** A supported record type. */
export type DnsType = "A" | "AAAA" | "SRV";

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
    | ({ readonly type: "SRV" } & ServiceTarget)
  );

/** The data of an SRV record. */
interface ServiceTarget {
  readonly priority: number;
  readonly weight: number;
  readonly port: number;
  /** The target host; empty if the service is unavailable. */
  readonly target: string;
}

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

/** A message as `dns-packet` decodes it. That package has no types. */
interface Packet {
  readonly id: number;
  readonly type: "query" | "response";
  readonly flags: number;
  readonly flag_tc: boolean;
  readonly questions: readonly { readonly name: string; readonly type: string }[];
  readonly answers: readonly PacketRecord[];
  readonly additionals: readonly PacketRecord[];
}

/** Records of other types occur too. */
type PacketRecord =
  & { readonly name: string; readonly ttl: number }
  & (
    | { readonly type: "A" | "AAAA"; readonly data: string }
    | { readonly type: "SRV"; readonly data: ServiceTarget }
  );

/** The largest response that fits in one packet without IP fragmentation (DNS flag day 2020). */
const maxPacket = 1232;
/** The bits of a message's flags that hold the response code. */
const codeMask = 0xf;
/** A larger time to live counts as zero (RFC 2181, section 8). */
const maxTtl = 0x7fffffff;

/**
 * Encodes a query, with EDNS (RFC 6891) for responses of up to 1232 bytes. The name must pass
 * `isDnsName`.
 */
export function encodeDnsQuestion({ id, name, type }: DnsQuestion): Uint8Array {
  const edns = { type: "OPT", name: ".", udpPayloadSize: maxPacket };
  const flags = packets.RECURSION_DESIRED;
  return packets.encode({ id, flags, questions: [{ name, type }], additionals: [edns] });
}

/** Decodes the response to a query; undefined if it is malformed or does not match. */
export function decodeDnsAnswer(bytes: Uint8Array, question: DnsQuestion): DnsAnswer | undefined {
  const message = Buffer.from(bytes);
  let packet: Packet;
  try {
    // A truncated response may end within a record, so its header's record counts are cleared.
    if (message.readUInt16BE(2) & packets.TRUNCATED_RESPONSE) message.fill(0, 6, 12);
    packet = packets.decode(message);
  } catch {
    return undefined;
  }
  // The library reads past the end of a message whose last record is cut short.
  if (packets.decode.bytes > message.length) return undefined;
  if (!isResponseTo(packet, question)) return undefined;
  return {
    code: packet.flags & codeMask,
    truncated: packet.flag_tc,
    answers: packet.answers.flatMap(supportedRecord),
    additional: packet.additionals.flatMap(supportedRecord),
  };
}

function isResponseTo({ id, type, questions }: Packet, question: DnsQuestion): boolean {
  if (type !== "response" || id !== question.id || questions.length !== 1) return false;
  const [echoed] = questions;
  return echoed.type === question.type && canonical(echoed.name) === canonical(question.name);
}

function supportedRecord(record: PacketRecord): DnsRecord[] {
  if (record.type !== "A" && record.type !== "AAAA" && record.type !== "SRV") return [];
  const head = { name: canonical(record.name), ttl: record.ttl > maxTtl ? 0 : record.ttl };
  if (record.type !== "SRV") return [{ ...head, type: record.type, address: record.data }];
  return [{ ...head, type: "SRV", ...record.data, target: canonical(record.data.target) }];
}

function canonical(name: string): string {
  return name.replace(/\.$/, "").toLowerCase();
}
