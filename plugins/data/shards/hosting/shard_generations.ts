/** The open shards of one type. While it is resharded, they are of two generations. */
import { layoutId, type OpenState, type ShardLayout } from "../../../shared/shards/layout.ts";
import { generationName } from "../../../shared/shards/log_generation.ts";
import type { CopySource } from "../store/mod.ts";
import { HostedShard, type ShardDependencies } from "./hosted_shard.ts";

/** The shards of one generation, and the name under which their rows are stored. */
interface Generation {
  readonly name: string;
  readonly shards: (HostedShard | undefined)[];
}

const noShards: readonly undefined[] = [];

/** Opens and closes the shards of a type for its log. */
export class ShardGenerations {
  readonly #dependencies: ShardDependencies;
  readonly #copies: CopySource;
  /** By `layoutId`. */
  readonly #generations = new Map<number, Generation>();

  constructor(dependencies: ShardDependencies, copies: CopySource) {
    this.#dependencies = dependencies;
    this.#copies = copies;
  }

  /** The shards of all generations. */
  get all(): HostedShard[] {
    const shards = [...this.#generations.values()].flatMap((it) => it.shards);
    return shards.filter((it) => it !== undefined);
  }

  /** Returns the shards of a layout, by their numbers. @param layout a `layoutId`. */
  of(layout: number): readonly (HostedShard | undefined)[] {
    return this.#generations.get(layout)?.shards ?? noShards;
  }

  readonly open: OpenState = async (number, generation, layout) => {
    const name = generationName(this.#dependencies.code.type.name, generation);
    const { shards } = this.#generations.getOrInsert(layoutId(layout), { name, shards: [] });
    const copy = await this.#copies.open(name, number);
    const shard = new HostedShard(this.#dependencies, copy, layout);
    shards[number] = shard;
    return shard;
  };

  /** See `ReshardableLog.retire`. */
  readonly retire = async (layout: ShardLayout | undefined): Promise<void> => {
    const generation = this.#generations.get(layoutId(layout));
    if (generation === undefined) return;
    this.#generations.delete(layoutId(layout));
    for (const shard of generation.shards) shard?.copy[Symbol.dispose]();
    await this.#copies.release(generation.name);
  };

  /** Stops the primaries of the generations that a layout has replaced. */
  stopBefore(layout: number): void {
    for (const [id, { shards }] of this.#generations) {
      if (id >= layout) continue;
      for (const shard of shards) void shard?.quiesce();
    }
  }

  /** Closes all copies. Call it once the log has closed. */
  close(): void {
    for (const shard of this.all) shard.copy[Symbol.dispose]();
    this.#generations.clear();
  }
}
