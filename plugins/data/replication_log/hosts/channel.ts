/**
 * One-way messages between the hosts of replication logs. They may be lost, and senders repeat
 * them.
 *
 * Shard messages travel in batches. `sendBatch` sends one log's at once. `queueBatch` and `flush`
 * put those of all logs for a host into one frame. `request` is the only call with an answer.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  encodeHostBatch,
  encodeShardMessages,
  type LogMessages,
  type ShardMessage,
  shardMessageBytes,
} from "@mycnet/protocols/replication";
import {
  errorFields,
  type Exchange,
  type Host,
  type PeerLink,
  type Peers,
  RateLimitedLogger,
} from "../../../../core/mod.ts";
import { HostLinks } from "./host_links.ts";

/**
 * The frame type of a batch of shard messages. The route names the log's generation. A _host batch_
 * has no route, and carries the batches of several logs.
 */
export const batchType: number = messageTypes["shards.batch"];
/** A batch ends with the message that takes it beyond this size, in bytes. */
const batchBytes = 512 * 1024;

/** Sends on the links that exist, and dials in the background. */
export class Channel extends HostLinks {
  readonly #peers: Peers;
  readonly #log: RateLimitedLogger;
  /**
   * Each node's next host batch. `flush` replaces the map, as clearing it retains memory (see
   * `ChurnMap`).
   */
  #queued = new Map<string, { readonly logs: LogMessages[]; bytes: number }>();

  constructor(host: Host, peers: Peers, signal: AbortSignal) {
    super(host, peers, signal);
    this.#peers = peers;
    this.#log = new RateLimitedLogger(host);
  }

  /** Returns the linked nodes that could host logs. */
  possibleHosts(): string[] {
    return this.#peers.links().filter((it) => it.peer.type !== "hyphae").map((it) => it.peer.id);
  }

  /** True if this node, or another one in gossip, has heard from a node lately. */
  isAlive(node: string): boolean {
    return this.#peers.get(node)?.state === "alive";
  }

  /** Returns the machine of a linked node. */
  machineOf(node: string): string | undefined {
    return this.#peers.link(node)?.peer.machine;
  }

  /** True if a link to the node has room. */
  canSend(node: string): boolean {
    return this.#peers.link(node)?.full === false;
  }

  /** Returns the smoothed round-trip time to a node in ms, once it is measured. */
  roundTripMs(node: string): number | undefined {
    return this.#peers.link(node)?.info.roundTripMs;
  }

  /** Sends a message. Without a link it is dropped, and the node is dialled. */
  send(
    node: string,
    type: number,
    route: string | undefined,
    body: Uint8Array,
    priority: "high" | "low" = "high",
  ): void {
    const link = this.#peers.link(node);
    if (link === undefined) return this.dial(node);
    try {
      link.send(type, { route, priority }, body, true);
    } catch (error) {
      this.#log.say("debug", "Could not send to a host of shards.", {
        node,
        ...errorFields(error),
      });
    }
  }

  /** Sends messages about the shards of a log, in as few batches as possible. */
  sendBatch(node: string, log: string, messages: readonly ShardMessage[]): void {
    let end = 0;
    while (end < messages.length) {
      const start = end;
      for (let bytes = 0; end < messages.length && bytes < batchBytes; end++) {
        bytes += shardMessageBytes(messages[end]);
      }
      this.send(node, batchType, log, encodeShardMessages(messages.slice(start, end)));
    }
  }

  /** Sends a chunk of a snapshot at low priority, so that commits and calls overtake it. */
  sendChunk(node: string, log: string, message: ShardMessage): void {
    this.send(node, batchType, log, encodeShardMessages([message]), "low");
  }

  /** Like `sendBatch`, but shares a message with other logs. Call {@linkcode flush} afterwards. */
  queueBatch(node: string, log: string, messages: readonly ShardMessage[]): void {
    const bytes = messages.reduce((sum, it) => sum + shardMessageBytes(it), 0);
    if (bytes >= batchBytes) return this.sendBatch(node, log, messages);
    const queued = this.#queued.getOrInsertComputed(node, () => ({ logs: [], bytes: 0 }));
    queued.logs.push({ log, messages });
    queued.bytes += bytes;
    if (queued.bytes < batchBytes) return;
    this.#queued.delete(node);
    this.#sendLogs(node, queued.logs);
  }

  /** Sends the queued messages. */
  flush(): void {
    if (this.#queued.size === 0) return;
    const queued = this.#queued;
    this.#queued = new Map();
    for (const [node, { logs }] of queued) this.#sendLogs(node, logs);
  }

  #sendLogs(node: string, logs: readonly LogMessages[]): void {
    if (logs.length > 1) this.send(node, batchType, undefined, encodeHostBatch(logs));
    else this.send(node, batchType, logs[0].log, encodeShardMessages(logs[0].messages));
  }

  /** Sends an empty request. Disposal cancels it. `answer` resolves with undefined if it fails. */
  request(link: PeerLink, type: number): Disposable & { answer: Promise<Uint8Array | undefined> } {
    const { promise: answer, resolve } = Promise.withResolvers<Uint8Array | undefined>();
    let exchange: Exchange | undefined;
    try {
      exchange = link.open(type, { priority: "high" }, new Uint8Array(), false, {
        item() {},
        end() {},
        writable() {},
        response: (_fields, body) => resolve(new Uint8Array(body)),
        failure: () => resolve(undefined),
        closed: () => resolve(undefined),
      });
    } catch {
      resolve(undefined); // The link is closed or overloaded.
    }
    return { answer, [Symbol.dispose]: () => exchange?.reset("cancelled") };
  }

  /**
   * Handles a frame type until disposed. If `receive` throws, the message is logged and dropped.
   * @param answer returns the response to a request, if the type has requests.
   */
  handle(
    type: number,
    receive: (link: PeerLink, route: string, body: Uint8Array) => void,
    answer?: () => Uint8Array,
  ): Disposable {
    return this.#peers.handle(type, {
      ...answer && { request: (exchange) => void exchange.respond(answer()) },
      message: (link, { route = "" }, body) => {
        try {
          receive(link, route, body);
        } catch (error) {
          const fields = { node: link.peer.id, ...errorFields(error) };
          this.#log.say("warn", "Dropped an invalid message about shards.", fields);
        }
      },
    });
  }
}
