/** Loops that an application runs for as long as its node: watches and subscriptions. */
import type { Node } from "../../../mod.ts";
import type { Life } from "./life.ts";

/** Waits on the clock of the calling node. */
export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** Runs a loop that must last while its node serves. After a fault, it starts again. */
export async function keepRunning(
  life: Life,
  node: Node,
  name: string,
  loop: () => Promise<void>,
): Promise<void> {
  while (life.cluster.isServing(node)) {
    const error = await loop().catch((it) => it);
    if (!life.cluster.isServing(node)) return;
    const failure = { beganMs: life.sim.now, machines: [life.cluster.machineOf(node)] };
    life.health.explainFailure(`${name} has ended on ${node.id}`, failure, error);
    await sleep(1000);
  }
}

/** A watch that every node keeps open. */
export class Watch {
  readonly #views = new WeakMap<Node, readonly string[]>();

  /** @param open yields all ids that the watch shows, after each change. */
  constructor(
    readonly life: Life,
    readonly name: string,
    readonly open: (node: Node) => AsyncIterable<readonly string[]>,
  ) {}

  start(node: Node): void {
    void keepRunning(this.life, node, this.name, async () => {
      this.#views.delete(node);
      for await (const view of this.open(node)) this.#views.set(node, view);
    });
  }

  /** Names the nodes whose watch shows something else. */
  compare(expected: readonly string[]): string[] {
    const wanted = expected.toSorted().join();
    return this.life.cluster.serving.flatMap(({ name, value }) => {
      const shown = (this.#views.get(value) ?? []).toSorted().join();
      return shown === wanted ? [] : [`${this.name} on ${name} shows [${shown}], not [${wanted}]`];
    });
  }
}
