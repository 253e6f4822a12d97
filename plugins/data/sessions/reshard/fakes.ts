/** Test doubles for resharding: routes, layouts, and shards whose answers a test can replace. */
import { type Host, orAborted } from "../../../../core/mod.ts";
import type {
  LayoutChanges,
  LayoutRoutes,
  Layouts,
  ReshardPlan,
  ShardLayout,
} from "../../../shared/shards/layout.ts";
import type { ShardsOptions } from "../../shards/requests/type_shards.ts";
import type { Generations } from "./copy.ts";
import type { FrozenShard, ReshardShards } from "./requests.ts";

/** How the shards of one generation answer, by request. */
export type Answers = Record<string, (shard: number, input: never) => unknown>;

/** A frozen shard that passes nothing on. */
export const frozen: FrozenShard = { inheritance: {}, receipts: [], keepsHistory: false };

/** One node's view of a log. */
export class FakeRoutes {
  shards: number | undefined = 2;
  layout: ShardLayout | undefined;
  plan: ReshardPlan | undefined;
  copies: string[] = ["a", "b"];
  isOver = false;
  readonly listeners: Set<() => void> = new Set();
  readonly copiesOf = (): string[] => this.copies;
  readonly hasEnded = (): boolean => this.isOver;
  readonly describe = (): string => `${this.copies.length} in sync`;

  onChange(listener: () => void): Disposable {
    this.listeners.add(listener);
    return { [Symbol.dispose]: () => void this.listeners.delete(listener) };
  }

  change(fields: Partial<FakeRoutes>): void {
    Object.assign(this, fields);
    for (const listener of this.listeners) listener();
  }
}

/** The type "things" with two shards, each of which has one session. */
export class FakeCluster {
  readonly routes: FakeRoutes = new FakeRoutes();
  readonly planned: FakeRoutes = new FakeRoutes();
  /** The coordination store's record. */
  stored: Layouts = {};
  /** False while changes of `stored` do not reach `routes`. */
  isInformed = true;
  readonly old: Answers = {
    hasEngine: () => false,
    total: () => 1,
    checkReshardable: () => ({ keepsHistory: false, receiptBytes: 0 }),
    closeForPlan: () => {},
    drain: () => ({}),
    freeze: () => frozen,
    readRows: (shard) => ({ rows: [[`"key ${shard}"`, new Uint8Array(), 0]] }),
    lineageInPlan: () => 1,
    isRebuilt: () => true,
  };
  readonly next: Answers = {
    lineageInPlan: () => 2,
    inherit: () => {},
    loadRows: () => {},
    isRebuilt: () => true,
  };
  /** The requests so far, as in "old drain". */
  readonly asked: string[] = [];

  readonly layouts: LayoutChanges = {
    read: () => Promise.resolve(this.stored),
    propose: (_, wanted) => {
      if (this.stored.plan !== undefined) return Promise.reject(new Error("it has a plan"));
      const plan = { ...wanted, generation: 7 };
      this.store({ plan });
      return Promise.resolve(plan);
    },
    settle: (_, generation, outcome) => {
      const { plan, layout } = this.stored;
      if (plan?.generation === generation) {
        this.store({ layout: outcome === "switch" ? plan : layout });
      }
      return Promise.resolve(this.stored.layout?.generation === generation);
    },
    follow: () => this.planned as unknown as LayoutRoutes,
  };

  store({ plan, layout }: Layouts): void {
    this.stored = { plan, layout };
    if (this.isInformed) this.routes.change(this.stored);
  }

  /** Returns the shards that serve according to `routes`, or those of the plan. */
  open({ planned, signal = new AbortController().signal }: ShardsOptions = {}): ReshardShards {
    const generation = planned === undefined && this.routes.layout === undefined ? "old" : "next";
    const all = generation === "old" ? [0, 1] : [0, 1, 2];
    const ask = async (shard: number, request: string, input: unknown) => {
      signal.throwIfAborted();
      this.asked.push(`${generation} ${request}`);
      return await orAborted(Promise.try(this[generation][request], shard, input as never), signal);
    };
    const shards = {
      type: "things",
      count: all.length,
      isPartitioned: false,
      all,
      ask,
      read: ask,
      askAll: (request: string, input: unknown) =>
        Promise.all(all.map((shard) => ask(shard, request, input))),
      shardOf: (key: string) => key.length % all.length,
      inspect: () => Promise.resolve({}),
    };
    return shards as unknown as ReshardShards;
  }

  generations(host: Host): Generations {
    const next = this.open({ planned: this.planned as unknown as LayoutRoutes });
    return { host, plan: 7, old: this.open(), next, signal: new AbortController().signal };
  }
}
