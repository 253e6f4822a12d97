/** Looks up methods in the service directory, and chooses which versions a call may go to. */
import { isDeepStrictEqual } from "node:util";
import type { MethodDescription, ServiceDescription, Services } from "../../../../core/mod.ts";
import { withRecordWatch } from "./record_watch.ts";

/** A method as the gateway publishes it. */
export interface PublishedMethod {
  /** From the highest version that has the method. */
  readonly method: MethodDescription;
  /** The lowest version from which on every server has the same schemas for it. */
  readonly version: number;
  /** The highest version of its service. */
  readonly description: ServiceDescription;
}

/** How long a lookup is cached, in ms: it reads the records of all nodes. */
const cacheMs = 100;
/** For so long, what has left the directory is taken to be restarting, in ms. */
const restartMs = 600_000;
const maxSeen = 4096;

/** False where a schema has no JSON form, since a difference would not show. */
function hasSameSchemas(a: MethodDescription, b: MethodDescription): boolean {
  const schemas = ({ kind, input, output, uploadItem, streamItem }: MethodDescription) => [
    input,
    kind === "stream" || kind === "duplex" ? streamItem : output,
    kind === "upload" || kind === "duplex" ? uploadItem : kind,
  ];
  return !schemas(a).includes(undefined) && isDeepStrictEqual(schemas(a), schemas(b));
}

/** The methods that the cluster serves, as one gateway sees them. */
export class Catalog {
  readonly #services: Services;
  /** By `service/method`, since `#cachedAtMs`. */
  readonly #cache = new Map<string, PublishedMethod>();
  #cachedAtMs = -Infinity;
  /** When each `service` and `service/method` was last seen, oldest first. */
  readonly #seen = new Map<string, number>();

  constructor(services: Services) {
    this.#services = services;
  }

  /** The result of a recent {@linkcode find} for `service/method`. */
  cached(subject: string, nowMs: number): PublishedMethod | undefined {
    if (nowMs - this.#cachedAtMs < cacheMs) return this.#cache.get(subject);
    this.#cache.clear();
    this.#cachedAtMs = nowMs;
  }

  /** Looks a method up. Undefined if no live node serves it. */
  find(service: string, name: string, nowMs: number): PublishedMethod | undefined {
    const listing = this.#services.list().find((it) => it.service.name === service);
    if (listing === undefined) return undefined;
    this.#see(service, nowMs);
    for (const method of listing.service.methods) this.#see(`${service}/${method.name}`, nowMs);
    const live = new Set(listing.nodes);
    const served = this.#services.records().filter((it) => live.has(it.node))
      .flatMap((it) => it.services.filter(({ name }) => name === service));
    const offersOf = (all: readonly ServiceDescription[]) =>
      all.flatMap(({ version, methods }) =>
        methods.filter((it) => it.name === name).map((method) => ({ method, version }))
      ).sort((a, b) => b.version - a.version);
    const all = [listing.service, ...served];
    // A `watch` that any version of a table declares wins over the gateway's.
    const declared = offersOf(all);
    const offers = declared.length > 0 ? declared : offersOf(all.map(withRecordWatch));
    if (offers.length === 0) return undefined;
    const [{ method, version: highest }] = offers;
    const differing = offers.find((it) =>
      it.version < highest && !hasSameSchemas(method, it.method)
    );
    // An older server may appear while this is cached, and would then differ too.
    const isComparable = hasSameSchemas(method, method);
    const found = {
      method,
      version: isComparable ? (differing?.version ?? 0) + 1 : highest,
      description: listing.service,
    };
    this.#see(`${service}/${name}`, nowMs);
    this.#cache.set(`${service}/${name}`, found);
    return found;
  }

  /** True if `service` or `service/method` was seen within the last ten minutes. */
  wasServed(subject: string, nowMs: number): boolean {
    return nowMs - (this.#seen.get(subject) ?? -Infinity) < restartMs;
  }

  #see(subject: string, nowMs: number): void {
    this.#seen.delete(subject);
    this.#seen.set(subject, nowMs);
    if (this.#seen.size > maxSeen) this.#seen.delete(this.#seen.keys().next().value!);
  }
}
