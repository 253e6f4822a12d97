/**
 * Detects that Consul's list of instances is incomplete.
 *
 * Consul answers a token that lacks a read permission with status 200 and a filtered list. A header
 * says so, but old agents do not send it, and no agent sends it to an anonymous caller. So a node also
 * looks for its own registration in the list.
 */
import { type HealthReport, type Host, RateLimitedLogger } from "../../../core/mod.ts";

/** How long a registration may take to get from the agent into the catalog, in ms. */
const graceMs = 15_000;

const remedy = "grant service:read and node:read to the token in tokenPath or tokenEnv";

/** Compares what Consul lists with what this node has registered. */
export class Visibility {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #name: string;
  /** The instance ids of the latest list; undefined while there is no current one. */
  #listed: ReadonlySet<unknown> | undefined;
  #isFiltered = false;
  /** Own registrations, and since when each is missing from the list. */
  readonly #own = new Map<string, number | undefined>();

  /** @param name names the agent in messages. */
  constructor(host: Host, name: string) {
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#name = name;
  }

  /** Records an answer of the health endpoint. */
  listed(instances: readonly unknown[], headers: Headers): void {
    this.#listed = new Set(instances.map((it) => Object(it).Service?.ID));
    this.#isFiltered = headers.get("x-consul-results-filtered-by-acls") === "true";
    this.#update();
  }

  /** Forgets the list when the query fails, which is reported elsewhere. */
  lost(): void {
    this.#listed = undefined;
    this.#isFiltered = false;
    this.#update();
  }

  /** Expects an instance in the list until the result is disposed of. */
  expect(id: string): Disposable {
    this.#own.set(id, undefined);
    this.#update();
    return { [Symbol.dispose]: () => void this.#own.delete(id) };
  }

  /** Degraded while the list is known to be incomplete. */
  health(): HealthReport {
    const reason = this.#problem();
    return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
  }

  #update(): void {
    for (const [id, sinceMs] of this.#own) {
      const isMissing = this.#listed?.has(id) === false;
      this.#own.set(id, isMissing ? sinceMs ?? this.#host.now() : undefined);
    }
    const reason = this.#problem();
    if (reason !== undefined) {
      this.#log.say("warn", "Consul's instance list is incomplete", { reason });
    }
  }

  #problem(): string | undefined {
    if (this.#isFiltered) return `${this.#name} hides instances because of ACLs: ${remedy}`;
    const limitMs = this.#host.now() - graceMs;
    if (!this.#own.values().some((it) => it !== undefined && it <= limitMs)) return undefined;
    return `${this.#name} does not list this node's own registration: ${remedy}, ` +
      "and check that the agent's node checks pass";
  }
}
