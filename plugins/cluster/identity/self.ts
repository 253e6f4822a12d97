/**
 * This node's description while it runs.
 *
 * Links, records and gossip all read the same object, so a changed setting or a raised generation
 * takes effect without a restart.
 *
 * Generations distinguish the process runs of a node, and the higher one wins everywhere. They come
 * from clocks, so a clock that was once ahead leaves a generation that later runs do not reach, and
 * other nodes would refuse them. A process that has just connected therefore raises its generation
 * above any that others remember, unless that value is implausibly high and would leave no room for
 * the next run. An established process must not do so: a higher generation then belongs to its
 * successor.
 */
import type { NodeDescription } from "@mycnet/protocols/identity";
import {
  type Host,
  linkUp,
  runtimeVersion,
  selfChanged,
  type Settings,
} from "../../../core/mod.ts";
import { generationLimit } from "./generation.ts";

/**
 * How long after its first link a process counts as new. Different peers remember different
 * generations.
 */
const newForMs = 60_000;

export interface LocalDescriptionDependencies {
  readonly host: Host;
  readonly settings: Settings;
  readonly generation: number;
  /** Persists a generation for the next run. */
  readonly keep: (generation: number) => void;
}

/** This node's current description and generation, shared by links, records and gossip. */
export class LocalDescription implements Disposable {
  /** Updated in place, so that holders always see the current values. */
  readonly description: NodeDescription;
  readonly #dependencies: LocalDescriptionDependencies;
  readonly #listening: Disposable;
  #linkedAtMs: number | undefined;

  constructor(dependencies: LocalDescriptionDependencies) {
    const { host, generation } = dependencies;
    this.#dependencies = dependencies;
    this.description = describe(dependencies, generation);
    this.#listening = host.on(linkUp, () => void (this.#linkedAtMs ??= host.now()));
  }

  /** Applies changed settings. */
  update(): void {
    this.#update(describe(this.#dependencies, this.description.generation));
  }

  /** See `Identity.surpass`. */
  surpass(generation: number, isRival = false): boolean {
    const { host, keep } = this.#dependencies;
    const before = this.description.generation;
    if (generation < before) return true;
    const isNew = this.#linkedAtMs === undefined || host.now() - this.#linkedAtMs < newForMs;
    if (!isNew && !isRival || generation >= generationLimit(host.wallTime())) return false;
    const raised = generation + 1;
    host.log.warn(
      "Other nodes know a higher generation of this node; raising the generation above it.",
      {
        before,
        generation: raised,
        remedy: isRival
          ? "Check that no other machine runs with this node's id."
          : "Check this machine's clock: it is wrong now, or was wrong during an earlier run.",
      },
    );
    this.#update({ ...this.description, generation: raised });
    keep(raised);
    return true;
  }

  [Symbol.dispose](): void {
    this.#listening[Symbol.dispose]();
  }

  #update(next: NodeDescription): void {
    const self = this.description as unknown as Record<string, unknown>;
    for (const key of Object.keys(self)) if (!(key in next)) delete self[key];
    Object.assign(self, next);
    this.#dependencies.host.emit(selfChanged, undefined);
  }
}

function describe(
  { host, settings }: LocalDescriptionDependencies,
  generation: number,
): NodeDescription {
  const { cluster, type, id, datacenter, rack, machine, capacity, metadata } = settings;
  const resources = host.resources?.();
  return {
    cluster,
    type,
    id,
    generation,
    version: runtimeVersion,
    ...(datacenter === undefined ? {} : { datacenter }),
    ...(rack === undefined ? {} : { rack }),
    ...(machine === undefined ? {} : { machine }),
    ...(settings.ephemeral ? { ephemeral: true } : {}),
    ...(capacity === undefined ? {} : { capacity }),
    ...(resources === undefined ? {} : { resources }),
    ...(Object.keys(metadata).length === 0 ? {} : { metadata }),
  };
}
