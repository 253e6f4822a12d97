/**
 * The `memory` transport: connects the nodes of one process without sockets.
 *
 * Addresses are names, and a node listens under its id by default. It neither authenticates nor
 * encrypts, since nothing leaves the process. It is meant for tests, and for several nodes in one
 * program.
 */
import { z } from "zod";
import {
  type Connection,
  type ConnectionHandlers,
  definePlugin,
  duration,
  type Host,
  MycnetError,
  type PeerAuthentication,
  type Plugin,
  settings,
  type Timer,
  type Transport,
  transport,
} from "../../core/mod.ts";
import { attempt } from "../shared/network/dialling.ts";
import { insecureTransports } from "../shared/network/insecure_transports.ts";
import { AcceptQueue } from "../shared/network/listening.ts";
import { register } from "../shared/collections/registration.ts";

const config = z.strictObject({
  address: z.string().regex(
    /^[^\s/]{1,255}$/,
    "must be 1 to 255 characters without slashes or spaces",
  )
    .optional().describe("The name to listen on. Default: the node's id; hyphae do not listen."),
  network: z.unknown().optional()
    .refine(
      (value) => value === undefined || isNetwork(value),
      "must be a MemoryNetwork, passed by value",
    )
    .describe(
      "A separate MemoryNetwork (address namespace), passed by value. Default: the " +
        "process-wide network.",
    ),
  closeTimeout: duration("2s").describe(
    "How long close() waits for the other end to read the remaining data.",
  ),
});

/**
 * Checks the shape instead of the class, because the value may come from another copy of the
 * runtime.
 */
function isNetwork(value: unknown): value is MemoryNetwork {
  const it = value as Partial<Record<keyof MemoryNetwork, unknown>> | null;
  return typeof it === "object" && it !== null && typeof it.listen === "function" &&
    typeof it.find === "function" && typeof it.nextNumber === "function";
}

/** The in-memory transport plugin. */
const memoryTransport: Plugin<Transport> = definePlugin({
  name: "memory",
  summary: "In-memory transport between nodes in one process, without sockets.",
  provides: transport,
  needs: { settings },
  config: config.meta({ "x-remote": ["address", "network", "closeTimeout"] }),
  setup({ id, config, needs: { settings }, host, own, contribute }) {
    contribute(insecureTransports, { id, allowed: () => true }); // Nothing leaves the process.
    const network = config.network === undefined
      ? sharedNetwork()
      : config.network as MemoryNetwork;
    const listens = config.address !== undefined || settings.bindAddress !== undefined;
    const name = config.address ?? settings.id;
    const made = own(new MemoryTransport(id, network, name, listens, config.closeTimeout, host));
    if (listens) own(network.listen(name, (end) => made.take(end)));
    return made;
  },
});
export default memoryTransport;

class MemoryTransport implements Transport, Disposable {
  readonly id: string;
  readonly scheme = "memory";
  readonly addresses: readonly string[];
  readonly #network: MemoryNetwork;
  readonly #name: string;
  readonly #closeTimeoutMs: number;
  readonly #host: Host;
  readonly #queue: AcceptQueue;
  readonly #ends = new Set<MemoryEnd>();
  #stopped = false;

  constructor(
    id: string,
    network: MemoryNetwork,
    name: string,
    listens: boolean,
    closeTimeoutMs: number,
    host: Host,
  ) {
    this.id = id;
    this.#network = network;
    this.#name = name;
    this.addresses = listens ? [`memory://${name}`] : [];
    this.#closeTimeoutMs = closeTimeoutMs;
    this.#host = host;
    this.#queue = new AcceptQueue(host);
  }

  dial(address: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection> {
    return attempt({ host: this.#host, address: `memory://${address}`, ...options }, (attempt) => {
      // As with other transports, a dial never completes synchronously.
      void this.#host.barrier().then(() => {
        if (attempt.signal.aborted) return;
        const listener = this.#network.find(address);
        if (this.#stopped) return attempt.fail(new Error("the transport has stopped"));
        if (listener === undefined) {
          return attempt.fail(new Error("no node in this process listens at that address"));
        }
        const near = this.#end(`${this.#name}#${this.#network.nextNumber()}`, address);
        if (!listener(near)) {
          near.destroy();
          return attempt.fail(new Error("the node at that address has stopped"));
        }
        if (!attempt.succeed(near)) near.destroy();
      });
    });
  }

  accept(handler: (connection: Connection) => void): Disposable {
    return this.#queue.accept(handler);
  }

  /** Accepts an inbound connection. Returns false if the transport has stopped. */
  take(dialler: MemoryEnd): boolean {
    if (this.#stopped) return false;
    const end = this.#end(dialler.remoteAddress, dialler.localAddress);
    MemoryEnd.join(dialler, end);
    this.#queue.push(end);
    return true;
  }

  [Symbol.dispose](): void {
    this.#stopped = true;
    this.#queue[Symbol.dispose]();
    for (const end of [...this.#ends]) end.destroy();
  }

  #end(localAddress: string, remoteAddress: string): MemoryEnd {
    const end = new MemoryEnd({
      host: this.#host,
      transport: this.id,
      localAddress,
      remoteAddress,
      closeTimeoutMs: this.#closeTimeoutMs,
      gone: () => {
        this.#ends.delete(end);
        this.#queue.forget(end);
      },
    });
    this.#ends.add(end);
    return end;
  }
}

// The registry in which the memory transports of one process find each other by name.
//
// Nodes without their own network share one per process. It is stored on globalThis under a
// registered symbol, because a user's plugin may load a second copy of the runtime, which would
// have separate module state. Tests that need isolation create a network and pass it in the
// configuration.

/**
 * Accepts a connection by creating the other end for the dialler, or refuses it by returning false.
 */
export type MemoryListener = (dialler: MemoryEnd) => boolean;

/** A namespace of memory addresses. */
export class MemoryNetwork {
  readonly #listeners = new Map<string, MemoryListener>();
  #dialled = 0;

  /** Listens under a name. @throws {MycnetError} `address_in_use`. */
  listen(name: string, listener: MemoryListener): Disposable {
    if (this.#listeners.has(name)) {
      throw new MycnetError(
        "address_in_use",
        `memory://${name} is in use by another node in this process. Give each node a unique ` +
          "id or address",
      );
    }
    return register(this.#listeners, name, listener);
  }

  /** Returns the listener with this name, if any. */
  find(name: string): MemoryListener | undefined {
    return this.#listeners.get(name);
  }

  /** Returns a unique number for a dialling end's address, like an ephemeral port. */
  nextNumber(): number {
    return ++this.#dialled;
  }
}

const shared = Symbol.for("mycnet.memory.network");

/** Returns the process-wide network. */
export function sharedNetwork(): MemoryNetwork {
  const holder = globalThis as { [shared]?: MemoryNetwork };
  return holder[shared] ??= new MemoryNetwork();
}

// The two ends of a connection within one process.
//
// Writes are not copied. The other end reads slices of the writer's buffer, and `written` runs
// after the last slice, so a paused reader causes backpressure at once. Each write waits for an
// event loop turn (`host.barrier`) before delivery, so calls are never reentrant and busy nodes
// cannot starve timers and sockets.
//
// `close` waits for the outstanding write and then closes both ends; `destroy` drops the write.
// `closed` is called once, a turn later.

/** The most bytes handed over in one call. */
const sliceBytes = 65_536;

/** Options of a {@linkcode MemoryEnd}. */
export interface MemoryEndOptions {
  /** The host of the node that owns this end. */
  readonly host: Host;
  /** The instance id of the transport. */
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly closeTimeoutMs: number;
  /** Called once when this end has closed. */
  readonly gone: () => void;
}

/** One end of an in-process connection. */
export class MemoryEnd implements Connection {
  readonly transport: string;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly authentication: PeerAuthentication = { kind: "fiat" };
  readonly encryption = "none";
  readonly #host: Host;
  readonly #closeTimeoutMs: number;
  readonly #onGone: () => void;
  /** Until joined, an end is its own peer. */
  #peer: MemoryEnd = this;
  #handlers: ConnectionHandlers | undefined;
  #paused = false;
  /** The outstanding write, and how much of it the peer has read. */
  #outgoing: { readonly bytes: Uint8Array; readonly written: () => void; read: number } | undefined;
  /** True while a delivery to this end is scheduled or running. */
  #delivering = false;
  #closing: Timer | undefined;
  #gone = false;
  #error: Error | undefined;

  constructor(options: MemoryEndOptions) {
    this.#host = options.host;
    this.transport = options.transport;
    this.localAddress = options.localAddress;
    this.remoteAddress = options.remoteAddress;
    this.#closeTimeoutMs = options.closeTimeoutMs;
    this.#onGone = options.gone;
  }

  /** Connects two ends. Must be called before either is used. */
  static join(a: MemoryEnd, b: MemoryEnd): void {
    a.#peer = b;
    b.#peer = a;
  }

  open(handlers: ConnectionHandlers): void {
    this.#handlers = handlers;
    if (this.#gone) this.#notifyClosed();
    else this.#read();
  }

  write(bytes: Uint8Array, written: () => void): void {
    if (this.#outgoing !== undefined) throw new Error("one write at a time");
    if (this.#gone || this.#closing !== undefined) return;
    this.#outgoing = { bytes, written, read: 0 };
    this.#peer.#read();
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#read();
  }

  close(): void {
    if (this.#gone || this.#closing !== undefined) return;
    this.#closing = this.#host.after(this.#closeTimeoutMs, () => this.destroy());
    if (this.#outgoing === undefined) this.#end();
  }

  destroy(): void {
    this.#end();
  }

  /** Reads what the peer has written, after a turn of the event loop. */
  #read(): void {
    if (this.#delivering || !this.#readable) return;
    this.#delivering = true;
    void this.#host.barrier().then(() => this.#deliver());
  }

  get #readable(): boolean {
    return !this.#gone && !this.#paused && this.#handlers !== undefined &&
      this.#peer.#outgoing !== undefined;
  }

  #deliver(): void {
    const writer = this.#peer;
    const outgoing = writer.#outgoing;
    while (this.#readable && outgoing !== undefined && outgoing.read < outgoing.bytes.length) {
      const slice = outgoing.bytes.subarray(outgoing.read, outgoing.read + sliceBytes);
      outgoing.read += slice.length;
      // After `close` the peer's bytes are still consumed, but discarded.
      if (this.#closing === undefined) this.#handlers!.data(slice);
    }
    this.#delivering = false;
    if (this.#gone || outgoing === undefined || outgoing.read < outgoing.bytes.length) return;
    writer.#outgoing = undefined;
    outgoing.written();
    if (writer.#closing !== undefined && writer.#outgoing === undefined) writer.#end();
  }

  /** Closes both ends. */
  #end(): void {
    if (this.#gone) return;
    this.#leave();
    this.#peer.#peerLeft();
  }

  #peerLeft(): void {
    if (this.#gone) return;
    if (this.#outgoing !== undefined) {
      this.#error = new MycnetError("link_lost", `${this.remoteAddress} closed the connection`);
    }
    this.#leave();
  }

  #leave(): void {
    this.#gone = true;
    this.#outgoing = undefined;
    this.#closing?.[Symbol.dispose]();
    this.#onGone();
    if (this.#handlers !== undefined) this.#notifyClosed();
  }

  #notifyClosed(): void {
    const handlers = this.#handlers!;
    void this.#host.barrier().then(() => handlers.closed(this.#error));
  }
}
