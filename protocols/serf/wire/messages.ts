/**
 * Serf's messages for delegate versions 2 to 5: a type byte, then a map keyed by Go field names.
 *
 * They travel as memberlist user messages. So that the bytes equal an agent's, keys are written in
 * the order of Go's codec (alphabetical), and empty lists and byte strings as nil. Keys are read in
 * any order. Times are Lamport times, which have 64 bits in Serf and 53 here.
 */
import {
  empty,
  looseUtf8,
  MsgpackReader,
  MsgpackWriter,
  WireError,
} from "../../swim/wire/msgpack.ts";
import { utf8Length } from "../../utf8.ts";

/** The first byte of a message. */
export const serfMessage = Object.freeze(
  {
    leave: 0,
    join: 1,
    pushPull: 2,
    userEvent: 3,
    query: 4,
    queryResponse: 5,
    conflictResponse: 6,
    keyRequest: 7,
    keyResponse: 8,
    relay: 9,
  } as const,
);

/** The longest name of a member, in bytes. */
export const maxNodeNameBytes = 255;
/**
 * The maximum size of the name or payload of an incoming event or query, in bytes. This is Serf's
 * own limit.
 */
export const maxPayloadBytes = 9 * 1024;
/** The longest message that is not a push/pull, in bytes: no packet is longer. */
export const maxMessageBytes = 65_535;

/** Flags of queries and their responses. */
export const queryFlag = Object.freeze(
  {
    /** In a query, requests an acknowledgement. In a response, marks it as one. */
    ack: 1,
    /** The query must not be rebroadcast. */
    noBroadcast: 2,
  } as const,
);

/**
 * A join intent, sent by the member itself to supersede earlier leaves, or a leave intent, sent by
 * any member.
 */
export interface IntentMessage {
  readonly kind: "join" | "leave";
  readonly time: number;
  readonly node: string;
  /** For a leave: remove the member at once. */
  readonly prune: boolean;
}

/** An event that a user sent. */
export interface UserEventMessage {
  readonly time: number;
  readonly name: string;
  readonly payload: Uint8Array;
  /** True if the event may be coalesced with others of the same name. */
  readonly coalesce: boolean;
}

/** A query to all or some members. */
export interface QueryMessage {
  readonly time: number;
  readonly id: number;
  /** The address for responses, 4 or 16 bytes. */
  readonly ip: Uint8Array;
  readonly port: number;
  /** The name of the sender. */
  readonly source: string;
  /** Filters from `encodeNodeFilter` or `encodeTagFilter`; all must match. */
  readonly filters: readonly Uint8Array[];
  readonly flags: number;
  /** The number of other members that also relay each response. */
  readonly relayFactor: number;
  readonly timeoutMs: number;
  readonly name: string;
  readonly payload: Uint8Array;
}

/** An acknowledgement of a query or an answer to it. */
export interface QueryResponseMessage {
  readonly time: number;
  readonly id: number;
  readonly from: string;
  readonly flags: number;
  readonly payload: Uint8Array;
}

/** Events of one Lamport time. */
export interface EventsAtTime {
  readonly time: number;
  readonly events: readonly { readonly name: string; readonly payload: Uint8Array }[];
}

/** Serf's state in a push/pull. */
export interface PushPullMessage {
  readonly time: number;
  /** The time of the newest intent about each member. */
  readonly statusTimes: ReadonlyMap<string, number>;
  /** Members that left. */
  readonly left: readonly string[];
  readonly eventTime: number;
  readonly events: readonly EventsAtTime[];
  readonly queryTime: number;
}

/** A response to a conflict query: the member that the responder knows under the name. */
export interface ConflictVote {
  readonly name: string;
  /** 4 or 16 bytes. */
  readonly ip: Uint8Array;
  readonly port: number;
}

/** One member's response to a key operation. */
export interface KeyResponseMessage {
  readonly result: boolean;
  readonly message: string;
  /** Base64. */
  readonly keys: readonly string[];
  /** Base64; empty if there is none. */
  readonly primaryKey: string;
}

/** A message to relay to another member. */
export interface RelayMessage {
  readonly ip: Uint8Array;
  readonly port: number;
  readonly name: string;
  /** The message with its type byte. */
  readonly message: Uint8Array;
}

/** Writes a join or leave intent. */
export function encodeIntent(
  writer: MsgpackWriter,
  intent: IntentMessage,
): Uint8Array<ArrayBuffer> {
  writer.reset();
  if (intent.kind === "join") writer.byte(serfMessage.join).map(2);
  else writer.byte(serfMessage.leave).map(3);
  writer.key("LTime").uint64(intent.time).key("Node").text(intent.node);
  if (intent.kind === "leave") writer.key("Prune").bool(intent.prune);
  return writer.copy();
}

/** Writes a user event. */
export function encodeUserEvent(
  writer: MsgpackWriter,
  event: UserEventMessage,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.userEvent).map(4);
  writer.key("CC").bool(event.coalesce).key("LTime").uint64(event.time);
  writer.key("Name").text(event.name).key("Payload").rawOrNil(event.payload);
  return writer.copy();
}

/** Writes a query. */
export function encodeQuery(writer: MsgpackWriter, query: QueryMessage): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.query).map(11).key("Addr").raw(query.ip).key("Filters");
  if (query.filters.length === 0) writer.nil();
  else {
    writer.items(query.filters.length);
    for (const filter of query.filters) writer.raw(filter);
  }
  writer.key("Flags").uint(query.flags).key("ID").uint(query.id).key("LTime").uint64(query.time);
  writer.key("Name").text(query.name).key("Payload").rawOrNil(query.payload);
  writer.key("Port").uint(query.port).key("RelayFactor").uint(query.relayFactor);
  writer.key("SourceNode").text(query.source);
  writer.key("Timeout").uint64(Math.round(query.timeoutMs * 1e6)); // Go counts durations in ns.
  return writer.copy();
}

/** Writes a filter that matches only the named members. */
export function encodeNodeFilter(
  writer: MsgpackWriter,
  nodes: readonly string[],
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(0).items(nodes.length);
  for (const node of nodes) writer.text(node);
  return writer.copy();
}

/** Writes a filter that matches members whose tag matches a regular expression. */
export function encodeTagFilter(
  writer: MsgpackWriter,
  tag: string,
  expression: string,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(1).map(2).key("Expr").text(expression).key("Tag").text(tag);
  return writer.copy();
}

/** Writes an acknowledgement or answer. */
export function encodeQueryResponse(
  writer: MsgpackWriter,
  response: QueryResponseMessage,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.queryResponse).map(5);
  writer.key("Flags").uint(response.flags).key("From").text(response.from);
  writer.key("ID").uint(response.id).key("LTime").uint64(response.time);
  writer.key("Payload").rawOrNil(response.payload);
  return writer.copy();
}

/** Writes a push/pull. */
export function encodePushPull(
  writer: MsgpackWriter,
  state: PushPullMessage,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.pushPull).map(6);
  writer.key("EventLTime").uint64(state.eventTime).key("Events").items(state.events.length);
  for (const { time, events } of state.events) {
    writer.map(2).key("Events").items(events.length);
    for (const { name, payload } of events) {
      writer.map(2).key("Name").text(name).key("Payload").rawOrNil(payload);
    }
    writer.key("LTime").uint64(time);
  }
  writer.key("LTime").uint64(state.time).key("LeftMembers").items(state.left.length);
  for (const name of state.left) writer.text(name);
  writer.key("QueryLTime").uint64(state.queryTime);
  writer.key("StatusLTimes").map(state.statusTimes.size);
  for (const [name, time] of state.statusTimes) writer.text(name).uint64(time);
  return writer.copy();
}

/** Writes a response to a conflict query. Pass undefined if the name is unknown. */
export function encodeConflictVote(
  writer: MsgpackWriter,
  vote: ConflictVote | undefined,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.conflictResponse);
  if (vote === undefined) return writer.nil().copy();
  writer.map(3).key("Addr").raw(vote.ip).key("Name").text(vote.name);
  return writer.key("Port").uint(vote.port).copy();
}

/** Writes the payload of a key query. The key is empty for `list`. */
export function encodeKeyRequest(writer: MsgpackWriter, key: Uint8Array): Uint8Array<ArrayBuffer> {
  return writer.reset().byte(serfMessage.keyRequest).map(1).key("Key").raw(key).copy();
}

/** Writes the answer to a query about keys. */
export function encodeKeyResponse(
  writer: MsgpackWriter,
  response: KeyResponseMessage,
): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.keyResponse).map(4).key("Keys");
  if (response.keys.length === 0) writer.nil();
  else {
    writer.items(response.keys.length);
    for (const key of response.keys) writer.text(key);
  }
  writer.key("Message").text(response.message).key("PrimaryKey").text(response.primaryKey);
  return writer.key("Result").bool(response.result).copy();
}

/** Writes a relay message. */
export function encodeRelay(writer: MsgpackWriter, relay: RelayMessage): Uint8Array<ArrayBuffer> {
  writer.reset().byte(serfMessage.relay).map(2).key("DestAddr").map(3);
  writer.key("IP").raw(relay.ip).key("Port").uint(relay.port).key("Zone").text("");
  return writer.key("DestName").text(relay.name).put(relay.message).copy();
}

// Decoding. Fields may come in any order; unknown fields are skipped and missing ones are zero.
//
// The input is untrusted: it may come from an attacker who holds the gossip key, or from anyone if
// gossip is not encrypted. Every name, list and map is bounded, and no length is trusted before its
// bytes are seen. Values are copied, because the packet's buffer is reused. Decoders throw only
// WireError.

/** The maximum number of fields in a message. */
const maxFields = 64;
/** The maximum number of filters in a query. */
const maxFilters = 64;
/** The maximum number of nodes in a filter. */
const maxFilterNodes = 1024;
/** The maximum number of keys in a response. More do not fit in its 1024 bytes. */
const maxListedKeys = 64;
/** The maximum number of distinct event times in a push/pull. */
const maxEventTimes = 4096;
/** The maximum number of events with one Lamport time. */
const maxEventsAtTime = 4096;
/** The maximum timeout of an incoming query, in ms. */
const maxTimeoutMs = 3_600_000;

/**
 * Reads a map keyed by field name. `field` reads the value of a known key, and returns false for
 * others.
 */
function readFields(reader: MsgpackReader, field: () => boolean): void {
  for (let left = reader.entries(maxFields); left > 0; left--) {
    reader.raw();
    if (!field()) reader.skip();
  }
}

function open(bytes: Uint8Array): MsgpackReader {
  return new MsgpackReader().reset(bytes, 1);
}

/** Reads a join or leave intent. */
export function decodeIntent(bytes: Uint8Array, kind: "join" | "leave"): IntentMessage {
  const reader = open(bytes);
  let time = 0, node = "", prune = false;
  readFields(reader, () => {
    if (reader.is("LTime")) time = reader.uint64();
    else if (reader.is("Node")) node = reader.text(maxNodeNameBytes);
    else if (reader.is("Prune")) prune = reader.bool();
    else return false;
    return true;
  });
  return { kind, time, node, prune };
}

/** Reads a user event. */
export function decodeUserEvent(bytes: Uint8Array): UserEventMessage {
  const reader = open(bytes);
  let time = 0, name = "", payload: Uint8Array = empty, coalesce = false;
  readFields(reader, () => {
    if (reader.is("LTime")) time = reader.uint64();
    else if (reader.is("Name")) name = reader.text(maxPayloadBytes);
    else if (reader.is("Payload")) payload = reader.copy(maxPayloadBytes);
    else if (reader.is("CC")) coalesce = reader.bool();
    else return false;
    return true;
  });
  return { time, name, payload, coalesce };
}

/** Reads a query. */
export function decodeQuery(bytes: Uint8Array): QueryMessage {
  const reader = open(bytes);
  const filters: Uint8Array[] = [];
  let time = 0, id = 0, ip: Uint8Array = empty, port = 0, source = "", flags = 0;
  let relayFactor = 0, timeoutMs = 0, name = "", payload: Uint8Array = empty;
  readFields(reader, () => {
    if (reader.is("LTime")) time = reader.uint64();
    else if (reader.is("ID")) id = reader.uint();
    else if (reader.is("Addr")) ip = reader.copy(16);
    else if (reader.is("Port")) port = reader.uint();
    else if (reader.is("SourceNode")) source = reader.text(maxNodeNameBytes);
    else if (reader.is("Filters")) {
      for (let left = reader.items(maxFilters); left > 0; left--) {
        filters.push(reader.copy(maxPayloadBytes));
      }
    } else if (reader.is("Flags")) flags = reader.uint();
    else if (reader.is("RelayFactor")) relayFactor = reader.uint();
    else if (reader.is("Timeout")) {
      timeoutMs = Math.min(Math.max(0, reader.int64() / 1e6), maxTimeoutMs);
    } else if (reader.is("Name")) name = reader.text(maxPayloadBytes);
    else if (reader.is("Payload")) payload = reader.copy(maxPayloadBytes);
    else return false;
    return true;
  });
  if (ip.length !== 4 && ip.length !== 16) {
    throw new WireError("a query without a valid source IP address");
  }
  if (port > 65_535 || relayFactor > 255) throw new WireError("a query with out-of-range numbers");
  return { time, id, ip, port, source, filters, flags, relayFactor, timeoutMs, name, payload };
}

/** A filter of a query. */
export type QueryFilter =
  | { readonly kind: "nodes"; readonly nodes: readonly string[] }
  | { readonly kind: "tag"; readonly tag: string; readonly expression: string };

/** Reads a filter of a query. */
export function decodeFilter(bytes: Uint8Array): QueryFilter {
  const reader = open(bytes);
  if (bytes[0] === 0) {
    const nodes: string[] = [];
    for (let left = reader.items(maxFilterNodes); left > 0; left--) {
      nodes.push(reader.text(maxNodeNameBytes));
    }
    return { kind: "nodes", nodes };
  }
  if (bytes[0] !== 1) throw new WireError(`a filter of the unknown kind ${bytes[0]}`);
  let tag = "", expression = "";
  readFields(reader, () => {
    if (reader.is("Tag")) tag = reader.text(maxPayloadBytes);
    else if (reader.is("Expr")) expression = reader.text(maxPayloadBytes);
    else return false;
    return true;
  });
  return { kind: "tag", tag, expression };
}

/** Reads an acknowledgement or answer. */
export function decodeQueryResponse(bytes: Uint8Array): QueryResponseMessage {
  const reader = open(bytes);
  let time = 0, id = 0, from = "", flags = 0, payload: Uint8Array = empty;
  readFields(reader, () => {
    if (reader.is("LTime")) time = reader.uint64();
    else if (reader.is("ID")) id = reader.uint();
    else if (reader.is("From")) from = reader.text(maxNodeNameBytes);
    else if (reader.is("Flags")) flags = reader.uint();
    else if (reader.is("Payload")) payload = reader.copy(maxMessageBytes);
    else return false;
    return true;
  });
  return { time, id, from, flags, payload };
}

/** Reads a push/pull about at most `maxMembers` members. */
export function decodePushPull(bytes: Uint8Array, maxMembers: number): PushPullMessage {
  const reader = open(bytes);
  const statusTimes = new Map<string, number>();
  const left: string[] = [];
  const events: EventsAtTime[] = [];
  let time = 0, eventTime = 0, queryTime = 0;
  readFields(reader, () => {
    if (reader.is("LTime")) time = reader.uint64();
    else if (reader.is("EventLTime")) eventTime = reader.uint64();
    else if (reader.is("QueryLTime")) queryTime = reader.uint64();
    else if (reader.is("StatusLTimes")) {
      for (let more = reader.entries(maxMembers); more > 0; more--) {
        const name = reader.text(maxNodeNameBytes);
        statusTimes.set(name, reader.uint64());
      }
    } else if (reader.is("LeftMembers")) {
      for (let more = reader.items(maxMembers); more > 0; more--) {
        left.push(reader.text(maxNodeNameBytes));
      }
    } else if (reader.is("Events")) {
      for (let more = reader.items(maxEventTimes); more > 0; more--) {
        // Agents send their whole ring, most of it nil.
        if (!reader.nil()) events.push(decodeEventsAtTime(reader));
      }
    } else return false;
    return true;
  });
  return { time, statusTimes, left, eventTime, events, queryTime };
}

function decodeEventsAtTime(reader: MsgpackReader): EventsAtTime {
  const events: { name: string; payload: Uint8Array }[] = [];
  let time = 0;
  readFields(reader, () => {
    if (reader.is("LTime")) time = reader.uint64();
    else if (reader.is("Events")) {
      for (let more = reader.items(maxEventsAtTime); more > 0; more--) {
        let name = "", payload: Uint8Array = empty;
        readFields(reader, () => {
          if (reader.is("Name")) name = reader.text(maxPayloadBytes);
          else if (reader.is("Payload")) payload = reader.copy(maxPayloadBytes);
          else return false;
          return true;
        });
        events.push({ name, payload });
      }
    } else return false;
    return true;
  });
  return { time, events };
}

/** Reads a response to a conflict query; undefined if the responder does not know the name. */
export function decodeConflictVote(bytes: Uint8Array): ConflictVote | undefined {
  const reader = open(bytes);
  if (reader.nil()) return undefined;
  let name = "", ip: Uint8Array = empty, port = 0;
  readFields(reader, () => {
    if (reader.is("Name")) name = reader.text(maxNodeNameBytes);
    else if (reader.is("Addr")) ip = reader.copy(16);
    else if (reader.is("Port")) port = reader.uint();
    else return false;
    return true;
  });
  return { name, ip, port };
}

/** Reads the key of a query that changes keys. */
export function decodeKeyRequest(bytes: Uint8Array): Uint8Array {
  const reader = open(bytes);
  let key: Uint8Array = empty;
  readFields(reader, () => {
    if (!reader.is("Key")) return false;
    key = reader.copy(64);
    return true;
  });
  return key;
}

/** Reads an answer to a query about keys. */
export function decodeKeyResponse(bytes: Uint8Array): KeyResponseMessage {
  const reader = open(bytes);
  const keys: string[] = [];
  let result = false, message = "", primaryKey = "";
  readFields(reader, () => {
    if (reader.is("Result")) result = reader.bool();
    else if (reader.is("Message")) message = reader.looseText(maxMessageBytes);
    else if (reader.is("PrimaryKey")) primaryKey = reader.text(64);
    else if (reader.is("Keys")) {
      for (let more = reader.items(maxListedKeys); more > 0; more--) keys.push(reader.text(64));
    } else return false;
    return true;
  });
  return { result, message, keys, primaryKey };
}

/** Reads a relay message. */
export function decodeRelay(bytes: Uint8Array): RelayMessage {
  const reader = open(bytes);
  let ip: Uint8Array = empty, port = 0, name = "";
  readFields(reader, () => {
    if (reader.is("DestName")) name = reader.text(maxNodeNameBytes);
    else if (reader.is("DestAddr")) {
      readFields(reader, () => {
        if (reader.is("IP")) ip = reader.copy(16);
        else if (reader.is("Port")) port = reader.uint();
        else return false;
        return true;
      });
    } else return false;
    return true;
  });
  if (ip.length !== 4 && ip.length !== 16) {
    throw new WireError("a relay message without a valid destination IP address");
  }
  return { ip, port, name, message: bytes.slice(reader.at) };
}

// Tags are stored in a member's metadata as 0xff and a MessagePack map of strings. Metadata without
// that first byte is a role name, as early Serf versions wrote it.

/** A member's key-value tags. */
export type Tags = Readonly<Record<string, string>>;

/** The maximum size of a member's metadata, in bytes. */
export const maxTagBytes = 512;

const magic = 0xff;

/**
 * Metadata that holds the tags, sorted by name so that equal tags are equal bytes.
 * @throws {RangeError} if it would have more than {@linkcode maxTagBytes} bytes.
 */
export function encodeTags(tags: Tags): Uint8Array<ArrayBuffer> {
  const names = Object.keys(tags).sort();
  const writer = new MsgpackWriter().byte(magic).map(names.length);
  for (const name of names) writer.text(name).text(tags[name]!);
  if (writer.at > maxTagBytes) {
    const longest = names.reduce((a, b) => utf8Length(tags[a]!) >= utf8Length(tags[b]!) ? a : b);
    throw new RangeError(
      `the tags have ${writer.at} bytes; the limit is ${maxTagBytes}: shorten "${longest}"`,
    );
  }
  return writer.copy();
}

/**
 * Decodes tags; malformed metadata yields the tags that could be read. The object has no prototype,
 * because names come from the network.
 */
export function decodeTags(meta: Uint8Array): Tags {
  const tags: Record<string, string> = Object.create(null);
  if (meta.length === 0) return tags;
  if (meta[0] !== magic) {
    tags.role = looseUtf8(meta.subarray(0, maxTagBytes));
    return tags;
  }
  const reader = new MsgpackReader();
  reader.reset(meta, 1);
  try {
    for (let left = reader.entries(maxTagBytes); left > 0; left--) {
      const name = reader.looseText(maxTagBytes);
      tags[name] = reader.looseText(maxTagBytes);
    }
  } catch {
    // Keep the tags read so far: malformed tags do not disqualify a member.
  }
  return tags;
}
