/** A memory's primary among fake nodes, whose every step a test can hold up or fail. */
import {
  type ChannelStatus,
  memoryChanged,
  MycnetError,
  orAborted,
  type PageChannel,
  type PeerInfo,
  type Replica,
} from "../../core/mod.ts";
import type { ControlRequest } from "../../plugins/memory/replication/control_messages.ts";
import type { ReplicationDependencies } from "../../plugins/memory/replication/dependencies.ts";
import { Leadership, type LeadershipSetup } from "../../plugins/memory/replication/leadership.ts";
import type { MemoryRecord } from "../../plugins/memory/replication/records.ts";
import { fakeHost } from "./kernel.ts";

/** A channel to the replica on one node. Its steps are `fill <node>` and `ack <node>`. */
class FakeChannel implements PageChannel {
  full = false;
  filled = 0;
  /** The pages of each checkpoint. */
  readonly checkpoints: (readonly number[])[] = [];
  readonly #ended = new AbortController();
  readonly signal = this.#ended.signal;

  constructor(readonly node: string, readonly id: string, readonly rig: PrimaryRig) {}

  fill(): Promise<void> {
    return this.rig.step(`fill ${this.node}`, this.signal);
  }

  checkpoint(_number: number, _memory: Uint8Array, pages: readonly number[]): Promise<void> {
    this.checkpoints.push(pages);
    return this.rig.step(`ack ${this.node}`, this.signal);
  }

  status(): ChannelStatus {
    return { lagBytes: 0, filled: this.filled, pageBytes: 0, wireBytes: 0, ways: [] };
  }

  [Symbol.dispose](): void {
    this.#ended.abort(new MycnetError("closed", "the channel has ended"));
  }
}

/** The primary is on the node "p", in the datacenter "east", with the replica id "primary". */
export class PrimaryRig implements Disposable {
  readonly host = fakeHost();
  /** The other nodes. */
  readonly nodes = new Map<string, Partial<PeerInfo>>();
  /** The nodes that the policy does not allow to hold the memory. */
  readonly denied = new Set<string>();
  /** The latest channel to each node. */
  readonly channels: Record<string, FakeChannel> = {};
  /** The steps that have begun: `write`, `lead`, or a request or channel step with its node. */
  readonly steps: string[] = [];
  /** The errors with which steps fail. */
  readonly failures = new Map<string, Error>();
  /** The answers to the next requests of a step. */
  readonly answers: Record<string, unknown[]> = {};
  readonly events: string[] = [];
  readonly depositions: (MemoryRecord | undefined)[] = [];
  readonly records = { recovery: 0, change: this.#change.bind(this) };
  readonly replica = {
    bytes: new Uint8Array(4096),
    idle: false,
    accessed: undefined as (() => void) | undefined,
    lead: () => this.step("lead"),
    checkpointWanted: () => void this.primary.checkpoint([]).catch(() => {}),
  };
  needsRemoteBackup = false;
  /** The record in the store. */
  stored: MemoryRecord | undefined = {
    name: "m",
    kind: "region",
    bytes: 4096,
    version: 1,
    epoch: 1,
    primary: { node: "p", id: "primary" },
  };
  primary!: Leadership;
  readonly #holds = new Map<string, PromiseWithResolvers<void>>();

  constructor() {
    let ids = 0;
    this.host.id = () => `replica${++ids}`;
    this.host.on(memoryChanged, ({ type }) => void this.events.push(type));
  }

  /** Creates the primary, without starting it. */
  create(setup: Partial<LeadershipSetup> = {}): Leadership {
    return this.primary = new Leadership(this.#dependencies(), {
      record: this.stored!,
      replica: this.replica as unknown as Replica,
      checkpoint: 10,
      deposed: (record) => this.depositions.push(record),
      ...setup,
    });
  }

  /** Starts the primary, and runs it until it waits. */
  async begin(setup: Partial<LeadershipSetup> = {}): Promise<Leadership> {
    await this.create(setup).begin();
    await this.host.barrier();
    return this.primary;
  }

  /** Starts the primary with "b" as its recorded backup, whose replica id is "backup". */
  beginBacked(record: Partial<MemoryRecord> = {}): Promise<Leadership> {
    this.nodes.set("b", this.nodes.get("b") ?? {});
    this.stored = { ...this.stored!, backup: { node: "b", id: "backup" }, ...record };
    return this.begin();
  }

  /** Changes the stored record as the backup's takeover does. */
  takeOver(): void {
    this.stored = { ...this.stored!, epoch: 2, primary: { node: "b", id: "backup" } };
  }

  /** Holds up a step. The returned function lets it end, and runs the primary until it waits. */
  hold(step: string): () => Promise<void> {
    const hold = Promise.withResolvers<void>();
    this.#holds.set(step, hold);
    return () => {
      if (this.#holds.get(step) === hold) this.#holds.delete(step);
      hold.resolve();
      return this.host.barrier();
    };
  }

  /** Ends the channel to a node, and runs the primary until it waits. */
  cut(node: string): Promise<void> {
    this.channels[node][Symbol.dispose]();
    return this.host.barrier();
  }

  /** Returns how often a step has begun. */
  count(step: string): number {
    return this.steps.filter((it) => it === step).length;
  }

  /** Returns "pending", "done" or the error code of a promise, once the primary waits. */
  async stateOf(promise: Promise<unknown>): Promise<string> {
    let state = "pending";
    promise.then(() => state = "done", (error) => state = error.code);
    await this.host.barrier();
    return state;
  }

  async step(name: string, signal = new AbortController().signal): Promise<void> {
    this.steps.push(name);
    await orAborted(this.#holds.get(name)?.promise ?? Promise.resolve(), signal);
    if (this.failures.has(name)) throw this.failures.get(name);
  }

  [Symbol.dispose](): void {
    this.primary.end(new MycnetError("closed", "the test has ended"));
  }

  async #change(
    _known: MemoryRecord,
    change: (record: MemoryRecord) => MemoryRecord | undefined,
    signal: AbortSignal,
  ): Promise<MemoryRecord | undefined> {
    await this.step("write", signal);
    const next = this.stored && change(this.stored);
    if (next === undefined) return this.stored;
    return this.stored = { ...next, version: Math.max(next.version, this.records.recovery) + 1 };
  }

  #dependencies(): ReplicationDependencies {
    const describe = (id: string) => ({ id, type: "sclerotia", ...this.nodes.get(id) });
    return {
      host: this.host,
      self: { id: "p", datacenter: "east", machine: "home", rack: "top" },
      peers: {
        ids: () => [...this.nodes.keys()],
        get: (id: string) => this.nodes.has(id) ? describe(id) : undefined,
        connect: (id: string) => Promise.resolve({ peer: describe(id) }),
      },
      policy: { refusal: ({ id }: PeerInfo) => this.denied.has(id) ? "not allowed" : undefined },
      exchange: {
        connect: async (node: string, channelId: string) => {
          await this.step(`connect ${node}`);
          return this.channels[node] = new FakeChannel(node, channelId.split(".")[0], this);
        },
      },
      records: this.records,
      ask: async (node: string, request: ControlRequest, signal: AbortSignal) => {
        const step = `${request.do} ${node}`;
        await this.step(step, signal);
        return this.answers[step]?.shift() ?? (request.do === "offer" ? acceptance : undefined);
      },
      needsRemoteBackup: () => this.needsRemoteBackup,
    } as unknown as ReplicationDependencies;
  }
}

/** What a node answers by default when it is offered a copy. */
const acceptance = { hasStore: true };

/** Declares a test that gets a fresh rig. */
export function primaryTest(name: string, run: (rig: PrimaryRig) => Promise<void>): void {
  Deno.test(name, async () => {
    using rig = new PrimaryRig();
    await run(rig);
  });
}
