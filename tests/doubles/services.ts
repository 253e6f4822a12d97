/** Test fixtures: nodes with the real service layer over fake peers. */
import { defaultBreakerConfig, RoundRobin } from "@mycnet/protocols/balancing";
import {
  type MessageFields,
  messageTypes,
  noFields,
  type ResetCode,
} from "@mycnet/protocols/frame";
import { shareOf } from "@mycnet/protocols/health";
import type { NodeDescription, NodeType } from "@mycnet/protocols/identity";
import { Removals } from "@mycnet/protocols/removals";
import { defaultSporeTableConfig, type SporeTableConfig } from "@mycnet/protocols/spore";
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { z } from "zod";
import type { Identity } from "../../core/contracts/identity.ts";
import {
  type Exchange,
  type ExchangeHandlers,
  type HealthStatistics,
  type IncomingExchange,
  type IncomingHandlers,
  linkDown,
  type LinkInfo,
  linkUp,
  type MessageHandler,
  type NodeState,
  peerDown,
  type PeerHint,
  type PeerInfo,
  type PeerLink,
  type Peers,
} from "../../core/contracts/peers.ts";
import type { Balancer, Candidate } from "../../core/contracts/services.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { FakeHost, fakeTopics } from "./kernel.ts";
import type { Host } from "../../core/kernel/host.ts";
import type { LiveEntry, LiveList } from "../../core/kernel/plugin.ts";
import { perSubjectState } from "../../plugins/shared/calls/balancing.ts";
import type { Tracing } from "../../plugins/shared/calls/tracing.ts";
import { DirectoryExchange } from "../../plugins/communication/services/directory/directory_exchange.ts";
import { LinkExchange } from "../../plugins/spores/latent.ts";
import { NodeSpores } from "../../plugins/spores/spores.ts";
import { NodePolicy } from "../../plugins/cluster/identity/policy.ts";
import { CallError, defineService } from "../../service.ts";
import { ServiceNode } from "../../plugins/communication/services/service_node.ts";
import type { LayerSettings } from "../../plugins/communication/services/config.ts";

/** The settings of a test node. */
const testSettings: LayerSettings = {
  slowStartMs: 0,
  maxConcurrentCalls: 1000,
  maxEndlessStreams: 1000,
  rates: new Map(),
  maxDepth: 8,
  balancer: "round_robin",
  weights: {},
  routes: {},
  subset: 48,
  hotSpotAbove: 1000,
  breaker: defaultBreakerConfig,
  check: { intervalMs: 1000, timeoutMs: 500, failureThreshold: 3 },
  drainTimeoutMs: 5000,
  results: { maxEntries: 1000, maxBytes: 1_000_000, maxAgeMs: 600_000 },
};

const sporeSettings = { ...defaultSporeTableConfig, interval: 10_000, fanout: 3 };

/** A list that a test changes. */
class FakeList<T> implements LiveList<T> {
  #entries: readonly LiveEntry<T>[] = [];

  get size(): number {
    return this.#entries.length;
  }

  entries(): readonly LiveEntry<T>[] {
    return this.#entries;
  }

  set(...entries: LiveEntry<T>[]): void {
    this.#entries = entries;
  }

  *[Symbol.iterator](): Iterator<T> {
    for (const { value } of this.#entries) yield value;
  }

  each(): AsyncDisposable {
    throw new Error("not needed");
  }
}

/** A node of the fake network. */
export interface FakeNode {
  readonly id: string;
  readonly host: Host;
  readonly peers: FakePeers;
  readonly policy: NodePolicy;
  readonly balancers: FakeList<Balancer>;
  readonly layer: ServiceNode;
  readonly spores: NodeSpores;
  readonly latent: LinkExchange;
}

/** How a fake node signs and verifies records. By default, all are accepted unauthenticated. */
export type FakeTrust = (
  self: NodeDescription,
) => Pick<Identity, "sign" | "verify"> & Partial<Pick<Identity, "onCredentials">>;

const fiat: FakeTrust = () => ({
  sign: () => ({ signature: new Uint8Array(0), chain: [] }),
  verify: () => ({ ok: true, principal: undefined }),
});

/** Nodes joined by fake links, under one virtual clock. */
export class FakeNetwork implements AsyncDisposable {
  readonly clock: FakeHost;
  readonly nodes = new Map<string, FakeNode>();
  #links = 0;
  #generation = 1000;

  constructor(seed = 1) {
    this.clock = new FakeHost(seed);
  }

  /** Adds a node without links. */
  add(
    id: string,
    options: {
      type?: NodeType;
      settings?: Partial<LayerSettings & SporeTableConfig & { interval: number }>;
      trust?: FakeTrust;
      addresses?: string[];
      tracing?: Tracing;
      /** Default: none. */
      datacenter?: string;
      /** Default: none. */
      rack?: string;
      /** The CPU utilization of its process, from 0 to 1. Default 0. */
      busy?: () => number;
      /** The membership state of other nodes. Default: unknown. */
      stateOf?: (id: string) => NodeState | undefined;
    } = {},
  ): FakeNode {
    const { busy = () => 0 } = options;
    let usedMs = 0;
    let askedMs = this.clock.now();
    const processorTime = () => {
      usedMs += (this.clock.now() - askedMs) * busy();
      askedMs = this.clock.now();
      return usedMs;
    };
    const host = { ...this.clock, ...fakeTopics(), processorTime };
    const generation = this.#generation++;
    const self: NodeDescription = {
      cluster: "test",
      type: options.type ?? "sclerotia",
      id,
      generation,
      version: "0.0.0",
      ...(options.datacenter !== undefined && { datacenter: options.datacenter }),
      ...(options.rack !== undefined && { rack: options.rack }),
    };
    const peers = new FakePeers(
      (from, to) => this.nodes.has(to) ? this.link(from, to) : undefined,
      host,
      self,
    );
    const balancers = new FakeList<Balancer>();
    balancers.set({ plugin: "round_robin", value: inTurn() });
    const identity: Identity = {
      self,
      credentials: undefined,
      onCredentials: () => ({ [Symbol.dispose]: () => {} }),
      surpass: () => false,
      removals: new Removals(),
      ...(options.trust ?? fiat)(self),
    };
    const settings = { ...testSettings, ...sporeSettings, ...options.settings };
    const { tracing, stateOf } = options;
    const policy = new NodePolicy(host);
    const config = () => settings;
    const spores = new NodeSpores({ host, identity, policy, config, sequences: new Map() });
    const deps = { host, peers, identity, policy, balancers, spores, tracing, stateOf };
    const own = { id, self: id, type: self.type };
    const latent = new LinkExchange({ ...deps, ...own, config, isAlive: () => false });
    const exchange = new DirectoryExchange(host, latent, [latent]);
    const layer = new ServiceNode({ ...deps, exchange, settings: config });
    layer.setAddresses(options.addresses ?? [`memory://${id}`]);
    const node = { id, host, peers, policy, balancers, layer, spores, latent };
    this.nodes.set(id, node);
    return node;
  }

  /** Links two nodes, if they are not yet. */
  link(a: string, b: string): FakeLink {
    const near = this.#node(a);
    const far = this.#node(b);
    const known = near.peers.link(b);
    if (known !== undefined) return known;
    const id = `link-${this.#links++}`;
    const there = new FakeLink(near.peers, far.peers.self, `${id}-${a}`);
    const back = new FakeLink(far.peers, near.peers.self, `${id}-${b}`);
    there.other = back;
    back.other = there;
    near.peers.up(there);
    far.peers.up(back);
    return there;
  }

  /** Delivers everything that is in flight. */
  settle(): Promise<void> {
    return this.clock.barrier();
  }

  /** Removes a node without a goodbye. */
  async crash(id: string): Promise<void> {
    const node = this.#node(id);
    this.nodes.delete(id);
    for (const link of node.peers.links()) link.cut();
    await this.#stop(node);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.nodes.values()].map((node) => this.#stop(node)));
  }

  async #stop(node: FakeNode): Promise<void> {
    let stopped = false;
    const stopping = node.layer[Symbol.asyncDispose]().then(() => stopped = true);
    await this.clock.until(() => stopped, 60_000, 100);
    await stopping;
    node.latent[Symbol.dispose]();
    node.spores[Symbol.dispose]();
  }

  #node(id: string): FakeNode {
    const node = this.nodes.get(id);
    if (node === undefined) throw new Error(`no node ${id}`);
    return node;
  }
}

/** A round-robin balancer, so that tests can count exact shares. */
function inTurn(): Balancer {
  const turns = perSubjectState(
    100,
    () => new RoundRobin<Candidate>(({ health }) => shareOf(health)),
  );
  return { id: "round_robin", select: (nodes, { subject }) => turns(subject).next(nodes) };
}

// A test service, scriptable servers, and a caller linked to them.

export const work = defineService("work", {
  version: 1,
  methods: {
    safe: { input: z.string(), output: z.string(), idempotent: true },
    once: { input: z.string(), output: z.string() },
    items: { input: z.number(), stream: z.number(), idempotent: true },
    load: { input: z.string(), upload: z.number(), output: z.number(), idempotent: true },
  },
});

/** Serves `work` with the test's behaviour, and records the inputs that it ran. */
export function server(node: FakeNode, behave: (input: string) => unknown = (it) => it) {
  const ran: string[] = [];
  const run = async (input: string) => {
    ran.push(input);
    return await behave(input) as string;
  };
  const serving = node.layer.serve(work, {
    safe: run,
    once: run,
    async *items(upTo) {
      ran.push("items");
      for (let i = 1; i <= upTo; i++) yield i;
    },
    async load(_, { upload }) {
      ran.push("load");
      let sum = 0;
      for await (const it of upload) sum += it;
      return sum;
    },
  });
  return { ran, serving };
}

/** A caller `c` linked to servers s1 to sN. */
export function cluster(servers: number, seed?: number) {
  const network = new FakeNetwork(seed);
  const caller = network.add("c");
  const nodes = Array.from({ length: servers }, (_, i) => network.add(`s${i + 1}`));
  for (const node of nodes) network.link("c", node.id);
  return { network, caller, nodes, client: caller.layer.client(work) };
}

export const never = new Promise<never>(() => {});

export async function failureOf(promise: Promise<unknown>): Promise<CallError> {
  const error = await promise.then(() => assert.fail("it succeeded"), (it) => it);
  assert.ok(error instanceof CallError, String(error));
  return error;
}

// Directory fixtures: services, fake signatures, and chains of nodes.

export const directoryType = messageTypes["service.directory"];

export function service(name: string, version = 1) {
  return defineService(name, {
    version,
    methods: {
      get: { input: z.object({ key: z.string() }), output: z.number(), idempotent: true },
    },
  });
}

export function serve(node: FakeNode, name: string, version = 1): AsyncDisposable {
  return node.layer.serve(service(name, version), { get: () => 1 });
}

/** Returns the nodes of each service, as one node sees them. */
export function view(node: FakeNode): Record<string, string[]> {
  return Object.fromEntries(
    node.layer.list().map(({ service, nodes }) => [service.name, [...nodes]]),
  );
}

/** Fake signatures that are tied to the signer's id. */
export const signed: FakeTrust = (self) => {
  const seal = (id: string, bytes: Uint8Array) =>
    new Uint8Array(createHash("sha256").update(`${id}:`).update(bytes).digest());
  return {
    sign: (bytes) => ({
      signature: seal(self.id, bytes),
      chain: [new TextEncoder().encode(`${self.cluster}/${self.id}/${self.type}`)],
    }),
    verify: (bytes, { signature, chain }) => {
      const [cluster, id, type] = new TextDecoder().decode(chain[0]).split("/");
      const good = seal(id, bytes).every((byte, i) => byte === signature[i]);
      return good
        ? { ok: true, principal: { cluster, id, type: type as NodeType } }
        : { ok: false, reason: "the signature does not fit" };
    },
  };
};

export function chainOf(network: FakeNetwork, ids: string[], trust?: FakeTrust): FakeNode[] {
  const nodes = ids.map((id) => network.add(id, { trust }));
  for (let i = 1; i < ids.length; i++) network.link(ids[i - 1], ids[i]);
  return nodes;
}

// Fake links. Like real ones, they keep order, use credit, and pass bytes that are valid only
// during the callback. They can be cut or silenced.

/** Credit of one direction of an exchange in bytes. */
export const windowBytes = 4096;

type Closed = Parameters<ExchangeHandlers["closed"]>[0];

/** One end of an exchange. */
class FakeExchange implements IncomingExchange {
  readonly link: FakeLink;
  other!: FakeExchange;
  handlers: ExchangeHandlers | IncomingHandlers | undefined;
  over = false;
  credit = windowBytes;
  /** True once the request has arrived. */
  arrived = false;
  blocked = false;

  constructor(link: FakeLink) {
    this.link = link;
  }

  item(body: Uint8Array): boolean {
    if (this.over) return false;
    this.credit -= body.length;
    this.#tell((it, bytes) => it.item(bytes), body);
    this.blocked = this.credit <= 0;
    return !this.blocked;
  }

  end(): void {
    this.#tell((it) => it.end());
  }

  widen(): void {}

  accept(): void {
    this.#tell((it) => (it as ExchangeHandlers).accepted?.());
  }

  grant(bytes: number): void {
    if (this.over) return;
    this.link.carry(() => {
      const { other } = this;
      other.credit += bytes;
      if (other.over || !other.blocked || other.credit <= 0) return;
      other.blocked = false;
      other.handlers?.writable();
    });
  }

  reset(code: ResetCode, message = ""): void {
    if (this.over) return;
    this.#tell((it) => it.closed({ code, message, sent: true }), undefined, true);
  }

  respond(body: Uint8Array, fields: MessageFields = noFields): boolean {
    if (this.over) return true;
    this.#tell((it, bytes) => (it as ExchangeHandlers).response(fields, bytes), body, true);
    return true;
  }

  fail(body: Uint8Array, fields: MessageFields = noFields): void {
    if (this.over) return;
    this.#tell((it, bytes) => (it as ExchangeHandlers).failure(fields, bytes), body, true);
  }

  lose(reason: Closed): void {
    if (this.over) return;
    this.over = true;
    this.link.exchanges.delete(this);
    this.handlers?.closed(reason);
  }

  #tell(
    tell: (handlers: ExchangeHandlers | IncomingHandlers, bytes: Uint8Array) => void,
    body: Uint8Array = new Uint8Array(0),
    last = false,
  ): void {
    if (this.over) return;
    if (last) {
      this.over = true;
      this.link.exchanges.delete(this);
    }
    const bytes = body.slice();
    this.link.carry(() => {
      const { other } = this;
      if (other.over) return;
      if (last) {
        other.over = true;
        other.link.exchanges.delete(other);
      }
      if (other.handlers !== undefined) tell(other.handlers, bytes);
      bytes.fill(0xdd);
    });
  }
}

/** The number of deliveries per microtask. */
const atOnce = 64;

/** One end of a link between two fake nodes. */
class FakeLink implements PeerLink {
  readonly id: string;
  readonly peer: NodeDescription;
  readonly owner: FakePeers;
  other!: FakeLink;
  usable = true;
  /** Set while the link is full. */
  noRoom: PromiseWithResolvers<void> | undefined;
  health: LinkInfo["health"] = "healthy";
  roundTripMs: number | undefined = 1;
  readonly exchanges = new Set<FakeExchange>();
  /** If true, nothing sent from this end arrives. */
  silent = false;
  /** Exchanges opened from this end. */
  opened = 0;
  /** Messages sent from this end. */
  sent = 0;
  #carried: (() => void)[] = [];

  constructor(owner: FakePeers, peer: NodeDescription, id: string) {
    this.owner = owner;
    this.peer = peer;
    this.id = id;
  }

  get tags(): Readonly<Record<string, string>> {
    return this.peer.metadata ?? {};
  }

  get info(): LinkInfo {
    const { id, health, roundTripMs } = this;
    return { id, health, roundTripMs, state: this.usable ? "up" : "closed" } as LinkInfo;
  }

  send(type: number, fields: MessageFields, body: Uint8Array): boolean {
    if (!this.usable) throw new MycnetError("unavailable", "the link is closed");
    this.sent++;
    const bytes = body.slice();
    this.carry(() => {
      this.other.owner.handlers.get(type)?.message?.(this.other, fields, bytes, type);
      bytes.fill(0xdd);
    });
    return true;
  }

  open(
    type: number,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
    handlers: ExchangeHandlers,
  ): Exchange {
    if (!this.usable) throw new MycnetError("unavailable", "the link is closed");
    this.opened++;
    const near = new FakeExchange(this);
    const far = new FakeExchange(this.other);
    near.other = far;
    far.other = near;
    near.handlers = handlers;
    this.exchanges.add(near);
    const bytes = body.slice();
    this.carry(() => {
      if (near.over) return;
      near.arrived = true;
      this.other.exchanges.add(far);
      const handler = this.other.owner.handlers.get(type);
      if (handler?.request === undefined) far.reset("unhandled");
      else far.handlers = handler.request(far, fields, bytes, upload);
      bytes.fill(0xdd);
    });
    return near;
  }

  get crowded(): boolean {
    return false;
  }

  get full(): boolean {
    return this.noRoom !== undefined;
  }

  writable(): Promise<void> {
    if (this.noRoom !== undefined) return this.noRoom.promise;
    return this.usable ? Promise.resolve() : Promise.reject(new MycnetError("unavailable", "gone"));
  }

  ack(): void {}

  drain(): Promise<void> {
    this.cut();
    return Promise.resolve();
  }

  /**
   * Delivers in order, in a later microtask and in chunks like a real read, unless this end is
   * silent by then.
   */
  carry(run: () => void): void {
    if (this.#carried.push(run) > 1) return;
    const read = () => {
      const chunk = this.#carried.splice(0, atOnce);
      if (this.#carried.length > 0) queueMicrotask(read);
      for (const run of chunk) if (!this.silent && this.usable) run();
    };
    queueMicrotask(read);
  }

  /** Marks the link as unresponsive, and notifies its open exchanges. */
  fallSilent(): void {
    this.usable = false;
    for (const { handlers } of this.exchanges) (handlers as ExchangeHandlers).silent?.();
  }

  /** The link breaks at both ends at once. Without `sent`, exchanges that have not arrived are told that nothing was sent. */
  cut(sent = true, left = false): void {
    for (const end of [this, this.other]) {
      if (!end.usable) continue;
      end.usable = false;
      end.owner.lost(end, left && end.peer.id === this.owner.self.id);
      for (const exchange of [...end.exchanges]) {
        const message = "the link was lost";
        exchange.lose({ code: "link_lost", message, sent: sent || exchange.arrived });
      }
    }
  }
}

/** Links two nodes by their ids; undefined when there is no such node. */
type FakeDial = (from: string, to: string) => FakeLink | undefined;

/** The peers of a fake node. */
class FakePeers implements Peers {
  readonly self: NodeDescription;
  readonly handlers = new Map<number, MessageHandler>();
  readonly hints: PeerHint[] = [];
  readonly #dial: FakeDial;
  readonly #host: Host;
  readonly #links = new Map<string, FakeLink>();
  readonly #lost = new Map<string, PeerInfo>();
  readonly #own: FakeLink;
  /** Ids of nodes that answer no dial. */
  readonly unreachable = new Set<string>();
  /** Dials so far. */
  dials = 0;
  /** Overrides of the nodes' health statistics, by id. */
  readonly ill: Record<string, Partial<HealthStatistics>> = {};

  constructor(dial: FakeDial, host: Host, self: NodeDescription) {
    this.#dial = dial;
    this.#host = host;
    this.self = self;
    this.#own = new FakeLink(this, self, "self");
    this.#own.other = this.#own;
  }

  addresses: readonly string[] = [];

  literalAddress(bound: string): Promise<string> {
    return Promise.resolve(bound);
  }

  list(): readonly PeerInfo[] {
    return [];
  }

  ids(): readonly string[] {
    return [...this.#links.keys()];
  }

  get(id: string): PeerInfo | undefined {
    return this.#lost.get(id);
  }

  healthStatistics(id: string): HealthStatistics {
    return { health: "healthy", quality: 1, latencyMs: 1, loss: 0, bandwidth: 0, ...this.ill[id] };
  }

  hasLeft(): boolean {
    return false;
  }

  link(id: string): FakeLink | undefined {
    return id === this.self.id ? this.#own : this.#links.get(id);
  }

  links(): readonly FakeLink[] {
    return [...this.#links.values()];
  }

  async connect(target: string): Promise<PeerLink> {
    this.dials++;
    await Promise.resolve();
    const known = this.#links.get(target);
    if (known !== undefined) return known;
    const link = this.unreachable.has(target) ? undefined : this.#dial(this.self.id, target);
    if (link === undefined) throw new MycnetError("unreachable", `${target} does not answer`);
    return link;
  }

  dialPrivate(id: string): Promise<never> {
    return Promise.reject(new MycnetError("unreachable", `${id} has no address`));
  }

  learn(hint: PeerHint): Disposable {
    this.hints.push(hint);
    return { [Symbol.dispose]: () => void this.hints.splice(this.hints.indexOf(hint), 1) };
  }

  handle(type: number, handler: MessageHandler): Disposable {
    if (this.handlers.has(type)) throw new MycnetError("duplicate_handler", `type ${type}`);
    this.handlers.set(type, handler);
    return { [Symbol.dispose]: () => void this.handlers.delete(type) };
  }

  acks(): Disposable {
    return { [Symbol.dispose]() {} };
  }

  disconnect(id: string): Promise<void> {
    this.#links.get(id)?.cut();
    return Promise.resolve();
  }

  /** Changes the reported info of a node that has no link. */
  gone(id: string, about: Partial<PeerInfo>): void {
    this.#lost.set(id, { ...this.#lost.get(id)!, ...about });
  }

  up(link: FakeLink): void {
    this.#links.set(link.peer.id, link);
    this.#lost.delete(link.peer.id);
    this.#host.emit(linkUp, link);
  }

  lost(link: FakeLink, left: boolean): void {
    this.#links.delete(link.peer.id);
    this.#lost.set(link.peer.id, {
      ...link.peer,
      state: left ? "left" : "dead",
      health: "unhealthy",
      addresses: [`memory://${link.peer.id}`],
      links: [],
      lastSeen: 0,
    });
    this.#host.emit(linkDown, { link, reason: "lost" });
    this.#host.emit(peerDown, { peer: link.peer, reason: "lost", left });
  }
}
