/** Which nodes publish and subscribe to which topics, according to their directory records. */
import type { Actor } from "@mycnet/protocols/policy";
import type { HeldSpore } from "@mycnet/protocols/spore";
import {
  type Host,
  type LatentExchange,
  raceTimeout,
  type Services,
  sporeChanged,
  type Spores,
} from "../../../core/mod.ts";
import type { DirectoryRecord } from "../../shared/calls/service_record.ts";
import { ownTopicsChanged, type RecordedTopics } from "../../shared/calls/topic_record.ts";
import { signerOf } from "../../shared/node/actors.ts";

/** How long to wait for other nodes to answer, in ms. */
export const answerMs = 2000;
/** How long a node that has just started waits for its first records, in ms. */
const firstRecordsMs = 5000;

/** The topics of another node. */
export interface NodeTopics {
  /** The signer of its record. */
  readonly actor: Actor;
  readonly generation: number;
  readonly subscribes: ReadonlySet<number>;
  readonly publishes: ReadonlySet<number>;
}

interface DirectoryDependencies {
  readonly host: Host;
  readonly self: string;
  readonly services: Services;
  readonly spores: Spores;
  readonly latent: LatentExchange | undefined;
  /** Called when a node's topics may have changed, with those that it had before. */
  readonly changed: (node: string, before: NodeTopics | undefined) => void;
  /** Called for a record in which a node publishes nothing. See `RecordedTopics.lost`. */
  readonly idle: (node: string, lost: readonly number[]) => void;
}

/** The topics of the nodes that have any, and this node's own. */
export class TopicDirectory implements Disposable {
  readonly nodes: Map<string, NodeTopics> = new Map();
  own: RecordedTopics = { subscribes: [], publishes: [] };
  readonly #dependencies: DirectoryDependencies;
  readonly #listening: Disposable;

  constructor(dependencies: DirectoryDependencies) {
    this.#dependencies = dependencies;
    for (const record of dependencies.services.records()) this.#store(record);
    this.#listening = dependencies.host.on(sporeChanged, (it) => this.#read(it.held, it.gone));
  }

  /** Changes this node's record. */
  advertise(change: Partial<RecordedTopics>): void {
    this.own = { ...this.own, ...change };
    this.#dependencies.host.emit(ownTopicsChanged, this.own);
  }

  /**
   * Resolves when the linked nodes have this node's record, and this node has what they know. Of a
   * publisher and a subscriber that start at once and share a neighbour, one then knows the other.
   */
  async synchronize(): Promise<void> {
    const { host, spores, latent } = this.#dependencies;
    const catchingUp = spores.catchingUp();
    if (catchingUp !== undefined) await raceTimeout(host, firstRecordsMs, catchingUp, () => {});
    await latent?.synchronize(answerMs);
  }

  /** Forgets a node that has said goodbye. Its record stays for a while. */
  forget(node: string, generation: number): void {
    const before = this.nodes.get(node);
    if (before === undefined || before.generation > generation) return;
    this.nodes.delete(node);
    this.#dependencies.changed(node, before);
  }

  [Symbol.dispose](): void {
    this.#listening[Symbol.dispose]();
  }

  #read({ spore, value }: HeldSpore, gone: boolean): void {
    if (spore.kind !== "services") return;
    const record = value as DirectoryRecord;
    const before = this.nodes.get(record.node);
    this.nodes.delete(record.node);
    if (!gone) this.#store(record);
    const { publishes = [], lost = [] } = record.topics ?? {};
    if (!gone && publishes.length === 0) this.#dependencies.idle(record.node, lost);
    if (before ?? this.nodes.get(record.node)) this.#dependencies.changed(record.node, before);
  }

  #store({ node, type = "hyphae", generation, topics }: DirectoryRecord): void {
    if (topics === undefined || node === this.#dependencies.self) return;
    const { table } = this.#dependencies.spores;
    const signed = table.tier("latent").get(`services/${node}`)?.spore;
    const actor = signed === undefined ? { id: node, type } : signerOf(signed, table);
    const subscribes = new Set(topics.subscribes);
    this.nodes.set(node, { actor, generation, subscribes, publishes: new Set(topics.publishes) });
  }
}
