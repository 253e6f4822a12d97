/** The effects of jobs, steps and cron runs outside the cluster. */
import type { Node } from "../../../mod.ts";
import type { Life } from "./life.ts";
import { sleep } from "./watch.ts";

export class Effects {
  readonly #done = new Set<string>();
  readonly #tried = new Set<string>();

  constructor(readonly life: Life) {}

  get done(): string[] {
    return [...this.#done];
  }

  /** Like {@linkcode perform}, but some first attempts fail. */
  async performUnreliably(node: Node, id: string): Promise<void> {
    const isFirst = !this.#tried.has(id);
    this.#tried.add(id);
    if (isFirst && this.life.sim.random.chance(0.2)) throw new Error(`${id} needs a retry`);
    await this.perform(node, id);
  }

  /** Has an effect, which takes a moment. Only a fault may make it happen twice. */
  async perform(node: Node, id: string): Promise<void> {
    this.life.startsWork(node, id);
    await sleep(300);
    if (this.#done.has(id)) this.life.failUnlessDisturbed(`${id} has run again on ${node.id}`);
    this.#done.add(id);
  }
}

/** Names those of the states that still have jobs or runs. */
export function unfinished<T>(counts: T, states: readonly (keyof T & string)[]): string[] {
  return states.filter((it) => counts[it] !== 0).map((it) => `${counts[it]} are ${it}`);
}
