/**
 * The bulk plugin: byte streams to and from other nodes.
 *
 * Each transfer is one exchange of the frame type `bulk.data` (wire.ts), on a separate link if the
 * peer has several. The `*_transfer.ts` files implement its two ends. This file finds the link,
 * dispatches by name, limits concurrency and checks for progress. A transfer that the other side
 * stalls for the idle timeout is aborted, because it holds a window of memory.
 */
import { type MessageFields, messageTypes, type Priority } from "@mycnet/protocols/frame";
import { z } from "zod";
import {
  bindMethods,
  boundedInt,
  type Bulk,
  bulk,
  type BulkHandler,
  type BulkOptions,
  type BulkResult,
  type BulkSource,
  definePlugin,
  duration,
  encodeFailure,
  failureOf,
  FairShareQuota,
  type Host,
  type IncomingBulk,
  type IncomingExchange,
  type IncomingHandlers,
  metricsSources,
  MycnetError,
  type PeerLink,
  type Peers,
  peers,
  type Plugin,
  reloadGuards,
  repeatEvery,
  requiredDuration,
  type RunningWork,
  validateOptions,
} from "../../../../core/mod.ts";
import * as rules from "../../../../core/node/option_rules.ts";
import { guardOwner } from "../../../shared/node/owner_guard.ts";
import { LinkFinder } from "../../../shared/network/link_finder.ts";
import { isRuntimeName } from "../../../shared/network/runtime_traffic.ts";
import { IncomingTransfer } from "./incoming_transfer.ts";
import { OutgoingTransfer } from "./outgoing_transfer.ts";
import { decodeHead, encodeHead, maxNameBytes } from "./wire.ts";
import { register } from "../../../shared/collections/registration.ts";
import { checkWellFormed } from "../../../shared/encoding/well_formed.ts";
import { usualDrainMs } from "../../../../core/node/drain.ts";
import { pauseInStops } from "../../../shared/node/pausable.ts";
import { QuiesceState } from "../../../shared/node/running_work.ts";
import {
  pluginRestarting,
  type ReloadGate,
  ReloadGates,
} from "../../../shared/node/reload_gate.ts";

const config = z.strictObject({
  idleTimeout: duration("30s", { minMs: 10, maxMs: 3_600_000 })
    .describe("A transfer is aborted after this long without progress (detected up to 25% later)."),
  maxTransfers: boundedInt(1, 10_000).default(64)
    .describe(
      "Maximum concurrent transfers per node and direction; the total for all nodes is twice " +
        "this. Further transfers fail as overloaded.",
    ),
  drainTimeout: requiredDuration().optional().describe(
    "How long to wait for in-flight transfers when the node stops or reloads. Default: " +
      "services.drainTimeout for a stop, and 5s for a reload.",
  ),
});

/** The limits of a node's transfers. Times are in ms. */
export type BulkConfig = z.output<typeof config>;

/** The bulk transfer plugin. */
const plugin: Plugin<Bulk> = definePlugin({
  name: "bulk",
  summary: "Resumable, checksummed byte streams between nodes, alongside other traffic.",
  provides: bulk,
  needs: { peers },
  config: config.meta({ "x-remote": ["idleTimeout", "maxTransfers", "drainTimeout"] }),
  setup(scope): Bulk {
    scope.onReconfigure(() => true); // The configuration is read at each use.
    const node = scope.own(new NodeBulk(scope.host, scope.needs.peers, () => scope.config));
    pauseInStops(scope, node);
    scope.contribute(reloadGuards, {
      holds: () => node.metrics().bulk_active > 0 ? "transfers" : undefined,
    });
    scope.contribute(metricsSources, {
      category: "communication",
      gauges: ["bulk_active"],
      read: () => node.metrics(),
    });
    return node;
  },
});

export default plugin;

const type = messageTypes["bulk.data"];
/** Progress checks per idle timeout. */
const ticks = 4;
const utf8 = new TextEncoder();

/** Transfer quotas, by node. A slot for sending is taken before the link exists. */
interface TransferQuotas {
  readonly sending: FairShareQuota;
  readonly receiving: FairShareQuota;
}

/** The transfers of one node. */
export class NodeBulk implements Bulk, Disposable {
  static {
    bindMethods(this);
  }

  readonly #host: Host;
  readonly #config: () => BulkConfig;
  readonly #handlers = new Map<string, BulkHandler>();
  readonly #outgoing = new Set<OutgoingTransfer>();
  readonly #incoming = new Set<IncomingTransfer>();
  readonly #application: TransferQuotas;
  /** Separate, so that an operator can copy a file however busy the application is. */
  readonly #runtime: TransferQuotas;
  readonly #stop = new AbortController();
  readonly #finder: LinkFinder;
  readonly #registration: Disposable;
  readonly #gates: ReloadGates;
  /** The transfers that wait at the gate. */
  readonly #waiting = new Set<IncomingBulk>();
  #ticker: Disposable | undefined;
  /** See `Pausable`. */
  readonly quiescing: QuiesceState = new QuiesceState();
  #paused = false;
  /** Called when the last transfer ends. */
  #drained = () => {};
  #sentBytes = 0;
  #receivedBytes = 0;
  #completed = 0;
  #failed = 0;

  constructor(host: Host, peers: Peers, config: () => BulkConfig) {
    this.#host = host;
    this.#config = config;
    this.#finder = new LinkFinder(peers, this.#stop.signal);
    this.#gates = new ReloadGates(host, "background");
    const newQuota = () => new FairShareQuota(() => 2 * config().maxTransfers);
    this.#application = { sending: newQuota(), receiving: newQuota() };
    this.#runtime = { sending: newQuota(), receiving: newQuota() };
    this.#registration = peers.handle(type, {
      request: (exchange, fields, body, upload) => this.#request(exchange, fields, body, upload),
    });
  }

  async send(
    node: string,
    name: string,
    source: BulkSource,
    options: BulkOptions = {},
  ): Promise<BulkResult> {
    validateOptions("bulk.send", options, rules.bulk);
    checkName(name);
    const { total, metadata = {}, sha256 = false, priority = "low" } = options;
    const head = encodeHead({ total, metadata, sha256 });
    const { sending } = this.#quotasFor(name);
    if (!sending.take(node)) throw this.#tooMany(sending.of(node), `to "${node}"`);
    try {
      return await this.#send(node, name, source, options, head, priority);
    } finally {
      sending.give(node);
    }
  }

  async #send(
    node: string,
    name: string,
    source: BulkSource,
    options: BulkOptions,
    head: Uint8Array,
    priority: Priority,
  ): Promise<BulkResult> {
    let link: PeerLink;
    try {
      this.#finder.check(options.signal);
      link = await this.#finder.find(node, { signal: options.signal, priority }, "bulk");
    } catch (error) {
      this.#failed++;
      throw error;
    }
    const transfer = new OutgoingTransfer({
      host: this.#host,
      node: link.peer.id,
      name,
      source,
      options,
      sent: (bytes) => void (this.#sentBytes += bytes),
      done: (it) => {
        this.#outgoing.delete(it);
        if (this.#active === 0) this.#drained();
      },
    });
    this.#outgoing.add(transfer);
    try {
      transfer.begin(link.open(type, { route: name, priority }, head, true, transfer));
    } catch (error) {
      this.#outgoing.delete(transfer);
      this.#failed++;
      throw error;
    }
    this.#watch();
    try {
      const result = await transfer.result;
      this.#completed++;
      return result;
    } catch (error) {
      this.#failed++;
      throw error;
    }
  }

  handle(name: string, handler: BulkHandler): Disposable {
    checkName(name);
    if (this.#handlers.has(name)) {
      throw new MycnetError(
        "duplicate_handler",
        `a handler for "${name}" transfers is already registered`,
      );
    }
    const holds = () => this.#runningNames.includes(name) ? `transfers of "${name}"` : undefined;
    if (isRuntimeName(name)) return guardOwner(register(this.#handlers, name, handler), holds);
    const gate = this.#gates.add(name);
    const handling = new DisposableStack();
    handling.use(register(this.#handlers, name, (it) => gate.run(() => handler(it))));
    handling.defer(() => this.#gates.delete(name));
    return guardOwner({ [Symbol.dispose]: () => handling.dispose() }, holds, gate.addOwner);
  }

  /** See `Pausable`. */
  get drainTimeoutMs(): number | undefined {
    return this.#config().drainTimeout;
  }

  /** See `Pausable`. */
  runningWork(): ReadonlyMap<object, RunningWork> {
    const work = new Map<object, RunningWork>();
    for (const it of this.#incoming) work.set(it, { kind: "transfer", name: it.name });
    for (const it of this.#outgoing) work.set(it, { kind: "outgoing transfer" });
    return work;
  }

  async pause(limitMs: number = this.drainTimeoutMs ?? usualDrainMs): Promise<void> {
    this.#paused = true;
    if (this.#active === 0) return;
    await new Promise<void>((resolve) => {
      const late = this.#host.after(limitMs, resolve);
      this.#drained = () => (late[Symbol.dispose](), resolve());
    });
  }

  resume(): void {
    this.#paused = false;
  }

  /** Transfer metrics. `bulk_active` is a gauge; the others are counters. */
  metrics(): Readonly<Record<string, number>> {
    return {
      bulk_bytes_sent: this.#sentBytes,
      bulk_bytes_received: this.#receivedBytes,
      bulk_completed: this.#completed,
      bulk_failed: this.#failed,
      bulk_active: this.#active,
    };
  }

  /** The names of the transfers whose handlers run. */
  get #runningNames(): string[] {
    return [...this.#incoming].filter((it) => !this.#waiting.has(it)).map((it) => it.name);
  }

  get #active(): number {
    return this.#outgoing.size + this.#incoming.size;
  }

  /** Aborts all transfers and accepts no more. */
  [Symbol.dispose](): void {
    this.#stop.abort(new MycnetError("closed", "this node is stopping or reloading"));
    this.#registration[Symbol.dispose]();
    for (const transfer of [...this.#outgoing, ...this.#incoming]) transfer.stop();
    this.#ticker?.[Symbol.dispose]();
    this.#ticker = undefined;
  }

  #request(
    exchange: IncomingExchange,
    { route = "" }: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): IncomingHandlers | undefined {
    if (this.#paused || (this.quiescing.isClosing && !isRuntimeName(route))) {
      exchange.reset("shutting_down", "the receiving node is stopping or reloading");
      return undefined;
    }
    const gate = this.#gates.get(route);
    const handler = gate?.isClosed ? this.#afterReload(route, gate) : this.#handlers.get(route);
    const from = exchange.link.peer.id;
    const head = upload ? decodeHead(body) : undefined;
    const { receiving } = this.#quotasFor(route);
    const refusal = handler === undefined
      ? unhandled(route)
      : head === undefined
      ? new MycnetError("invalid_argument", "malformed transfer header")
      : receiving.take(from)
      ? undefined
      : this.#tooMany(receiving.of(from), `from "${from}"`);
    if (handler === undefined || head === undefined || refusal !== undefined) {
      exchange.fail(encodeFailure(failureOf(refusal, "the transfer was refused")));
      return undefined;
    }
    const transfer = new IncomingTransfer({
      log: this.#host.log,
      exchange,
      name: route,
      head,
      now: () => this.#host.now(),
      turn: () => this.#host.barrier(),
      received: (bytes) => void (this.#receivedBytes += bytes),
      done: (it, error) => {
        if (error === undefined) this.#completed++;
        else this.#failed++;
        this.#incoming.delete(it);
        receiving.give(from);
        if (this.#active === 0) this.#drained();
      },
    });
    this.#incoming.add(transfer);
    this.#watch();
    transfer.run(handler);
    return transfer.over ? undefined : transfer;
  }

  /** Returns a handler that waits for a plugin to restart, since the name may be that plugin's. */
  #afterReload(name: string, gate: ReloadGate): BulkHandler {
    return async (transfer) => {
      this.#waiting.add(transfer);
      await gate.opened({ leftMs: this.#config().idleTimeout, signal: transfer.signal });
      this.#waiting.delete(transfer);
      transfer.signal.throwIfAborted();
      if (gate.isMissingPlugin) throw pluginRestarting(`the transfer "${name}"`);
      const handler = this.#handlers.get(name);
      if (handler === undefined) throw unhandled(name);
      await handler(transfer);
    };
  }

  #quotasFor(name: string): TransferQuotas {
    return isRuntimeName(name) ? this.#runtime : this.#application;
  }

  #tooMany(count: number, where: string): MycnetError {
    const { maxTransfers } = this.#config();
    const message = `${count} transfers ${where} are already in flight (bulk.maxTransfers is ` +
      `${maxTransfers}); wait for one to finish`;
    return new MycnetError("overloaded", message);
  }

  /** Runs the progress checks while there are transfers. */
  #watch(): void {
    const periodMs = () => Math.max(1, this.#config().idleTimeout / ticks);
    this.#ticker ??= repeatEvery(this.#host, periodMs, () => {
      if (this.#active === 0) {
        this.#ticker?.[Symbol.dispose]();
        this.#ticker = undefined;
        return;
      }
      for (const transfer of [...this.#outgoing, ...this.#incoming]) transfer.idle(ticks);
    });
  }
}

function unhandled(name: string): MycnetError {
  return new MycnetError("unhandled", `this node has no handler for "${name}" transfers`);
}

function checkName(name: string): void {
  checkWellFormed("name", name);
  const { length } = utf8.encode(name);
  if (length >= 1 && length <= maxNameBytes) return;
  throw new MycnetError(
    "invalid_argument",
    `name: must be 1 to ${maxNameBytes} bytes, got ${length}`,
  );
}
