/**
 * Remembers the names for which some node has registered an `authorize` function.
 *
 * Each has a value in a latent store, which is gossiped and kept on disk without a quorum. The
 * server writes it. So does every full node that sees the server's record, because the server may
 * lack the permission. Other nodes, which may be many, write it only if a request finds it missing.
 *
 * Only a value with `forgottenAt` that a full node has signed lifts the requirement. Any other
 * keeps it, even a deletion or one that cannot be read. Full nodes overwrite a deletion before it
 * expires, and a worker's `forgottenAt` before one of them could sign it again.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import type { Spore } from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  CallError,
  didYouMean,
  errorFields,
  type Host,
  MycnetError,
  RateLimitedLogger,
  type ServiceRecord,
  sporeChanged,
  type Spores,
} from "../../../../core/mod.ts";
import {
  authorizeRegistered,
  type GuardedName,
  guardedNamesStore,
} from "../../../shared/calls/guarded_names.ts";
import { formatVersions } from "../../../shared/storage/formats.ts";
import type { Offers } from "../directory/offers.ts";
import { undecided } from "../../../shared/calls/recheck.ts";

const kind = "store";
const prefix = `${kind}/${guardedNamesStore}/`;
const format = formatVersions["guarded names"];
const forgotten = z.object({ format: z.literal(format), forgottenAt: z.number() });
const maxCached = 4096;

interface GuardedNamesDependencies {
  readonly host: Host;
  readonly spores: Spores;
  readonly self: Principal;
  readonly directory: Offers;
  /** Returns true if this node serves the name with an `authorize` function. */
  isCheckedHere(name: string): boolean;
  /** Returns true for a node that is dead or has left. */
  isGone(node: string): boolean;
}

/** What the spores and the directory say of a name. */
interface NameState {
  readonly isGuarded: boolean;
  /** True if it has servers, and none of them has an `authorize` function. */
  readonly isUnchecked: boolean;
}

/** The names whose requests from gateways only a server with `authorize` may answer. */
export class GuardedNames implements Disposable {
  /** Set until the names on this node's disk are known. */
  loading: Promise<void> | undefined;
  readonly #deps: GuardedNamesDependencies;
  readonly #log: RateLimitedLogger;
  readonly #stop = new DisposableStack();
  /** As of the directory's `#revision`. */
  readonly #cache = new Map<string, NameState>();
  #revision = -1;

  constructor(deps: GuardedNamesDependencies) {
    const { host, spores } = deps;
    this.#deps = deps;
    this.#log = new RateLimitedLogger(host);
    const loaded = (): void => this.loading = undefined;
    this.loading = spores.loaded.then(loaded, loaded);
    this.#stop.use(host.on(sporeChanged, ({ held, gone }) => this.#changed(held.spore, gone)));
    this.#stop.use(host.on(authorizeRegistered, (name) => this.remember(name)));
  }

  has(name: string): boolean {
    return this.#stateOf(name).isGuarded;
  }

  /** See `uncheckedNames`. */
  isUnchecked(name: string, isRequired: boolean): boolean {
    const state = this.#stateOf(name);
    return state.isUnchecked && (isRequired || state.isGuarded);
  }

  /** Returns the error for a request that needs `authorize`, if none of the servers has one. */
  refusal(name: string): CallError | undefined {
    if (!this.#stateOf(name).isUnchecked) return undefined;
    const cause = this.has(name)
      ? `It has had one before; \`mycnet authorize forget ${name}\` lifts that requirement.`
      : "The gateway has `requireAuthorize`.";
    const remedy = `Give it one, or \`authorize: () => true\` if it is public. ${cause}`;
    const line = "Refused a gateway's request, because no server has an `authorize` function.";
    this.#log.say("warn", line, { name, remedy }, name);
    return new CallError("unavailable", `no server of ${name} has an \`authorize\` function`, {
      remedy: "Try again after the deploy, or see the gateway's log.",
      details: undecided,
    });
  }

  /** Makes the cluster remember a name. */
  remember(name: string): void {
    this.#cache.delete(name);
    this.#storeIf(name, () => true);
  }

  /** Remembers the names that a node serves with an `authorize` function. */
  recordChanged({ services, generation }: ServiceRecord): void {
    if (this.#deps.self.type !== "sclerotia") return;
    for (const { name, authorizes } of services) {
      if (authorizes) this.#storeIf(name, () => this.#isCurrent(name, generation));
    }
  }

  /** Returns the remembered names, sorted. */
  list(): GuardedName[] {
    return this.#deps.spores.table.tier("latent").keys()
      .filter((key) => key.startsWith(prefix))
      .map((key) => key.slice(prefix.length))
      .filter((name) => this.has(name))
      .toArray().sort().map((name) => this.#describe(name));
  }

  /** Lifts the requirement. @throws `permission_denied`, `not_found` or `conflict`. */
  async forget(name: string): Promise<void> {
    const { self, host, directory } = this.#deps;
    if (self.type !== "sclerotia") {
      const message = `only a full node can forget a name; ${self.id} is a ${self.type}`;
      const remedy = "Connect to the admin endpoint of a sclerotia.";
      throw new MycnetError("permission_denied", message, { remedy });
    }
    await this.loading;
    if (!this.has(name) && this.#sporeOf(name) === undefined) {
      const hint = didYouMean(name, this.list().map((it) => it.name));
      const message = `"${name}" has never had an \`authorize\` function${hint}`;
      throw new MycnetError("not_found", message, {
        remedy: "`mycnet authorize` lists the names.",
      });
    }
    const { checking } = this.#describe(name);
    if (checking.length > 0) {
      const message = `${name} still has an \`authorize\` function on ${checking.join(", ")}`;
      throw new MycnetError("conflict", message, {
        remedy: "Finish the deploy or rollback first.",
      });
    }
    const generations = directory.serving(name).map((it) => it.generation);
    this.#publish(name, { format, forgottenAt: Math.max(host.wallTime(), ...generations) });
  }

  [Symbol.dispose](): void {
    this.#stop.dispose();
  }

  #describe(name: string): GuardedName {
    const offers = this.#deps.directory.serving(name).filter((it) => !this.#deps.isGone(it.node));
    return {
      name,
      checking: offers.filter((it) => it.authorizes).map((it) => it.node).sort(),
      lacking: offers.filter((it) => !it.authorizes).map((it) => it.node).sort(),
    };
  }

  #stateOf(name: string): NameState {
    const { revision } = this.#deps.directory;
    if (revision !== this.#revision || this.#cache.size >= maxCached) this.#cache.clear();
    this.#revision = revision;
    return this.#cache.getOrInsertComputed(name, this.#readState);
  }

  readonly #readState = (name: string): NameState => {
    const spore = this.#sporeOf(name);
    const offers = this.#deps.directory.serving(name);
    const checking = offers.filter((it) => it.authorizes);
    const isRemembered = spore !== undefined && !liftsRequirement(spore);
    const isOffered = (): boolean => checking.some((it) => this.#isCurrent(name, it.generation));
    if (!isRemembered && isOffered()) this.#storeIf(name, isOffered);
    return {
      isGuarded: isRemembered || this.#deps.isCheckedHere(name) || isOffered(),
      isUnchecked: offers.length > 0 && checking.length === 0,
    };
  };

  /** A dead node's record outlives it, and must not undo the operator's command. */
  #isCurrent(name: string, generation: number): boolean {
    const spore = this.#sporeOf(name);
    return spore === undefined || generation > (forgottenAt(spore) ?? -Infinity);
  }

  #sporeOf(name: string): Spore | undefined {
    return this.#deps.spores.table.tier("latent").get(prefix + name)?.spore;
  }

  #changed(spore: Spore, gone: boolean): void {
    if (!spore.key.startsWith(prefix)) return;
    const name = spore.key.slice(prefix.length);
    this.#cache.delete(name);
    if (this.#deps.self.type !== "sclerotia" && !this.#deps.isCheckedHere(name)) return;
    this.#storeIf(name, () => (gone && !liftsRequirement(spore)) || this.has(name));
  }

  /** Writes the requirement unless it is stored, once the table has finished its change. */
  #storeIf(name: string, isNeeded: () => boolean): void {
    this.#deps.spores.loaded.then(() => {
      const spore = this.#sporeOf(name);
      const isStored = spore !== undefined && spore.body.length > 0 &&
        forgottenAt(spore) === undefined;
      if (!this.#stop.disposed && !isStored && isNeeded()) this.#publish(name, { format });
    }).catch((error) => {
      const line = "This node could not record that a name has an `authorize` function.";
      this.#log.say("warn", line, { name, ...errorFields(error) });
    });
  }

  #publish(name: string, value: object): void {
    this.#deps.spores.publish({
      kind,
      subject: `${guardedNamesStore}/${name}`,
      body: encode(value),
    });
  }
}

function liftsRequirement(spore: Spore): boolean {
  return spore.type === "sclerotia" && forgottenAt(spore) !== undefined;
}

function forgottenAt({ body }: Spore): number | undefined {
  try {
    return forgotten.safeParse(decode(body)).data?.forgottenAt;
  } catch {
    return undefined; // A value that cannot be decoded keeps the requirement.
  }
}
