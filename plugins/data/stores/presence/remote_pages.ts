/** Shows the pages of other nodes while those are running. Hiding a page changes no spore. */
import type { Spore } from "@mycnet/protocols/spore";
import { type Host, type NodeState, sporeChanged, type Spores } from "../../../../core/mod.ts";
import { isPresencePage } from "../../../shared/stores/latent_tables.ts";
import { decodePage, heartbeatMs, type Row } from "./page.ts";
import type { Roster } from "./roster.ts";

/** The time between two checks of the nodes, in ms. */
const checkMs = 500;
/** After this silence, a node that membership does not know counts as failed, in ms. */
const silenceMs = 4 * heartbeatMs;

interface Page {
  spore: Spore;
  shown: readonly Row[];
}

interface Origin {
  readonly pages: Map<string, Page>;
  /** Pages of earlier generations are hidden. Infinity while the node is gone. */
  generation: number;
}

interface RemotePagesDependencies {
  readonly host: Host;
  readonly spores: () => Spores;
  readonly self: string;
  readonly roster: Roster;
  /** Returns undefined if either node takes no part in membership. */
  stateOf(node: string): NodeState | undefined;
}

/** Keeps the roster in step with the spore table and with membership. */
export class RemotePages implements Disposable {
  readonly #dependencies: RemotePagesDependencies;
  readonly #origins = new Map<string, Origin>();
  readonly #stop = new DisposableStack();
  #checked: Spores | undefined;

  constructor(dependencies: RemotePagesDependencies) {
    const { host, spores } = this.#dependencies = dependencies;
    for (const { spore } of spores().table.tier("latent").values()) this.#changed(spore, false);
    this.#stop.use(host.on(sporeChanged, ({ held, gone }) => this.#changed(held.spore, gone)));
    this.#stop.use(host.every(checkMs, () => this.#checkOrigins()));
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
  }

  #changed(spore: Spore, gone: boolean): void {
    if (!isPresencePage(spore) || spore.origin === this.#dependencies.self) return;
    const { pages, generation } = this.#origins.getOrInsertComputed(
      spore.origin,
      (node) => ({ pages: new Map(), generation: this.#runningGeneration(node) }),
    );
    const page = pages.getOrInsert(spore.key, { spore, shown: [] });
    page.spore = spore;
    this.#show(page, gone ? Infinity : generation);
    if (gone) pages.delete(spore.key);
    if (pages.size === 0) this.#origins.delete(spore.origin);
  }

  #checkOrigins(): void {
    const spores = this.#dependencies.spores();
    if (spores.closed.aborted || spores.catchingUp() !== undefined) return;
    if (spores !== this.#checked) this.#forgetMissingPages(spores);
    for (const [node, origin] of this.#origins) {
      const generation = this.#runningGeneration(node);
      if (generation === origin.generation) continue;
      origin.generation = generation;
      for (const page of origin.pages.values()) this.#show(page, generation);
    }
  }

  /** A table that replaces another never reports the end of the pages that it lacks. */
  #forgetMissingPages(spores: Spores): void {
    this.#checked = spores;
    for (const { spore } of this.#origins.values().flatMap((it) => it.pages.values())) {
      if (!spores.table.tier("latent").has(spore.key)) this.#changed(spore, true);
    }
  }

  #runningGeneration(node: string): number {
    const { spores, stateOf } = this.#dependencies;
    const { table, now } = spores();
    const state = stateOf(node);
    const isGone = state === undefined
      ? table.ageMs(node, now) > silenceMs
      : state === "dead" || state === "left";
    if (isGone) return Infinity;
    return (table.tier("latent").get(`services/${node}`)?.spore.clock ?? 0) / 1000;
  }

  #show(page: Page, generation: number): void {
    const { origin, sequence, body } = page.spore;
    const rows = sequence >= generation ? decodePage(body) : [];
    page.shown = this.#dependencies.roster.replace(origin, page.shown, rows);
  }
}
