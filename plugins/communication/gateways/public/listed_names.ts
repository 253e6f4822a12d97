/** Warns of likely mistakes in a gateway's `services`, which show only once the servers are up. */
import {
  didYouMean,
  type Host,
  type ServiceDescription,
  type Services,
} from "../../../../core/mod.ts";
import { authorizeRemedy, isClosed } from "../../../shared/calls/closed_names.ts";
import { publishQueueRemedy } from "../../../shared/shards/unpublished_queues.ts";
import { withRecordWatch } from "../http/record_watch.ts";
import type { Config } from "./config.ts";

/** The wait before the first check, in ms. It lets a program serve its names. */
const firstCheckMs = 1000;
const maxCheckMs = 60_000;
/** A name that is still missing after this wait is reported, about 15 s after the start. */
const missingCheckMs = 8 * firstCheckMs;

/** What a check reads, besides the configuration. */
export interface ListedNamesDependencies {
  readonly host: Host;
  readonly services: Services;
  isUnpublishedQueue(name: string): boolean;
}

/** Checks each listed name once, as soon as it is served, until disposed. */
export class ListedNames implements Disposable {
  readonly #dependencies: ListedNamesDependencies;
  readonly #config: Config;
  /** The services that have not been found yet. */
  readonly #unchecked: Set<string>;
  #timer: Disposable | undefined;
  #isDisposed = false;

  /** @param starting settles when the application has started. */
  constructor(
    dependencies: ListedNamesDependencies,
    config: Config,
    starting: Promise<unknown> | undefined,
  ) {
    this.#dependencies = dependencies;
    this.#config = config;
    this.#unchecked = new Set(config.services.map((it) => it.split("/")[0]));
    const begin = (): void => this.#checkAfter(firstCheckMs);
    Promise.resolve(starting).then(begin, begin);
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true;
    this.#timer?.[Symbol.dispose]();
  }

  #checkAfter(waitMs: number): void {
    if (this.#isDisposed || this.#unchecked.size === 0) return;
    this.#timer = this.#dependencies.host.after(waitMs, () => {
      for (const name of this.#unchecked) {
        if (this.#check(name)) this.#unchecked.delete(name);
        else if (waitMs === missingCheckMs) this.#reportMissing(name);
      }
      this.#checkAfter(Math.min(2 * waitMs, maxCheckMs));
    });
  }

  /** Returns false if the name has to be checked again later. */
  #check(name: string): boolean {
    const { host, services, isUnpublishedQueue } = this.#dependencies;
    const versions = services.records().flatMap((it) => it.services)
      .filter((it) => it.name === name);
    if (versions.length > 0) {
      this.#checkMethods(name, versions);
      this.#checkAuthorize(name, versions);
      return true;
    }
    if (!isUnpublishedQueue(name)) return false;
    host.log.warn("The gateway lists a queue that its workers do not publish.", {
      queue: name,
      remedy: publishQueueRemedy,
    });
    return true;
  }

  #reportMissing(name: string): void {
    const { host, services } = this.#dependencies;
    const known = services.list().map((it) => it.service.name);
    host.log.warn("The gateway lists a service that no node serves.", {
      problem: `there is no service "${name}"${didYouMean(name, known)}`,
      remedy: "Start its server, or correct plugins.public-gateway. A queue needs `authorize`.",
    });
  }

  #checkMethods(name: string, versions: readonly ServiceDescription[]): void {
    const { services, anonymous, tokens, jwt } = this.#config;
    const known = versions.flatMap((it) => withRecordWatch(it).methods).map((it) => it.name);
    const granted = [...Object.values(tokens), jwt].flatMap((it) => it?.services ?? []);
    for (const listed of new Set([...services, ...anonymous, ...granted])) {
      const [service, method] = listed.split("/");
      if (service !== name || method === undefined || known.includes(method)) continue;
      this.#dependencies.host.log.warn("The gateway lists a method that no node serves.", {
        problem: `${name} has no method "${method}"${didYouMean(method, known)}`,
        remedy: "Correct the name in plugins.public-gateway, unless a deploy is about to add it.",
      });
    }
  }

  #checkAuthorize(name: string, versions: readonly ServiceDescription[]): void {
    if (!versions.every((it) => isClosed(this.#config, it))) return;
    const line = "The gateway refuses requests for a name that has no `authorize` function.";
    this.#dependencies.host.log.warn(line, { name, remedy: authorizeRemedy });
  }
}
