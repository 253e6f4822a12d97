/** The features of a node's shards, and their requests by name. */
import { MycnetError } from "../../../../core/mod.ts";
import { shardBackup } from "../backups/shard_backup.ts";
import { shardRestore } from "../backups/shard_restore.ts";
import type { HostedFeature, ShardFeature } from "../primary/feature.ts";
import type { Primary } from "../primary/primary.ts";
import { copyReads, hostReads, recordReads } from "../records/reads.ts";
import { inspectRequest } from "../requests/wire.ts";

/** The runtime's own rows. The README lists what each holds. */
const runtimePrefixes = ['"', "b", "c", "e", "floor", "i", "loss", "m", "o", "t"];

/** The requests that every type answers. */
const runtime: ShardFeature<Primary> = {
  name: "the shard runtime",
  host: () => ({ lead: (primary) => primary }),
  handlers: {
    ...recordReads,
    ...shardBackup,
    ...shardRestore,
    lossReport: ({ term, repair }) => term.answer(repair.report()),
  },
  hostHandlers: hostReads,
  copyHandlers: copyReads,
  rules: {
    isEmpty: { access: "read" },
    hasEngine: { access: "read" },
    total: { access: "read" },
    countPartition: { access: "read", waitsFor: () => false },
    list: {
      access: "read",
      reads: "listed sessions",
      waitsFor: () => false,
      isOpenToHosts: (input) => Object(input).isSchemaCheck === true,
    },
    listShards: { access: "read", reads: "listed sessions", waitsFor: () => false },
    get: { access: "read", reads: "read a session" },
    lossReport: { reads: "read the names of lost data" },
    read: { reads: "took a backup" },
    clear: { writes: "restored a backup" },
  },
};

/** The registered features. It refuses one whose requests or row prefix are already taken. */
export class FeatureRegistry {
  readonly #features = new Set<ShardFeature>();
  readonly #byRequest = new Map<string, ShardFeature>();

  constructor() {
    this.register(runtime);
  }

  /** In the order of their registration, which is that of their write hooks. */
  get all(): Iterable<ShardFeature> {
    return this.#features;
  }

  /** Returns the feature that answers a request. */
  ownerOf(request: string): ShardFeature | undefined {
    return this.#byRequest.get(request);
  }

  /** Adds a feature to the types that are hosted from now on. @throws `duplicate_handler`. */
  register<Part, Hosted extends HostedFeature<Part>>(
    given: ShardFeature<Part, Hosted>,
  ): Disposable {
    // The cast is safe: a feature's handlers only get the parts that it has created itself.
    const feature = given as unknown as ShardFeature;
    const requests = Object.keys({ ...feature.handlers, ...feature.hostHandlers });
    this.#checkFree(feature, requests);
    this.#features.add(feature);
    for (const request of requests) this.#byRequest.set(request, feature);
    return {
      [Symbol.dispose]: () => {
        this.#features.delete(feature);
        for (const request of requests) this.#byRequest.delete(request);
      },
    };
  }

  #checkFree({ name, rowPrefix, rules = {} }: ShardFeature, requests: readonly string[]): void {
    const taken = (what: string): MycnetError =>
      new MycnetError("duplicate_handler", `the feature "${name}" uses ${what}`, {
        remedy: "Choose another one.",
      });
    const unknown = Object.keys(rules).find((it) => !requests.includes(it));
    if (unknown !== undefined) {
      const message = `the feature "${name}" has a rule for "${unknown}", but no such handler`;
      throw new MycnetError("invalid_argument", message);
    }
    const request = requests.find((it) => it === inspectRequest || this.#byRequest.has(it));
    if (request !== undefined) throw taken(`the request "${request}", which is taken`);
    if (rowPrefix === undefined) return;
    const prefixes = [
      ...runtimePrefixes,
      ...[...this.#features].flatMap((it) => it.rowPrefix ?? []),
    ];
    const other = prefixes.find((it) => it.startsWith(rowPrefix) || rowPrefix.startsWith(it));
    if (other === undefined) return;
    throw taken(
      `the rowPrefix ${JSON.stringify(rowPrefix)}, which overlaps ${JSON.stringify(other)}`,
    );
  }
}
