/**
 * The routing rules that an operator has set for the whole cluster.
 *
 * The rules of a service are one value of a latent store. So they are gossiped, kept on disk and
 * signed again like any other value, also by nodes of a release that has no routing rules. Cleared
 * rules are an empty list instead of a deletion, which a node that was long away could undo.
 *
 * Worker nodes may write latent stores too. A value that no full node signed is therefore ignored,
 * and full nodes overwrite it with the last valid rules, before one of them could sign it again
 * for a writer that has gone. A full node that has none writes null, which changes no node's rules.
 */
import type { RoutingRule } from "@mycnet/protocols/balancing";
import { decode, encode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import type { Spore } from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  errorFields,
  type Host,
  MycnetError,
  RateLimitedLogger,
  sporeChanged,
  type Spores,
} from "../../../../core/mod.ts";
import { formatVersions } from "../../../shared/storage/formats.ts";
import { routingStore } from "../../../shared/stores/reserved_stores.ts";
import { maxRoutes, type RouteRules } from "../routing/route_rules.ts";
import { jsonRules, serviceProblem } from "./schema.ts";

const kind = "store";
const prefix = `${kind}/${routingStore}/`;
const format = formatVersions["routing rules"];
const stored = z.object({ format: z.literal(format), rules: jsonRules.nullable() });

interface ClusterRulesDependencies {
  readonly host: Host;
  readonly spores: Spores;
  readonly self: Principal;
  readonly rules: RouteRules;
  /** Runs after the rules of a service have changed. */
  readonly changed: (service: string) => void;
}

/** Publishes the cluster's rules, and applies those that arrive. */
export class ClusterRules implements Disposable {
  readonly #deps: ClusterRulesDependencies;
  readonly #log: RateLimitedLogger;
  readonly #stop = new DisposableStack();

  constructor(deps: ClusterRulesDependencies) {
    const { host, spores } = this.#deps = deps;
    this.#log = new RateLimitedLogger(host);
    this.#stop.use(host.on(sporeChanged, ({ held, gone }) => this.#arrived(held.spore, gone)));
    for (const { spore } of spores.table.tier("latent").values()) this.#arrived(spore, false);
  }

  /**
   * Replaces the cluster's rules for a service.
   * @throws {MycnetError} `permission_denied` unless this is a full node; `invalid_argument`,
   * `too_large` or `overloaded` for rules that cannot be stored.
   */
  async set(service: string, list: readonly RoutingRule[]): Promise<void> {
    const { self, spores, rules } = this.#deps;
    const problem = serviceProblem(service);
    if (problem !== undefined) throw new MycnetError("invalid_argument", problem);
    if (self.type !== "sclerotia") {
      const message =
        `only a full node can set the cluster's routing rules; ${self.id} is a ${self.type}`;
      throw new MycnetError("permission_denied", message, {
        remedy: "Connect to the admin endpoint of a sclerotia.",
      });
    }
    await spores.loaded;
    if (!rules.cluster.has(service) && rules.cluster.size >= maxRoutes) {
      throw new MycnetError("overloaded", `${maxRoutes} services have had routing rules already`);
    }
    this.#publish(service, list);
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
  }

  #publish(service: string, rules: readonly RoutingRule[] | null): void {
    const body = encode({ format, rules });
    this.#deps.spores.publish({ kind, subject: `${routingStore}/${service}`, body });
  }

  #arrived(spore: Spore, gone: boolean): void {
    if (!spore.key.startsWith(prefix)) return;
    const service = spore.key.slice(prefix.length);
    if (serviceProblem(service) !== undefined) return;
    const { rules, changed } = this.#deps;
    const fields = { service, writer: spore.origin };
    if (gone) {
      if (rules.cluster.get(service)?.length) this.#restore(service, undefined);
      return;
    }
    if (spore.type !== "sclerotia") {
      this.#log.say("warn", "Ignored routing rules that no full node wrote.", fields);
      return this.#restore(service, spore);
    }
    let list: readonly RoutingRule[] | null;
    try {
      list = spore.body.length === 0 ? [] : stored.parse(decode(spore.body)).rules;
    } catch (error) {
      const message = "Cannot read the cluster's routing rules; keeping the previous ones.";
      return this.#log.say("error", message, { ...fields, ...errorFields(error) });
    }
    if (list !== null) {
      rules.setCluster(service, list);
      changed(service);
    } else if (rules.cluster.has(service)) this.#restore(service, spore);
  }

  /** Writes the last valid rules over a spore, once the table has finished its change. */
  #restore(service: string, over: Spore | undefined): void {
    const { self, spores, rules } = this.#deps;
    if (self.type !== "sclerotia") return;
    spores.loaded.then(() => {
      const held = spores.table.tier("latent").get(prefix + service);
      if (this.#stop.disposed || held?.spore !== over) return;
      this.#publish(service, rules.cluster.get(service) ?? null);
    }).catch((error) =>
      this.#log.say("error", "Failed to restore routing rules.", { service, ...errorFields(error) })
    );
  }
}
