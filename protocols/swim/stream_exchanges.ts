/**
 * memberlist's exchanges over streams, with one state machine per connection.
 *
 * An exchange has at most one message in each direction:
 *
 * - Push/pull: both sides send their full state, and both merge.
 * - Ping: answered by an ack, which shows that a member is alive even if no packet gets through.
 * - User message: not answered.
 *
 * A malformed request is answered with an error, so that the other side can log the reason. The
 * bytes buffered for incomplete inbound messages are bounded per stream and in total.
 */
import { decodeUtf8 } from "../utf8.ts";
import { formatAddress, isIp } from "./address.ts";
import type { Context, SwimStream } from "./context.ts";
import type { StateUpdater } from "./state_updates.ts";
import { stateNames, stateOf, type SwimMember } from "./table.ts";
import { compress, sealStream } from "./wire/envelope.ts";
import {
  AliveFields,
  areCompatible,
  describeMismatch,
  messageType,
  type PingSource,
  readVersions,
  type Versions,
  writeAck,
  writePing,
  writeState,
} from "./wire/messages.ts";
import { empty, MsgpackReader, MsgpackWriter, WireError } from "./wire/msgpack.ts";
import {
  type KnownMembers,
  type StreamMessage,
  StreamReader,
  UndecryptableError,
} from "./wire/stream_reader.ts";

/** A newcomer broadcasts the members of its first push/pull only if there are at most this many. */
const maxRepeatedMembers = 32;

/** The factor for the timeout of a join, at both ends, after one was too slow for it. */
const slowJoinFactor = 4;
/** How long inbound streams get the longer timeout, in ms. */
const slowForMs = 60_000;

/** A driver's timer may fire this much before the deadline, in ms. */
const timerSlackMs = 2;

/** The purpose of an outbound stream. */
export type Purpose =
  | { readonly kind: "push_pull"; readonly join: boolean }
  | {
    readonly kind: "ping";
    readonly sequence: number;
    readonly name: Uint8Array;
    readonly source: PingSource;
    readonly answered: () => void;
  }
  | { readonly kind: "user"; readonly message: Uint8Array };

/** Visits the member states of a push/pull. */
type StateIterator = (
  message: StreamMessage & { type: "push_pull" },
  visit: (fields: AliveFields, bytes: Uint8Array) => void,
) => void;

/** All inbound streams together may buffer this many times `maxStreamBytes`. */
const maxHeldStates = 4;

/** The streams of one machine. */
export class StreamExchanges {
  readonly #c: Context;
  readonly #updater: StateUpdater;
  /** Must be called after a stream has changed the machine's state. */
  readonly #settle: () => void;
  #inbound = 0;
  #held = 0;
  /** The address that was last too slow for a join, until a push/pull succeeds. */
  #slowSeed: string | undefined;
  #slowUntilMs = -Infinity;

  constructor(context: Context, updater: StateUpdater, settle: () => void) {
    this.#c = context;
    this.#updater = updater;
    this.#settle = settle;
  }

  /** Asks the driver to connect. */
  open(to: string, purpose: Purpose, deadlineMs?: number): void {
    const { handler, counters, table } = this.#c;
    const isJoin = purpose.kind === "push_pull" && purpose.join;
    if (isJoin && counters.syncs === 0 && table.size === 1) this.#c.isViewPartial = true;
    deadlineMs ??= this.#deadlineMs(isJoin && to === this.#slowSeed);
    handler.open(new Stream(this.#c, this, to, purpose, deadlineMs));
  }

  /** Returns the deadline of a stream that starts now. */
  #deadlineMs(followsTimeout: boolean): number {
    const { config, nowMs } = this.#c;
    const factor = Math.max(followsTimeout ? slowJoinFactor : 1, this.#c.slowdown());
    return nowMs + factor * config.streamTimeoutMs;
  }

  /**
   * Records that a connected stream has reached its deadline. If it is inbound, this node may be an
   * overloaded seed that did not read it in time.
   */
  timedOut(address: string, purpose: Purpose | undefined): void {
    if (purpose === undefined) this.#slowUntilMs = this.#c.nowMs + slowForMs;
    else if (purpose.kind === "push_pull" && purpose.join && this.#c.isViewPartial) {
      this.#slowSeed = address;
    }
  }

  /**
   * Accepts an inbound connection, which counts against no limit until bytes arrive. Returns
   * undefined once stopped.
   */
  accept(from: string): SwimStream | undefined {
    const { nowMs, counters, status } = this.#c;
    if (status === "stopped") {
      counters.limited++;
      return undefined;
    }
    return new Stream(this.#c, this, from, undefined, this.#deadlineMs(nowMs < this.#slowUntilMs));
  }

  /**
   * Reserves `more` bytes for an inbound stream that already holds `held`. Returns false if the
   * stream or byte limit is reached.
   */
  hold(held: number, more: number): boolean {
    const { config, counters } = this.#c;
    const begins = held === 0;
    if (
      (begins && this.#inbound >= config.maxStreams) ||
      this.#held + more > maxHeldStates * config.maxStreamBytes
    ) {
      counters.limited++;
      return false;
    }
    if (begins) this.#inbound++;
    this.#held += more;
    return true;
  }

  /** Releases the bytes of an inbound stream that has ended. */
  freed(bytes: number): void {
    if (bytes > 0) this.#inbound--;
    this.#held -= bytes;
  }

  /** Advances the clock. Called by every entry point. */
  enter(nowMs: number): void {
    this.#c.nowMs = Math.max(this.#c.nowMs, nowMs);
  }

  /** Records that traffic was received on a stream. */
  heard(): void {
    this.#updater.heard();
  }

  /** Reschedules the machine's timer. Called at the end of every entry point. */
  settle(): void {
    this.#settle();
  }

  /** Encodes a push/pull message with this node's member list and the delegate's state. */
  localState(join: boolean): Uint8Array {
    const { table, store, delegate } = this.#c;
    const userState = delegate.localState?.(join) ?? empty;
    const writer = store.bench.state.reset();
    writer.byte(messageType.pushPull).map(3).key("Join").bool(join);
    writer.key("Nodes").uint(table.size).key("UserStateLen").uint(userState.length);
    table.each((id) => {
      const record = table.card(id);
      if (table.isAlive(record)) return void writer.put(store.state(record));
      writeState(
        writer,
        record,
        store.nameBytes(id),
        table.incarnation(id),
        table.state(id) - stateOf.alive,
      );
    });
    return writer.put(userState).view(); // Valid until the next call; the caller copies it.
  }

  /** Merges the remote state. Returns the reason if it was refused. */
  merge(message: StreamMessage & { type: "push_pull" }): string | undefined {
    const { delegate, counters, nowMs, table, queue, selfId } = this.#c;
    const refusal = this.#refusal(message);
    if (refusal !== undefined) {
      counters.refused++;
      return refusal;
    }
    const wasAlone = table.size === 1;
    if (this.#c.isViewPartial) this.#c.falseAlarms.joined(nowMs);
    this.#c.isViewPartial = false;
    this.#slowSeed = undefined;
    this.#eachNewState(message, (fields, bytes) => this.#updater.hearState(fields, bytes));
    // The others know each other. Telling them would cost each newcomer O(n log n) broadcasts.
    if (wasAlone && table.size > maxRepeatedMembers) {
      table.each((id) => id === selfId || queue.remove(id));
    }
    if (message.userState.length > 0) {
      delegate.mergeRemoteState?.(message.userState, message.join, nowMs);
    }
    counters.syncs++;
    return undefined;
  }

  /**
   * Returns the reason to refuse a push/pull. One incompatible member is enough: it indicates
   * another cluster.
   */
  #refusal(message: StreamMessage & { type: "push_pull" }): string | undefined {
    const { delegate, versions: own } = this.#c;
    let refusal: string | undefined;
    const members: SwimMember[] = [];
    const asked = message.join && delegate.notifyMerge !== undefined;
    if (message.uniform && !asked && this.#isFirstCompatible(message)) return undefined;
    const each = asked ? this.#eachState : this.#eachNewState;
    each(message, (fields, bytes) => {
      const versions = readVersions(own, bytes, fields.versions);
      if (fields.state === 0 && !areCompatible(own, versions)) {
        refusal ??= `${nameIn(fields, bytes)} uses incompatible protocol versions: ` +
          `${describeMismatch(own, versions)}`;
      }
      if (asked) {
        const member = memberOf(fields, bytes, versions);
        if (member !== undefined) members.push(member);
      }
    });
    return refusal ?? (asked ? delegate.notifyMerge?.(members) : undefined);
  }

  /**
   * Checks the versions of the first new member only, for a state in which all members announce the
   * same.
   */
  #isFirstCompatible(message: StreamMessage & { type: "push_pull" }): boolean {
    const { versions: own } = this.#c;
    let understood = true;
    this.#eachNewState({ ...message, news: message.news.slice(0, 1) }, (fields, bytes) => {
      understood = areCompatible(own, readVersions(own, bytes, fields.versions));
    });
    return understood;
  }

  readonly #eachState: StateIterator = ({ bytes, start, end, count }, visit) => {
    const fields = new AliveFields();
    const reader = new MsgpackReader().reset(bytes, start, end);
    for (let i = 0; i < count; i++) visit(fields.read(reader), bytes);
  };

  readonly #eachNewState: StateIterator = ({ bytes, end, news }, visit) => {
    const fields = new AliveFields();
    const reader = new MsgpackReader();
    for (const at of news) visit(fields.read(reader.reset(bytes, at, end)), bytes);
  };
}

/** One connection. */
class Stream implements SwimStream {
  readonly to: string;
  readonly deadlineMs: number;
  done = false;
  readonly #c: Context;
  readonly #exchanges: StreamExchanges;
  readonly #purpose: Purpose | undefined;
  readonly #reader: StreamReader;
  #output: Uint8Array | undefined;
  #isConnected: boolean;
  /** The bytes that an inbound stream has received. */
  #held = 0;

  constructor(
    context: Context,
    exchanges: StreamExchanges,
    to: string,
    purpose: Purpose | undefined,
    deadlineMs: number,
  ) {
    const { keyring, config } = context;
    this.#c = context;
    this.#exchanges = exchanges;
    this.to = to;
    this.#purpose = purpose;
    this.#isConnected = purpose === undefined;
    this.deadlineMs = deadlineMs;
    this.#reader = new StreamReader(
      keyring,
      config.acceptPlaintext,
      config.maxStreamBytes,
      new KnownStates(context),
    );
  }

  get kind(): SwimStream["kind"] {
    return this.#purpose?.kind ?? "inbound";
  }

  handleConnected(nowMs: number): void {
    const purpose = this.#purpose;
    if (this.done || purpose === undefined) return;
    this.#exchanges.enter(nowMs);
    this.#isConnected = true;
    const writer = new MsgpackWriter();
    switch (purpose.kind) {
      case "push_pull":
        this.#send(this.#exchanges.localState(purpose.join));
        break;
      case "ping":
        writePing(writer, purpose.sequence, purpose.name, purpose.source);
        this.#send(writer.view());
        break;
      case "user":
        writer.byte(messageType.user).map(1).key("UserMsgLen").uint(purpose.message.length);
        this.#send(writer.put(purpose.message).view());
        this.#finish(undefined);
    }
    this.#exchanges.settle();
  }

  handleBytes(bytes: Uint8Array, nowMs: number): void {
    if (this.done) return;
    this.#exchanges.enter(nowMs);
    if (this.#purpose === undefined) {
      if (!this.#exchanges.hold(this.#held, bytes.length)) {
        return this.#finish("too many concurrent exchanges");
      }
      this.#held += bytes.length;
    }
    this.#exchanges.heard();
    try {
      const message = this.#reader.push(bytes);
      if (message !== undefined) {
        if (this.#purpose === undefined) this.#handleRequest(message);
        else this.#handleResponse(message, this.#purpose);
      }
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      const { counters } = this.#c;
      if (error instanceof UndecryptableError) counters.undecryptable++;
      else counters.malformed++;
      if (this.#purpose === undefined) {
        const writer = new MsgpackWriter().byte(messageType.error).map(1).key("Error");
        this.#send(writer.text(error.message).view());
      }
      this.#finish(error.message);
    }
    this.#exchanges.settle();
  }

  handleClosed(error: string | undefined, nowMs: number): void {
    if (this.done) return;
    this.#exchanges.enter(nowMs);
    if (this.#isConnected && nowMs + timerSlackMs >= this.deadlineMs) {
      this.#exchanges.timedOut(this.to, this.#purpose);
    }
    this.#finish(error ?? "the connection ended early");
    this.#exchanges.settle();
  }

  takeOutput(): Uint8Array | undefined {
    const output = this.#output;
    this.#output = undefined;
    return output;
  }

  /** Handles the request of an inbound stream. */
  #handleRequest(message: StreamMessage): void {
    const { delegate, nowMs, store, selfId, status } = this.#c;
    if (status === "stopped") return this.#finish("stopped");
    switch (message.type) {
      case "push_pull": {
        // Send the state from before the merge: the other side already knows its own.
        this.#send(this.#exchanges.localState(message.join));
        const reason = this.#exchanges.merge(message);
        if (reason !== undefined) this.#c.emit({ type: "refused", address: this.to, reason });
        break;
      }
      case "user":
        delegate.notifyMsg?.(message.bytes, nowMs);
        break;
      case "ping": {
        const { node, sequence } = message.fields;
        if (node.length > 0 && store.find(message.bytes, node.start, node.end) !== selfId) {
          this.#c.counters.strangers++;
          break;
        }
        const writer = new MsgpackWriter();
        writeAck(writer, sequence);
        this.#send(writer.view());
        break;
      }
      default:
        throw new WireError(`a stream cannot begin with ${message.type}`);
    }
    this.#finish(undefined);
  }

  /** Handles the response to an outbound stream. */
  #handleResponse(message: StreamMessage, purpose: Purpose): void {
    if (message.type === "error") return this.#finish(`the peer reported: ${message.message}`);
    if (purpose.kind === "push_pull" && message.type === "push_pull") {
      return this.#finish(this.#exchanges.merge(message));
    }
    if (purpose.kind === "ping" && message.type === "ack") {
      if (message.sequence === purpose.sequence) purpose.answered();
      return this.#finish(undefined);
    }
    throw new WireError(`unexpected ${message.type} in response to ${purpose.kind}`);
  }

  #send(message: Uint8Array): void {
    const { config, keyring, sealVersion } = this.#c;
    const packed = config.compressStreams ? compress(message) : message.slice();
    this.#output = keyring === undefined || config.sendPlaintext
      ? packed
      : sealStream(keyring, sealVersion, packed);
  }

  #finish(error: string | undefined): void {
    if (this.done) return;
    this.done = true;
    const purpose = this.#purpose;
    if (purpose === undefined) return this.#exchanges.freed(this.#held);
    const address = this.to;
    const failed = error === undefined ? {} : { error };
    if (purpose.kind === "push_pull") {
      this.#c.emit({ type: "synced", address, join: purpose.join, ...failed });
    } else if (purpose.kind === "user") this.#c.emit({ type: "sent", address, ...failed });
  }
}

function nameIn({ node }: AliveFields, bytes: Uint8Array): string {
  try {
    return decodeUtf8(bytes, node.start, node.end);
  } catch {
    return "(a name that is not readable)";
  }
}

function memberOf(
  fields: AliveFields,
  bytes: Uint8Array,
  versions: Versions,
): SwimMember | undefined {
  const ip = bytes.slice(fields.ip.start, fields.ip.end);
  if (!isIp(ip) || fields.state > 3) return undefined;
  return {
    name: nameIn(fields, bytes),
    address: formatAddress(ip, fields.port),
    ip,
    port: fields.port,
    meta: bytes.slice(fields.meta.start, fields.meta.end),
    state: stateNames[fields.state + stateOf.alive]!,
    incarnation: fields.incarnation,
    versions,
  };
}

/**
 * Skips the member states of one push/pull that the view already knows, without decoding them.
 *
 * Nearly all of a push/pull is known to both sides. A state whose bytes equal this node's own
 * encoding of that member is not new, and comparing is cheaper than decoding. The member to compare
 * with is predicted from the order: views that share a store, or were filled from one another,
 * mostly list members in the same order. A wrong prediction costs only a comparison of a few bytes.
 */
export class KnownStates implements KnownMembers {
  readonly #c: Context;
  /** The id from which the next member is predicted. */
  #next = 0;

  constructor(context: Context) {
    this.#c = context;
  }

  /** Returns the length of the state at `at` if it is known, or else 0. */
  pass(bytes: Uint8Array, at: number): number {
    const { table, store } = this.#c;
    const id = table.after(this.#next);
    if (id < 0) return 0;
    const record = table.card(id);
    const state = store.state(record);
    if (at + state.length > bytes.length) return 0;
    for (let i = 0; i < state.length; i++) if (bytes[at + i] !== state[i]) return 0;
    if (!table.isAlive(record)) return 0;
    this.#next = id + 1;
    return state.length;
  }

  /**
   * Records a state that had to be decoded, and predicts the member that follows it in this view.
   */
  passed({ node }: AliveFields, bytes: Uint8Array): void {
    this.#next = this.#c.store.find(bytes, node.start, node.end) + 1;
  }
}
